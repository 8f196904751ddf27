/** Which events the page shows for what a visitor has chosen. */
import { expect, it } from "vitest";
import type { EventLine } from "#shared/protocol/api.ts";
import { matching } from "../../web/event-filter.ts";

const event = (id: number, kind: string, data: EventLine["data"]): EventLine => ({ id, wallMs: id, kind, data });

const EVENTS = [
  event(1, "candidate-chosen", { member: "db1" }),
  event(2, "candidate-chosen", { member: "db1.example.com" }),
  event(3, "positions-collecting", { candidates: ["db1-a", "db1"] }),
  event(4, "datasource-changed", { member: "db2", reason: { kind: "failed-over-to", to: "db1.example.com" } }),
  event(5, "webhook-created", { by: "operator:0123456789ab:db1" }),
];

function found(given: Partial<Parameters<typeof matching>[1]>): number[] {
  return matching(EVENTS, { topic: "Everything", member: "", text: "", ...given }).map(({ event: { id } }) => id);
}

it("are those of a member, also if its name is a part of another", () => {
  expect(found({ member: "db1" })).toEqual([5, 3, 1]);
  expect(found({ member: "db1.example.com" })).toEqual([4, 2]);
  expect(found({ member: "example" })).toEqual([]);
});

it("are those of a topic that contain a text, the newest first", () => {
  expect(found({})).toEqual([5, 4, 3, 2, 1]);
  expect(found({ topic: "The primary" })).toEqual([3, 2, 1]);
  expect(found({ topic: "The primary", text: " Example " })).toEqual([2]);
});
