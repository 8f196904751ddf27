/** A switch whose transactions stall. Spec: SWITCH-12 */
import { expect, test } from "vitest";
import type { Command, ConnectorReport } from "#shared/domain/messages.ts";
import { encodeBlockResult } from "#shared/domain/session-block.ts";
import { buildTransactionsReport } from "#shared/domain/transactions.ts";
import { ask, type Cluster, epochOf, ROUTER, runningCluster } from "../builders.ts";
import { endOf, listen, reasonsOf, routeOf } from "../listening.ts";
import { live, liveUntil, say } from "../living.ts";
import { switchRows } from "../tables/plan-events.ts";

const TRANSACTION = { user: "app", database: "shop", client: "web", ageMs: 400, isIdle: true };

const stepOf = (cluster: Cluster) => cluster.state.durable.plan?.step.kind;

/** Runs a switch whose primary reports a stall of `stalledMs` whenever it may. Returns each block's stall limit. */
function stallLimits(stalledMs: number) {
  const cluster = runningCluster();
  live(cluster, 2_000);
  const told = listen(cluster);
  const limits: (number | undefined)[] = [];
  const obey = (_: string, command: Command) => {
    if (command.kind !== "shut") return undefined;
    limits.push(command.stallMs);
    const value = encodeBlockResult({ ended: 1, hasSuccessorAll: false, ...(command.stallMs && { stalledMs }) });
    const result = { id: command.id, op: command.op, outcome: "done" as const, code: "", value, detail: "" };
    return { results: [{ ...result, ...buildTransactionsReport([{ ...TRANSACTION, session: limits.length }]) }] };
  };
  ask(cluster, { kind: "switch", to: "db2" });
  liveUntil(cluster, () => cluster.state.durable.plan === null, { obey });
  expect(endOf(told, "switch")).toBe("succeeded");
  expect(reasonsOf(told, "sessions-purging")).toHaveLength(1);
  expect(reasonsOf(told, "sessions-purged")).toMatchObject([{ count: limits.length }]);
  // Each round has terminated one transaction, which must be named although more rounds follow.
  expect(reasonsOf(told, "open-transactions")).toMatchObject(
    limits.map((_, index) => ({ fate: "terminated", oldest: [{ session: index + 1 }] })),
  );
  return limits;
}

function report(cluster: Cluster, round: ConnectorReport["round"]): void {
  const sessions = { epoch: epochOf(cluster), leaving: 1, parked: 0, moved: 0, cut: [] };
  say(cluster, ROUTER, {
    connector: { pid: 7, state: "on-hold", created: 1, active: 1, targets: [], sessions, round },
  });
}

test("a switch that idle transactions keep from draining sessions retries with growing time limits, the last being the full drain time", () => {
  expect(stallLimits(400)).toEqual([...[400, 800, 1_600, 3_200].flatMap((ms) => [ms, ms, ms]), undefined]);
});

test("if a transaction has been idle for the whole drain timeout, a switch makes only one more attempt to drain sessions", () => {
  expect(stallLimits(5_000)).toEqual([400, undefined]);
});

test("if a connector reports an idle transaction, a switch starts a new attempt to drain sessions, and waits for that connector", () => {
  const cluster = switchRows["switch-holding"]();
  report(cluster, { number: 0, stalledMs: 399 });
  live(cluster, 1_000);
  expect(routeOf(cluster, "read-write").round).toMatchObject({ number: 0 });
  report(cluster, { number: 0, stalledMs: 400 });
  live(cluster, 1_000);
  expect(stepOf(cluster)).toBe("holding");
  expect(routeOf(cluster, "read-write")).toMatchObject({ hold: true, round: { number: 1, openMs: 0 } });
  report(cluster, { number: 1, stalledMs: 0 });
  live(cluster, 200);
  expect(stepOf(cluster)).toBe("settling");
});

test("connectors are not told to retry draining sessions while the primary is blocking sessions", () => {
  expect(routeOf(switchRows["switch-draining"](), "read-write")).not.toHaveProperty("round");
});
