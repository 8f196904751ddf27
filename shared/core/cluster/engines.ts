/** In what the engines differ for the coordinator. Everything else that it knows of a server's log is its position. */
import type { MemberName } from "../../domain/names.ts";
import { ENGINE_TITLES, type EngineName } from "../../domain/position.ts";
import type { ClusterState } from "./state.ts";

interface EngineFacts {
  /** Where the server keeps its log, as its administrators call it. */
  log: string;
  /** For how many replicas a commit can wait with synchronous durability. */
  mostToWaitFor: number;
  /** Whether a copy of a replica says exactly what it holds. */
  canCopyReplica: boolean;
  /** What a host's agent.toml must say before a server is rebuilt. */
  rebuildSetting: string;
}

const ENGINES: Readonly<Record<EngineName, EngineFacts>> = {
  postgres: {
    log: "pg_wal",
    mostToWaitFor: Infinity,
    canCopyReplica: true,
    rebuildSetting: 'rebuild = "rewind" or "clone"',
  },
  // A backup of a replica that applies several transactions at once does not say exactly what it holds.
  mariadb: {
    log: "binlog",
    mostToWaitFor: 1,
    canCopyReplica: false,
    rebuildSetting: 'rebuild = "clone" and a clone_command',
  },
  mysql: { log: "binlog", mostToWaitFor: 0, canCopyReplica: false, rebuildSetting: 'rebuild = "clone"' },
};

export function factsOfEngine(state: Pick<ClusterState, "live">, member: MemberName): EngineFacts & { title: string } {
  const engine = engineOf(state, member);
  return { ...ENGINES[engine], title: ENGINE_TITLES[engine] };
}

/** A member that has not reported its server has the same as the others. */
export function engineOf({ live }: Pick<ClusterState, "live">, member: MemberName): EngineName {
  const polls = [live.hosts[member], ...Object.values(live.hosts)].map((host) => host?.poll);
  return polls.find((poll) => poll?.server)?.server?.engine ?? "postgres";
}
