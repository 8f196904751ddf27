import { expect, test } from "vitest";
import type { EventLine } from "#shared/protocol/api.ts";
import { type EventFilter, matchesEventFilter } from "#shared/protocol/event-filter.ts";

const EVENTS: EventLine[] = [
  { kind: "candidate-chosen", topic: "primary", data: { member: "db1" } },
  { kind: "candidate-chosen", topic: "primary", data: { member: "db1.example.com" } },
  { kind: "positions-collecting", topic: "primary", isInternal: true, data: { candidates: ["db1-a", "db1"] } },
  { kind: "datasource-changed", topic: "members", data: { reason: { kind: "failed-over-to", to: "db1.example.com" } } },
  { kind: "webhook-created", topic: "operators", data: { by: "operator:0123456789ab:Anna B" } },
].map((event, index) => Object.assign({ id: index + 1, wallMs: index + 1 }, event));

test.each<[EventFilter, number[]]>([
  [{}, [1, 2, 3, 4, 5]],
  [{ members: ["db1"] }, [1, 3]],
  [{ members: ["db1.example.com"] }, [2, 4]],
  [{ kinds: ["candidate", "operators"] }, [1, 2, 5]],
  [{ kinds: ["cand"] }, []],
  [{ kinds: ["primary"], withoutInternal: true }, [1, 2]],
  [{ sinceWallMs: 2, untilWallMs: 3 }, [2, 3]],
  [{ by: "anna b" }, [5]],
  [{ by: "anna" }, []],
])("the filter %j matches the events %j", (filter, ids) => {
  expect(EVENTS.filter((event) => matchesEventFilter(event, filter)).map(({ id }) => id)).toEqual(ids);
});
