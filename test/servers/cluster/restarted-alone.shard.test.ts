/**
 * Agents that are killed and started again while the coordinator is away: they know from before where the others are, so
 * the primary writes on, on their promises, for as long as the coordinator stays away.
 */
import { expect } from "vitest";
import { finishRun, now, untilSteady, untilWritesSince, type Actors } from "../../support/harness/scenarios/actors.ts";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE, HOLD_TIMEOUT_MS, ROUTER, type RealCluster } from "../../support/harness/cluster.ts";
import { Probe } from "../../support/harness/probe.ts";
import { until } from "../../support/harness/until.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { test } from "../../support/servers/fixtures.ts";

/** From when on nobody can write on what the coordinator gave. */
const AWAY_MS = 2 * DEFAULT_SETTINGS.ttlMs;
const DEADLINE_MS = 60_000;

/** SIGKILL to the agent alone, and another one in its place. */
async function restartAgent(cluster: RealCluster, name: string): Promise<void> {
  const host = cluster.host(name);
  host.killAgent();
  await until(`the end of the agent of ${name}`, { deadlineMs: DEADLINE_MS, everyMs: 10 }, () => !host.isAgentRunning);
  await host.startAgent();
}

/** Writes continue until the last right to write that the coordinator gave is long over. */
async function untilBeyondTheLease(actors: Actors, sinceMs: number): Promise<void> {
  await until(
    "the lease is long over",
    { deadlineMs: DEADLINE_MS, everyMs: 100 },
    () => now().atMs - sinceMs > AWAY_MS,
  );
  await untilWritesSince(actors, now().atMs);
}

async function actorsOn(cluster: RealCluster): Promise<Actors & { probe: Probe }> {
  const { primary } = await cluster.untilOnline();
  const clients = new WritingClients({ connectorPort: cluster.connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS });
  const probe = new Probe(cluster.servers);
  await clients.start();
  await probe.start(primary ?? "");
  return { cluster, clients, probe };
}

// Spec: NET-3
test("restarting the agents of primary, replica and connector while the coordinator is down interrupts no client", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster();
  const actors = await actorsOn(cluster);
  const { clients } = actors;
  try {
    const quiet = await untilSteady(actors);
    const { primary } = quiet;
    const replica = cluster.servers.map(({ member }) => member).find((member) => member !== primary) ?? "";
    const began = now();
    await cluster.coordinator.kill();
    await restartAgent(cluster, primary);
    await restartAgent(cluster, replica);
    await untilBeyondTheLease(actors, now().atMs);
    expect([...clients.perWrite.errors, ...clients.kept.errors]).toEqual([]);
    // Its clients are cut off with it; it lets them in again on what the primary's agent proves.
    await restartAgent(cluster, ROUTER);
    await untilWritesSince(actors, now().atMs);
    await cluster.coordinator.start();
    await cluster.untilOnline();
    const { figures, events } = await finishRun(actors, quiet, began);
    expect(figures).toMatchObject({ lost: 0, dualWriters: 0 });
    const told = events.map(({ kind }) => kind).toSorted();
    expect(told).toEqual(["agent-started", "agent-started", "agent-started", "coordinator-started"]);
    expect(await cluster.client.status(DATASERVICE)).toMatchObject({ primary, epoch: quiet.before.epoch });
  } finally {
    await Promise.all([clients.abandon(), actors.probe.stop()]);
  }
});
