/** Finds out which database engine a member runs, and what that engine can do. */
import type { MemberName } from "../../domain/names.ts";
import type { EngineName } from "../../domain/position.ts";
import type { ClusterState } from "./state.ts";
import { type EngineFacts, ENGINES } from "../../domain/engines.ts";
import type { ProblemReport } from "../../domain/messages.ts";
import { KNOWS_MYSQL_WAITS } from "../../domain/protocol-history.ts";

export function getEngineFacts(state: Pick<ClusterState, "live">, member: MemberName): EngineFacts {
  return ENGINES[getMemberEngine(state, member)];
}

/** The largest number of replicas that a commit on this member can wait for. */
export function getMaxAcknowledgements(state: Pick<ClusterState, "live">, member: MemberName): number {
  const protocol = state.live.hosts[member]?.poll.protocol ?? KNOWS_MYSQL_WAITS;
  const isTooOld = getMemberEngine(state, member) === "mysql" && protocol < KNOWS_MYSQL_WAITS;
  return isTooOld ? 0 : getEngineFacts(state, member).maxAcknowledgements;
}

/**
 * Returns the engine of the member's server. If the member has not reported one, it is assumed to run the same engine
 * as the others, or PostgreSQL if none has reported.
 */
export function getMemberEngine({ live }: Pick<ClusterState, "live">, member: MemberName): EngineName {
  const polls = [live.hosts[member], ...Object.values(live.hosts)].map((host) => host?.poll);
  return polls.find((poll) => poll?.server)?.server?.engine ?? "postgres";
}

/**
 * Adds `names` (the settings, standbys or slots concerned) to a problem report. Agents of protocol versions 1 and 2 do
 * not send that field, so it is extracted from the text. This is the only place that parses facts out of a message.
 */
export function withNames(report: ProblemReport): ProblemReport & { names: string[] } {
  const { code, detail, names } = report;
  if (names !== undefined) return { ...report, names };
  const [, slotDetail, slot] = /^(.*): SELECT pg_drop_replication_slot\('(.*)'\)$/.exec(detail) ?? [];
  if (code === "slot-holds-log" && slotDetail && slot) return { ...report, detail: slotDetail, names: [slot] };
  if (code === "replay-paused") return { ...report, names: detail.match(/\w+(?= is \d+, the primary's is)/g) ?? [] };
  const isList = code === "own-standby-names" || code === "restart-pending";
  return { ...report, names: (isList && detail.match(/[\w*.-]+/g)) || [] };
}
