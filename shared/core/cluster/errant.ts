/** What the coordinator knows of the errant transactions of a member of MariaDB or MySQL. Its agent finds them, and repairs it. */
import type { Errant } from "../../domain/errant.ts";
import type { Divergence, Poll } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { lsnBytes } from "../../domain/position.ts";
import { KNOWS_ERRANT, KNOWS_OWN_WRITES } from "../../domain/protocol-history.ts";
import { hasDiverged, livingPrimary } from "./datasources.ts";
import { isLogReset } from "./identity/lost-log.ts";
import type { ClusterState } from "./state.ts";

/** The field of the reply; none unless the member has diverged from a living primary. Spec: RECOVER-1 */
export function divergenceOf(
  state: ClusterState,
  { host, protocol, server }: Poll,
): { diverged: Divergence } | undefined {
  const member = livingPrimary(state);
  if (protocol < KNOWS_ERRANT || !server || server.engine === "postgres") return undefined;
  if (member === null || member === host || !hasDiverged(state, host)) return undefined;
  // Its GTIDs no longer say what it has.
  if (isLogReset(state, host)) return undefined;
  const endpoint = state.durable.members[member]?.endpoint;
  if (!endpoint) return undefined;
  const logStart = state.live.hosts[member]?.poll.server?.health.logStart ?? "0/0";
  // Equal GTIDs may stand for different transactions there.
  const isInDoubt = state.durable.identities[host]?.isStray === true || server.wroteOutsideReign || server.isDamaged;
  const mayRepair = !isInDoubt && Number(lsnBytes(logStart)) <= (server.applied ?? Infinity);
  return { diverged: { primary: { member, ...endpoint }, mayRepair } };
}

/** Whether a member has written something that may need no copy, and its agent has yet to say what. */
export function isErrantUnread(state: ClusterState, name: MemberName): boolean {
  const poll = state.live.hosts[name]?.poll;
  if (!poll || poll.server?.health.errant) return false;
  return divergenceOf(state, poll)?.diverged.mayRepair === true;
}

/** Whether a server was opened by hand, and its agent may yet find that it has written nothing. Spec: FENCE-7 */
export function isOwnWriteUnknown(state: ClusterState, name: MemberName): boolean {
  const poll = state.live.hosts[name]?.poll;
  if (!poll?.server?.wroteOutsideReign || poll.protocol < KNOWS_OWN_WRITES || poll.server.health.errant) return false;
  return divergenceOf(state, poll) !== undefined;
}

/** Null if there are none, or its agent has not named them. */
export function errantOf(
  state: ClusterState,
  name: MemberName,
): (Errant & { primary: MemberName; isRepairable: boolean }) | null {
  const poll = state.live.hosts[name]?.poll;
  const errant = poll?.server?.health.errant;
  const diverged = errant && divergenceOf(state, poll)?.diverged;
  if (!diverged) return null;
  return { ...errant, primary: diverged.primary.member, isRepairable: errant.isHarmless && diverged.mayRepair };
}
