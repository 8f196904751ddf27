/** What is done to the database at work. Each episode begins when all members are ONLINE. */
import { setTimeout as pause } from "node:timers/promises";
import type { RealCluster } from "../../../support/harness/cluster.ts";
import type { RealHost } from "../../../support/harness/host.ts";

export interface Scene {
  cluster: RealCluster;
  primary: RealHost;
  replica: RealHost;
  /** Rejects if the command fails. */
  rex: (line: string) => Promise<void>;
}

export interface Episode {
  play: (scene: Scene) => Promise<unknown>;
  /** Without it the reign must continue. A failover cuts the sessions. */
  ends?: "switch" | "failover";
  /** The member that may be FAILED meanwhile. */
  strikes?: "primary" | "replica" | "all";
  /** Whether commits need a further replica meanwhile. */
  needsThird?: true;
}

const SETTING = { postgres: "work_mem=8MB", mariadb: "sort_buffer_size=1M", mysql: "sort_buffer_size=1M" };
/** Within the default tolerance, and beyond the wait for a lost host. */
const [PAUSE_MS, AWAY_MS] = [5_000, 25_000];

async function frozen(host: RealHost, ms: number): Promise<void> {
  await host.freeze();
  await pause(ms);
  host.thaw();
}

const typed =
  (...lines: string[]): Episode["play"] =>
  async ({ rex, replica }) => {
    for (const line of lines) await rex(line.replace("REPLICA", replica.name));
  };

export const EPISODES: Record<string, Episode> = {
  work: { play: () => pause(60_000) },
  switch: { play: typed("switch to REPLICA"), ends: "switch" },
  "restart-agent": { play: ({ primary }) => primary.upgradeAgent() },
  "kill-primary": { play: ({ primary }) => primary.kill(), ends: "failover", strikes: "primary" },
  "pause-primary": { play: ({ primary }) => frozen(primary, PAUSE_MS) },
  "kill-replica": { play: ({ replica }) => replica.kill(), strikes: "replica" },
  "rolling-restart": { play: typed("restart --rolling"), ends: "switch", strikes: "all" },
  config: { play: (scene) => typed(`config set ${SETTING[scene.cluster.database.engine]}`, "config undo")(scene) },
  durability: { play: typed("set durability async", "set durability sync 1") },
  maintenance: { play: typed("set policy maintenance", "set policy automatic") },
  shun: { play: typed("datasource REPLICA shun", "datasource REPLICA recover"), strikes: "replica", needsThird: true },
  "freeze-primary": { play: ({ primary }) => frozen(primary, AWAY_MS), ends: "failover", strikes: "primary" },
  provision: { play: typed("datasource REPLICA provision"), strikes: "replica", needsThird: true },
};
