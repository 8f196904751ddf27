/** Interrex as its demo runs it, with the settings of a new dataservice. */
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { Durability } from "#shared/domain/datasource.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { DATASERVICE, MANY_FAILOVERS, type RealCluster, type StartOptions } from "../../../support/harness/cluster.ts";
import type { Stage } from "../../../support/harness/stage.ts";
import { untilSwitched } from "../../../support/harness/scenarios/switch.ts";
import type { System } from "./system.ts";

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
