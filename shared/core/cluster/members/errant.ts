/**
 * What the coordinator knows about the errant transactions of a MariaDB or MySQL member. The member's agent finds and
 * repairs them.
 */
import type { Divergence, Poll, Errant } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { parseLsn } from "../../../domain/position.ts";
import { hasDiverged, activePrimary } from "./datasources.ts";
import { isLogReset } from "../identity/lost-log.ts";
import type { ClusterState } from "../state/state.ts";

/**
 * Builds the `diverged` field of a reply, which lets the agent compare its log with the primary's. Returns undefined
 * unless the member has diverged from an open primary. `mayRepair` allows a reset of its GTIDs, which needs no
 * permission of the host. Spec: RECOVER-1
 */
export function buildDivergence(state: ClusterState, { host, server }: Poll): { diverged: Divergence } | undefined {
  const member = activePrimary(state);
  if (!server || server.engine === "postgres") return undefined;
  if (member === null || member === host || !hasDiverged(state, host)) return undefined;
  // After a reset of the binary log, the GTIDs no longer say which data the member has.
  if (isLogReset(state, host)) return undefined;
  const endpoint = state.durable.members[member]?.endpoint;
  if (!endpoint) return undefined;
  const logStart = state.live.hosts[member]?.poll.server?.health.logStart ?? "0/0";
  // In these cases the same GTID may stand for different transactions on the member and on the primary. A repair that
  // relies on GTIDs would then be unsafe.
  const isInDoubt = state.durable.identities[host]?.isStray === true || server.wroteOutsideReign || server.isDamaged;
  const mayRepair = !isInDoubt && Number(parseLsn(logStart)) <= (server.applied ?? Infinity);
  return { diverged: { primary: { member, ...endpoint }, mayRepair } };
}

/**
 * Whether a member has errant transactions that may be repairable without a clone, and its agent has not reported them
 * yet.
 */
export function isErrantReportPending(state: ClusterState, name: MemberName): boolean {
  const poll = state.live.hosts[name]?.poll;
  if (!poll || poll.server?.health.errant) return false;
  return buildDivergence(state, poll)?.diverged.mayRepair === true;
}

/**
 * Whether someone made a server writable by hand, and its agent may still find that nothing was written. Spec: FENCE-7
 */
export function isOwnWriteUnknown(state: ClusterState, name: MemberName): boolean {
  const poll = state.live.hosts[name]?.poll;
  if (!poll?.server?.wroteOutsideReign || poll.server.health.errant) return false;
  return buildDivergence(state, poll) !== undefined;
}

/** Returns a member's errant transactions, or null if it has none or its agent has not reported them. */
export function findErrantTransactions(
  state: ClusterState,
  name: MemberName,
): (Errant & { primary: MemberName; isRepairable: boolean }) | null {
  const poll = state.live.hosts[name]?.poll;
  const errant = poll?.server?.health.errant;
  const diverged = errant && buildDivergence(state, poll)?.diverged;
  if (!diverged) return null;
  return { ...errant, primary: diverged.primary.member, isRepairable: errant.isHarmless && diverged.mayRepair };
}
