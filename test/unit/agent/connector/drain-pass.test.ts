/** Which waiting clients a round of a switch lets in. Spec: SWITCH-12 */
import { expect, test } from "vitest";
import { DrainPass, guessSecondSessions } from "../../../../agent/connector/drain-pass.ts";

const client = (name: string, firstMs: number, { latestMs = firstMs, followsCommit = false } = {}) => ({
  name,
  arrival: { firstMs, latestMs, followsCommit },
});
const guess = (idleSinceMs: number[], ...waiting: ReturnType<typeof client>[]) =>
  guessSecondSessions(idleSinceMs, waiting).map(({ name }) => name);

test("in a switch, an idle transaction may need a second session, so the first client held since its last statement is admitted", () => {
  const waiting = [client("late", 900), client("early", 50), client("second", 310), client("first", 120)];
  expect(guess([300, 100], ...waiting)).toEqual(["first", "second"]);
});

test("in a switch, no held client is admitted as the second session of a transaction whose last statement came after they arrived", () => {
  expect(guess([500], client("early", 100))).toEqual([]);
});

test("in a switch, a client that arrived right after a commit is the last choice as an idle transaction's second session", () => {
  const next = client("next transaction", 110, { followsCommit: true });
  expect(guess([100], next, client("second session", 300))).toEqual(["second session"]);
  expect(guess([100], next)).toEqual(["next transaction"]);
});

test("in a switch, a client that arrived early and was held again is the last choice as an idle transaction's second session", () => {
  const again = client("held again", 50, { latestMs: 200 });
  expect(guess([100], again, client("second session", 300))).toEqual(["second session"]);
  expect(guess([100], again)).toEqual(["held again"]);
});

test("in a switch, if admitting one client did not help an idle transaction to finish, the longest-waiting client is admitted", () => {
  const waiting = [client("new", 700), client("held again", 50, { latestMs: 120, followsCommit: true })];
  expect(guessSecondSessions([100], waiting, 600).map(({ name }) => name)).toEqual(["held again"]);
});

test("in a switch, a session whose transaction has ended may run statements on the old primary, until it begins another transaction", () => {
  const gate = { isDraining: false, recordCommit: () => {}, endRepeats: () => {}, takeRecentCommit: () => false };
  const pass = new DrainPass(gate, () => 0);
  const allowances = [true, false, true, false].map((isInTransaction) => {
    pass.recordTraffic(isInTransaction);
    return pass.allowance;
  });
  expect(allowances).toEqual(["nothing", "statements", "nothing", "nothing"]);
});
