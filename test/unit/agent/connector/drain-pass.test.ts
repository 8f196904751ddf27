/** Which waiting clients a round of a switch lets in. Spec: SWITCH-12 */
import { expect, test } from "vitest";
import { DrainPass, guessSecondSessions } from "../../../../agent/connector/drain-pass.ts";

const client = (name: string, firstMs: number, { latestMs = firstMs, followsCommit = false } = {}) => ({
  name,
  arrival: { firstMs, latestMs, followsCommit },
});
const guess = (idleSinceMs: number[], ...waiting: ReturnType<typeof client>[]) =>
  guessSecondSessions(idleSinceMs, waiting).map(({ name }) => name);

test("for each idle transaction that delays a switch, the connector admits the first client that arrived after the transaction went idle", () => {
  const waiting = [client("late", 900), client("early", 50), client("second", 310), client("first", 120)];
  expect(guess([300, 100], ...waiting)).toEqual(["first", "second"]);
});

test("a switch does not admit a waiting client to unblock an idle transaction if the client arrived before the transaction went idle", () => {
  expect(guess([500], client("early", 100))).toEqual([]);
});

test("of the waiting clients that might unblock an idle transaction in a switch, one that arrived right after a commit is admitted last", () => {
  const next = client("next transaction", 110, { followsCommit: true });
  expect(guess([100], next, client("second session", 300))).toEqual(["second session"]);
  expect(guess([100], next)).toEqual(["next transaction"]);
});

test("of the waiting clients that might unblock an idle transaction in a switch, one that waits for the second time is admitted last", () => {
  const again = client("held again", 50, { latestMs: 200 });
  expect(guess([100], again, client("second session", 300))).toEqual(["second session"]);
  expect(guess([100], again)).toEqual(["held again"]);
});

test("if admitting one client has not unblocked an idle transaction during a switch, the longest-waiting client is admitted next", () => {
  const waiting = [client("new", 700), client("held again", 50, { latestMs: 120, followsCommit: true })];
  expect(guessSecondSessions([100], waiting, 600).map(({ name }) => name)).toEqual(["held again"]);
});

test("after a wrong guess in a switch, a client that was waiting then and follows no commit is admitted first", () => {
  const waiting = [client("next transaction", 110, { followsCommit: true }), client("second session", 150)];
  expect(guessSecondSessions([100], waiting, 600).map(({ name }) => name)).toEqual(["second session"]);
});

test("in a switch, a session may still run statements on the old primary after its transaction ends, until it begins another one", () => {
  const gate = { isDraining: false, recordCommit: () => {}, endRepeats: () => {}, takeRecentCommit: () => false };
  const pass = new DrainPass(gate, () => 0);
  const allowances = [true, false, true, false].map((isInTransaction) => {
    pass.recordTraffic(isInTransaction);
    return pass.allowance;
  });
  expect(allowances).toEqual(["nothing", "statements", "nothing", "nothing"]);
});
