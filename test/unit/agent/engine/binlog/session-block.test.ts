import { expect, test } from "vitest";
import { selectLeavingSessions } from "../../../../../agent/engine/binlog/server/session-block.ts";

const session = (transaction: string | null) => [{ id: 7, isExecuting: true, transaction }];

// Spec: SWITCH-10
test.each([
  ["has no transaction", "41", null, true],
  ["has written in another transaction since", "41", "42", true],
  ["is still in its transaction", "41", "41", false],
  ["has read in its transaction, and now writes", "", "41", false],
  ["has rolled its writes back to a savepoint", "41", "", false],
  ["has begun a transaction", null, "41", false],
])(
  "a switch ends a session only once the transaction that it had open is over; the case of a session that %s",
  (_, before, now, leaves) => {
    expect(selectLeavingSessions(session(now), session(before)).has(7)).toBe(leaves);
  },
);
