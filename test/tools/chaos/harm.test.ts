/** Spec: CALM-1 */
import { expect, test } from "vitest";
import {
  type UnavoidableCost,
  listHarms,
  type SessionsReport,
  type SessionReport,
} from "../../support/harness/hosts/disturbances/harm.ts";

const PAUSED = { droppedMs: 10_000, waiting: ["db1"] };

function seen(session: Partial<SessionReport>, more: Partial<SessionsReport> = {}): SessionsReport {
  return {
    sessions: [{ via: "direct", server: "db1", longestWaitMs: 5, error: null, isHanging: false, ...session }],
    primary: { before: "db1", now: "db1" },
    acknowledged: 100,
    lost: 0,
    ...more,
  };
}

test.each<[string, SessionsReport, UnavoidableCost]>([
  ["a wait of two seconds", seen({ longestWaitMs: 2_000 }), {}],
  ["a wait for TCP's next retransmission", seen({ longestWaitMs: 13_500 }), PAUSED],
  ["the end of a session on a rebooted host", seen({ error: "reset" }), { rebooted: "db1" }],
])("a chaos run counts %s as harmless to clients", (_, all, cost) => expect(listHarms(all, cost)).toEqual([]));

test.each<[string, SessionsReport, UnavoidableCost]>([
  ["waited for 2001 ms", seen({ longestWaitMs: 2_001 }), {}],
  ["waited for 16000 ms", seen({ longestWaitMs: 16_000 }), PAUSED],
  ["on db2 waited", seen({ server: "db2", longestWaitMs: 3_000 }), PAUSED],
  ["was cut", seen({ error: "reset" }), { rebooted: "db2" }],
  ["hangs", seen({ isHanging: true }), { rebooted: "db1" }],
  ["db2 has replaced db1", seen({}, { primary: { before: "db1", now: "db2" } }), {}],
  ["rows are lost", seen({}, { lost: 2 }), {}],
])("a chaos run reports the harm to clients '%s'", (text, all, cost) =>
  expect(listHarms(all, cost)).toEqual([expect.stringContaining(text)]),
);
