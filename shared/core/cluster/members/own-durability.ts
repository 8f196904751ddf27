/**
 * Detects servers whose commits wait for replicas because an administrator has configured the server that way, and not
 * because of the dataservice's durability. Spec: FOUND-10
 */
import type { ProblemReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { parseSyncStandbyCount } from "../../../domain/standby-names.ts";
import type { ClusterState } from "../state/state.ts";

export function isOwnDurability({ code }: ProblemReport): boolean {
  return code === "own-standby-names" || code === "own-semi-sync";
}

/**
 * Returns the administrator's own setting that makes this server's commits wait, and for how many replicas they wait.
 * Returns null if the server has no such setting.
 */
export function findOwnDurability(
  { live }: ClusterState,
  name: MemberName,
): { setting: string; k: number; standbys: string[] | null } | null {
  const report = live.hosts[name]?.poll.server?.health.troubles.find(isOwnDurability);
  if (!report) return null;
  const { code, detail, names = [] } = report;
  return code === "own-semi-sync"
    ? { setting: names[0] ?? "", k: Number(names[1]) || 1, standbys: null }
    : { setting: "synchronous_standby_names", k: parseSyncStandbyCount(detail), standbys: names };
}

/**
 * Whether this member's commits would hang if it were the primary, because no other member would acknowledge them. On
 * PostgreSQL a member acknowledges if `synchronous_standby_names` names it.
 */
export function waitsForNobody(state: ClusterState, name: MemberName): boolean {
  const { durability, durabilityChange, members } = state.durable;
  const own = durability === "async" && durabilityChange === null ? findOwnDurability(state, name) : null;
  if (own === null) return false;
  const isOther = (standby: string) => standby === "*" || (standby !== name && Object.hasOwn(members, standby));
  return own.standbys === null || (own.standbys.length > 0 && !own.standbys.some(isOther));
}
