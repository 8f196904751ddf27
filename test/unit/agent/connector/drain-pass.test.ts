/** Which waiting clients a round of a switch lets in. Spec: SWITCH-12 */
import { expect, test } from "vitest";
import { DrainPass, guessSecondSessions } from "../../../../agent/connector/drain-pass.ts";

const client = (name: string, firstMs: number, { latestMs = firstMs, followsCommit = false } = {}) => ({
  name,
  arrival: { firstMs, latestMs, followsCommit },
});
const guess = (idleSinceMs: number[], ...waiting: ReturnType<typeof client>[]) =>
  guessSecondSessions(idleSinceMs, waiting).map(({ name }) => name);

test("for each idle transaction, the drain admits the first client that arrived after its last statement", () => {
  const waiting = [client("late", 900), client("early", 50), client("second", 310), client("first", 120)];
  expect(guess([300, 100], ...waiting)).toEqual(["first", "second"]);
});

test("no client is admitted for a transaction whose last statement came after all waiting clients", () => {
  expect(guess([500], client("early", 100))).toEqual([]);
});

test("a client that arrived right after a commit is admitted last", () => {
  const next = client("next transaction", 110, { followsCommit: true });
  expect(guess([100], next, client("second session", 300))).toEqual(["second session"]);
  expect(guess([100], next)).toEqual(["next transaction"]);
});

test("a client that arrived early and was held again is also admitted last", () => {
  const again = client("held again", 50, { latestMs: 200 });
  expect(guess([100], again, client("second session", 300))).toEqual(["second session"]);
  expect(guess([100], again)).toEqual(["held again"]);
});

test("if the previous guess did not help a transaction, the longest-waiting client is admitted", () => {
  const waiting = [client("new", 700), client("held again", 50, { latestMs: 120, followsCommit: true })];
  expect(guessSecondSessions([100], waiting, 600).map(({ name }) => name)).toEqual(["held again"]);
});

test("after its transaction a draining session may run statements, until it begins another transaction", () => {
  const gate = { isDraining: false, recordCommit: () => {}, endRepeats: () => {}, takeRecentCommit: () => false };
  const pass = new DrainPass(gate, () => 0);
  const allowances = [true, false, true, false].map((isInTransaction) => {
    pass.recordTraffic(isInTransaction);
    return pass.allowance;
  });
  expect(allowances).toEqual(["nothing", "statements", "nothing", "nothing"]);
});
