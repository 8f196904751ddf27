/** A switch that meets long transactions. Spec: SWITCH-10 */
import { expect, test } from "vitest";
import type { Command } from "#shared/domain/messages.ts";
import { buildTransactionsReport, formatTransactionLines } from "#shared/domain/transactions.ts";
import { ask, epochOf, poll, ROUTER, runningCluster } from "../builders.ts";
import { endOf, listen, reasonsOf, routeOf } from "../listening.ts";
import { further, live, liveUntil, restartCoordinator, say, serverOf } from "../living.ts";
import { zCommandResult } from "#shared/domain/wire/commands.ts";

const JOB = { session: 41, user: "app", database: "shop", client: "migrate", ageMs: 7_500, isIdle: false };
const EMPTY = { code: "", value: "", detail: "" };

/** The primary accepts `prepare` and `shut`; the test says how each ends. */
function switching({ noKill = false, transactionWaitMs = 30_000 } = {}) {
  const cluster = runningCluster();
  const { durable } = cluster.state;
  cluster.state = { ...cluster.state, durable: { ...durable, settings: { ...durable.settings, transactionWaitMs } } };
  live(cluster, 2_000);
  const told = listen(cluster);
  const given: Command[] = [];
  const obey = (_: string, command: Command) => {
    if (command.kind !== "prepare" && command.kind !== "shut") return undefined;
    given.push(command);
    return { results: [{ id: command.id, op: command.op, outcome: "accepted" as const, ...EMPTY }] };
  };
  const wait = (ms: number) => live(cluster, ms, { obey });
  const report = (open: (typeof JOB)[], outcome: "done" | "failed" = "done") => {
    const { id = "", op = 0 } = given.at(-1) ?? {};
    say(cluster, "db1", { results: [{ id, op, outcome, ...EMPTY, ...buildTransactionsReport(open) }] });
  };
  const answer = (...result: Parameters<typeof report>) => {
    report(...result);
    wait(500);
    return given.at(-1);
  };
  const end = () => {
    liveUntil(cluster, () => cluster.state.durable.plan === null);
    return { end: endOf(told, "switch"), fates: reasonsOf(told, "open-transactions").map(({ fate }) => fate) };
  };
  ask(cluster, { kind: "switch", to: "db2", noKill });
  wait(200);
  return { cluster, given, wait, report, answer, end, isHeld: () => routeOf(cluster, "read-write").hold };
}

test("a switch waits for long transactions beyond its other timeouts, then terminates them, and only then holds clients", () => {
  const { wait, answer, end, isHeld } = switching({ transactionWaitMs: 100_000 });
  expect(answer([JOB])).toMatchObject({ transactions: { kind: "wait", forMs: 100_000 }, deadlineMs: 130_000 });
  wait(100_000);
  expect(answer([JOB])).toMatchObject({ transactions: { kind: "terminate", minAgeMs: 5_000 } });
  expect(answer([JOB])).toMatchObject({ transactions: { kind: "await-rollback" }, deadlineMs: 630_000 });
  wait(70_000);
  expect(isHeld()).toBe(false);
  expect(answer([])).toMatchObject({ kind: "shut", drainMs: 5_000 });
  answer([]);
  expect(end()).toEqual({ end: "succeeded", fates: ["awaited", "terminated"] });
});

test("a switch starts holding clients only after its target has applied the commits of the long transactions that it waited for", () => {
  const { cluster, answer, report, wait, isHeld } = switching();
  answer([JOB]);
  report([]);
  const { position } = serverOf(cluster, "db1");
  poll(cluster, "db1", { server: { position: position && { ...position, lsn: further(position.lsn, 1) } } });
  poll(cluster, "db2");
  expect(isHeld()).toBe(false);
  wait(200);
  expect(isHeld()).toBe(true);
});

test("a switch with noKill fails and spares long transactions that outlast its wait, even if the coordinator restarts meanwhile", () => {
  const { cluster, given, wait, answer, end } = switching({ noKill: true });
  answer([JOB]);
  restartCoordinator(cluster);
  wait(1_000);
  answer([JOB]);
  expect(end()).toEqual({ end: "open-transactions", fates: ["awaited", "spared"] });
  expect(given).toMatchObject([{ kind: "prepare" }, { transactions: { kind: "wait" } }]);
});

test("`switch --no-kill` fails with open-transactions, because the agent's command expires before the agent would kill sessions", () => {
  const { answer, end } = switching({ noKill: true });
  expect(answer([])).toMatchObject({ kind: "shut", drainMs: 30_000, deadlineMs: 15_000 });
  expect(end().end).toBe("open-transactions");
});

test("a switch with noKill fails without blocking any session if a connector cannot move a busy session to the new primary", () => {
  const { cluster, given, wait, answer, end } = switching({ noKill: true });
  const sessions = { epoch: epochOf(cluster), leaving: 1, parked: 0, moved: 0, cut: [] };
  say(cluster, ROUTER, { connector: { pid: 7, state: "online", created: 0, active: 0, targets: [], sessions } });
  answer([]);
  wait(6_000);
  expect([end().end, given.length]).toEqual(["open-transactions", 1]);
});

test("a switch whose wait for long transactions is 0 s terminates them while draining sessions, and lists them as terminated", () => {
  const { answer, end } = switching({ transactionWaitMs: 0 });
  expect(answer([JOB])).toMatchObject({ kind: "shut" });
  answer([JOB]);
  expect(end()).toEqual({ end: "succeeded", fates: ["terminated"] });
});

test("a switch that fails still lists the long transactions that it has terminated", () => {
  const { answer, end } = switching();
  answer([JOB]);
  answer([JOB]);
  answer([JOB], "failed");
  expect(end()).toEqual({ end: "prepare-failed", fates: ["awaited", "terminated"] });
});

test("a switch waits at most 30 s for long transactions if the primary's host is shutting down", () => {
  const { cluster, answer } = switching({ transactionWaitMs: 600_000 });
  say(cluster, "db1", { hostOrder: "stop" });
  expect(answer([JOB])).toMatchObject({ transactions: { forMs: 30_000 } });
});

test("the report of long transactions is truncated and sanitised to fit into a poll, one line each", () => {
  const client = `a\n\u001B[2J${"x".repeat(500)}`;
  const all = Array.from({ length: 500 }, (_, session) => ({ ...JOB, session, client, ageMs: session + 0.5 }));
  const { transactions } = zCommandResult.parse({
    id: "1",
    op: 1,
    outcome: "done",
    ...EMPTY,
    ...buildTransactionsReport(all),
  });
  const lines = transactions ? formatTransactionLines(transactions) : [];
  expect(lines[0]).toMatch(/^session 499 \(user=app, database=shop, client=a\?\?\[2Jx{74}\), open for 0 s, active$/);
  expect(lines.slice(10)).toEqual(["and 490 more"]);
});
