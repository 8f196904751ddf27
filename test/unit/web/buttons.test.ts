/** Every button that the page offers is sent to the real core, in the states of its tables and of simulated runs. */
import { describe, expect, it } from "vitest";
import { acceptedCommands } from "#shared/core/cluster/accepted-commands.ts";
import type { ClusterState, OperatorRequest } from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { step } from "#shared/core/cluster/step.ts";
import { findCommandRow } from "#shared/domain/commands.ts";
import { type Status, zOperatorCommand, zStatus } from "#shared/protocol/api.ts";
import { describeMemberState } from "../../../worker/web/format.ts";
import {
  buildCancelAction,
  listMemberActions,
  type PageAction,
  findAction,
  POLICIES,
  listServiceActions,
} from "../../../worker/web/actions.ts";
import { ask, type Cluster, REPLICAS, runningCluster } from "../core/builders.ts";
import { killServer, live, liveUntil } from "../core/living.ts";
import { phases } from "../core/tables/cluster-events.ts";
import { recoverRows, switchRows } from "../core/tables/plan-events.ts";
import { REAL_MACHINES } from "../../sim/simulator/machines.ts";
import { runSeed } from "../../sim/simulator/run.ts";
import { WORLDS } from "../../sim/simulator/worlds.ts";

function shown(state: ClusterState): Status {
  return zStatus.parse({ ...buildStatus(state, "mon1"), accepts: acceptedCommands(state) });
}

function buttons(status: Status): PageAction[] {
  const named = (status.problems ?? []).flatMap(({ commands = [] }) => commands);
  return [
    ...[...named, ...POLICIES.map((policy) => `set policy ${policy}`)].map((words) => findAction(words, status)),
    ...status.datasources.flatMap(({ member }) => listMemberActions(member, status)),
    ...listServiceActions(status),
    buildCancelAction(status),
  ].filter((order) => order !== null);
}

function toRequest(order: PageAction): OperatorRequest {
  const { command: kind, ...fields } = zOperatorCommand.parse(order.command);
  return { kind, ...(findCommandRow(kind)?.takes.includes("to") && { to: null }), ...fields } as OperatorRequest;
}

/** The buttons whose command is refused or fails at once, each with its code. */
function brokenButtons(state: ClusterState, status = shown(state)): string[] {
  const time = { at: state.live.at + state.live.originAt, wallMs: state.live.wallMs };
  return buttons(status).flatMap((order) => {
    const event = { kind: "command", command: toRequest(order), by: "anna", force: false, ...time } as const;
    const { answer, effects } = step(state, event);
    if (answer.kind !== "accepted")
      return `${order.commandLine}: ${answer.kind === "refused" ? answer.refusal.code : ""}`;
    const records = effects.flatMap((effect) => (effect.kind === "operation" ? effect.record : []));
    const failed = records.find(({ op, code }) => op === answer.op && code !== "" && order.commandLine !== "cancel");
    return failed ? `${order.commandLine}: ${failed.code}` : [];
  });
}

function press(cluster: Cluster, label: string): void {
  const order = buttons(shown(cluster.state)).find((each) => each.label === label);
  if (!order) throw new Error(`the page has no button "${label}"`);
  expect(ask(cluster, toRequest(order)).answer.kind).toBe("accepted");
  liveUntil(cluster, () => cluster.state.durable.operation === null);
}

describe("every button of the status page gives a command that the coordinator accepts", () => {
  it.each(Object.entries({ ...phases, ...switchRows, ...recoverRows }))("in the state %s", (_, reach) => {
    const { state } = reach();
    const before = structuredClone(state);
    expect(brokenButtons(state)).toEqual([]);
    expect(state).toEqual(before);
  });

  it("in the stored states of some simulated runs", { timeout: 300_000 }, () => {
    const states: ClusterState[] = [];
    const recording: typeof step = (state, event) => {
      const next = step(state, event);
      if (next.state.durable !== state.durable) states.push(next.state);
      return next;
    };
    const machines = { ...REAL_MACHINES, cluster: { ...REAL_MACHINES.cluster, step: recording } };
    for (const [seed, scenario] of Object.values(WORLDS).entries())
      if (seed % 12 === 0) runSeed(seed + 1, { machines, scenario });
    expect(states.length).toBeGreaterThan(100);
    expect(states.flatMap((state) => brokenButtons(state))).toEqual([]);
  });
});

describe("when the primary's server has died in MAINTENANCE", () => {
  function deadPrimary(): Cluster {
    const cluster = runningCluster();
    live(cluster, 2_000);
    press(cluster, "Set the policy to maintenance");
    killServer(cluster, "db1");
    live(cluster, 5_000);
    return cluster;
  }

  it("that member is not shown as ONLINE", () => {
    const status = shown(deadPrimary().state);
    expect(status.datasources.map((each) => describeMemberState(each, status).word)).toEqual([
      "STOPPED",
      "ONLINE",
      "ONLINE",
      "ONLINE",
    ]);
  });

  it("the status page has no failover button, because the coordinator would refuse that command", () => {
    const { state } = deadPrimary();
    expect(brokenButtons(state, { ...shown(state), accepts: undefined })).toContain("failover: primary-is-healthy");
    expect(brokenButtons(state)).toEqual([]);
  });

  it("the status page's buttons can mark the primary as failed, and then fail over to another member", () => {
    const cluster = deadPrimary();
    press(cluster, "Mark db1 as failed");
    press(cluster, "Fail over");
    expect(shown(cluster.state).primary).toMatch(/^db[234]$/);
  });

  it("no failover is offered while no replica could take over", () => {
    const cluster = deadPrimary();
    for (const member of REPLICAS) press(cluster, `Shun ${member}`);
    press(cluster, "Mark db1 as failed");
    expect(buttons(shown(cluster.state)).filter(({ command }) => command.command === "failover")).toEqual([]);
  });

  it("the status page's buttons can bring the same primary back", () => {
    const cluster = deadPrimary();
    press(cluster, "Recover db1");
    expect(shown(cluster.state)).toMatchObject({ primary: "db1", operation: null });
  });
});
