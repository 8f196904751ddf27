/** Interrex with three members and the settings of a new dataservice, or as the recommended pair. */
import { randomInt } from "node:crypto";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { Durability } from "#shared/domain/datasource.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import { DATASERVICE, MANY_FAILOVERS, type RealCluster, type StartOptions } from "../../../support/harness/cluster.ts";
import { pairOptions } from "../../../support/harness/pair.ts";
import type { Stage } from "../../../support/harness/stage.ts";
import { untilSwitched } from "../../../support/harness/scenarios/switch.ts";
import type { System } from "./system.ts";

/** After any event, agents poll each second for a while. */
const SETTLE_MS = 8_000;

export async function recover(cluster: RealCluster): Promise<void> {
  await cluster.rex(["recover"]);
  await cluster.untilOnline();
  await cluster.untilSettled();
}

export async function startInterrex(
  stage: Stage,
  durability: Durability,
  hosts: Pick<StartOptions, "leaseFirewall" | "startServers" | "agentRex" | "coordinatorRex"> = {},
): Promise<System> {
  const cluster = await stage.cluster({ create: { durability, settings: MANY_FAILOVERS }, ...hosts });
  // A synchronous failover begins with a suspicion, and a coordinator has none before it has run for a lease. In real use it has.
  await Promise.all([cluster.untilOnline(), pause(durability === "sync" ? DEFAULT_SETTINGS.ttlMs : 0)]);
  return toSystem(cluster);
}

export async function startPair(stage: Stage): Promise<System> {
  const { economy } = TIMINGS;
  const cluster = await stage.cluster(pairOptions(MANY_FAILOVERS));
  // A fault must find the agents at rest, at any moment between two of their rare polls.
  const rest = (leastMs: number): Promise<void> => pause(leastMs + randomInt(economy.pollMs));
  await cluster.untilOnline();
  await cluster.untilSettled();
  await rest(economy.ttlMs);
  return { ...toSystem(cluster), recover: () => recover(cluster).then(() => rest(SETTLE_MS)) };
}

function toSystem(cluster: RealCluster): System {
  return {
    servers: cluster.servers,
    homes: (member) => [join(cluster.directory, member), join(cluster.directory, `${member}-agent`)],
    switchOver: async (_, to) => {
      const { op } = await cluster.client.command(DATASERVICE, { command: "switch", to });
      await untilSwitched(cluster, op);
    },
    recover: () => recover(cluster),
    end: async () => void (await cluster.end()),
  };
}
