/** Connects the jobs of a major upgrade to the agent. Their code is loaded only when one is ordered. */
import { createReadStream } from "node:fs";
import { stat } from "node:fs/promises";
import type { Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import type { Logger } from "pino";
import type { AgentConfig, ServerConfig } from "../../config/config.ts";
import type { CopySource } from "../../engine/engine.ts";
import { buildPostgresOptions } from "../../engine/options.ts";
import { replicationPassword } from "../../engine/postgres/upgrade/host.ts";
import { catalogFile, readLayout } from "../../engine/postgres/upgrade/layout.ts";
import type { PeerChannel } from "../peer/channel.ts";
import type { JobDefinition } from "./runner.ts";

interface UpgradeDeps {
  config: AgentConfig;
  configPath: string;
  server: ServerConfig;
  log: Logger;
  peers: () => PeerChannel | null;
  onReconfigured: () => void;
}

export function upgradeWork({ config, configPath, server, log, peers, onReconfigured }: UpgradeDeps): JobDefinition {
  return {
    yieldsTo: () => false,
    run: async ({ upgrade: order, signal, warn }) => {
      if (!order) throw new Error("the coordinator is older than this agent: upgrade it first");
      const options = buildPostgresOptions(server, config.host, log);
      const { runUpgradeJob } = await import("../../engine/postgres/upgrade/jobs.ts");
      const fetchCatalog = async (into: Writable): Promise<void> => {
        const channel = peers();
        if (!channel) throw new Error("the agent's port for its peers is not open");
        const request = { password: replicationPassword(options), into, signal, onWait: () => {}, onBytes: () => {} };
        await channel.fetchCopy(order.primary, request);
      };
      const host = {
        server,
        options,
        isPrimary: order.primary === config.host,
        stateDirectory: config.state_directory,
      };
      return runUpgradeJob({ ...host, configPath, signal, warn, onReconfigured, fetchCatalog }, order);
    },
  };
}

/** Sends replicas the new catalog that `pg_upgrade` has made on this host. Spec: PEER-5 */
export function catalogSource({ config, server, log }: Pick<UpgradeDeps, "config" | "server" | "log">): CopySource {
  const findFile = (): string => {
    const layout = readLayout(config.state_directory);
    if (!layout?.conversion) throw new Error("pg_upgrade has not run on its host");
    return catalogFile(layout);
  };
  return {
    findBlocker: () => Promise.resolve(null),
    password: () => Promise.resolve(replicationPassword(buildPostgresOptions(server, config.host, log))),
    prepare: async () => (await stat(findFile())).size,
    write: (_, into, signal) => pipeline(createReadStream(findFile()), into, { end: false, signal }),
  };
}
