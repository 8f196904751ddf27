/** Which waiting clients a round of a switch lets in. Spec: SWITCH-12 */
import { expect, test } from "vitest";
import { DrainPass, guessSecondSessions } from "../../../../agent/connector/drain-pass.ts";

const client = (name: string, firstMs: number, { latestMs = firstMs, followsCommit = false } = {}) => ({
  name,
  arrival: { firstMs, latestMs, followsCommit },
});
const guess = (idleSinceMs: number[], ...waiting: ReturnType<typeof client>[]) =>
  guessSecondSessions(idleSinceMs, waiting).map(({ name }) => name);

test("each idle transaction gets the first client that came after its last statement", () => {
  const waiting = [client("late", 900), client("early", 50), client("second", 310), client("first", 120)];
  expect(guess([300, 100], ...waiting)).toEqual(["first", "second"]);
});

test("nobody is let in for a transaction that has run a statement since all clients came", () => {
  expect(guess([500], client("early", 100))).toEqual([]);
});

test("a client that came right after a commit is the last choice", () => {
  const next = client("next transaction", 110, { followsCommit: true });
  expect(guess([100], next, client("second session", 300))).toEqual(["second session"]);
  expect(guess([100], next)).toEqual(["next transaction"]);
});

test("so is a client that came early, and has been held again since", () => {
  const again = client("held again", 50, { latestMs: 200 });
  expect(guess([100], again, client("second session", 300))).toEqual(["second session"]);
  expect(guess([100], again)).toEqual(["held again"]);
});

test("a transaction that the previous guess did not help gets the client that has waited longest", () => {
  const waiting = [client("new", 700), client("held again", 50, { latestMs: 120, followsCommit: true })];
  expect(guessSecondSessions([100], waiting, 600).map(({ name }) => name)).toEqual(["held again"]);
});

test("after its transaction a session may run statements, until it begins another one unseen", () => {
  const gate = { isDraining: false, recordCommit: () => {}, endRepeats: () => {}, takeRecentCommit: () => false };
  const pass = new DrainPass(gate, () => 0);
  const allowances = [true, false, true, false].map((isInTransaction) => {
    pass.recordTraffic(isInTransaction);
    return pass.allowance;
  });
  expect(allowances).toEqual(["nothing", "statements", "nothing", "nothing"]);
});
