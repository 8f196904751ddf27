/**
 * Detects a member whose log is shorter than before, because an older copy of its data directory was put back while its
 * agent kept its state (Spec: ID-14).
 *
 * A server never loses flushed log by itself. So each member's furthest position is remembered, by its agent on disk
 * and by this coordinator instance in memory. A log that ends before that position may lack commits that the member has
 * acknowledged. Until the log reaches that far again, the member is not elected and counts for no read quorum. Even
 * afterwards its earlier acknowledgements do not count, because it may have acknowledged more after the last poll that
 * reported a position.
 *
 * For example, db2 alone acknowledges a commit, and its volume is then restored from a snapshot. When the primary dies,
 * db2 would look like a replica that is slightly behind, and the commit would be lost. If every member was put back,
 * nobody is elected, and an operator decides.
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { LogPoint, Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { furtherPosition, hasReached, type Position, syncedPosition } from "../../../domain/position.ts";
import { isRestoring } from "../state/voucher.ts";
import type { ClusterState } from "../state/state.ts";
import { type StepContext, emit, identity, member, setHost, setIdentity, setState } from "../state/context.ts";

/**
 * Records the furthest position of a member's log from an admitted poll, and checks whether the log has become shorter.
 * `before` is the furthest position that was known for the same data directory.
 */
export function recordFurthestPosition(ctx: StepContext, { host, server }: Poll, before: Position | null): void {
  if (!server || server.isDamaged || ctx.durable.phase.kind === "founding") return;
  const { position, applied, report, furthest } = server;
  // After `pg_upgrade` the agent may still remember a position of the old cluster.
  const isFromOldCluster = furthest !== null && furthest.systemId !== identity(ctx, host).systemId;
  const remembered = furthest === null || isFromOldCluster ? before : furtherPosition(before, furthest);
  // A dead server's position is not remembered. The end of its log may not be flushed, and losing that in a host crash
  // would raise a false alarm.
  const synced = position === null || report.state === "stopped" ? null : syncedPosition(position, applied);
  const highest = synced === null ? remembered : furtherPosition(remembered, synced);
  setHost(ctx, host, { furthest: highest });
  if (position === null) return;
  const { lost } = identity(ctx, host);
  if (lost !== null && hasReached(position, lost)) return recordLogRegained(ctx, host, { had: lost, has: position });
  // The log counts as lost only once the server has read all of it. Before that, it may still find the missing part.
  const isShort = highest !== null && !hasReached(position, highest);
  if (isShort && lost === null && server.isWhole) recordLogLost(ctx, host, { had: highest, has: position });
}

/**
 * Returns why a member cannot be elected with its present log, or null. `log-unread` means that its position is lower
 * than before, and its server may not have read all of its log yet. Spec: ID-14
 */
export function findLogProblem({ durable, live }: ClusterState, name: MemberName): "log-lost" | "log-unread" | null {
  if (hasLostLog({ durable }, name)) return "log-lost";
  const host = live.hosts[name];
  const position = host?.poll.server?.position;
  return host?.furthest && position && !hasReached(position, host.furthest) ? "log-unread" : null;
}

/** Whether a member lacks log that it was seen to have. */
export function hasLostLog({ durable }: Pick<ClusterState, "durable">, name: MemberName): boolean {
  return (durable.identities[name]?.lost ?? null) !== null;
}

/**
 * Whether a member's server has forgotten GTIDs but kept their data, as after RESET MASTER. Unlike an older copy, it
 * must not catch up, because it would apply its history a second time. Spec: ID-14
 */
export function isLogReset({ live }: Pick<ClusterState, "live">, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.health.troubles.some(({ code }) => code === "log-reset") ?? false;
}

/**
 * A member's position, or the furthest position that it ever had if its log has become shorter. Replicas are compared
 * with this position. Otherwise those that received the lost part would look diverged. Spec: ID-14
 */
export function longestLog({ live }: Pick<ClusterState, "live">, name: MemberName): Position | null {
  const { poll, furthest } = live.hosts[name] ?? {};
  const position = poll?.server?.position ?? null;
  return position && furthest && !hasReached(position, furthest) ? furthest : position;
}

interface LogEnds {
  had: Position;
  has: Position;
}

function recordLogLost(ctx: StepContext, name: MemberName, { had, has }: LogEnds): void {
  const { losses } = identity(ctx, name);
  setIdentity(ctx, name, { lost: had, losses: losses + 1, lostEpoch: ctx.durable.epoch });
  emit(ctx, { kind: "log-lost", member: name, had: toLogPoint(had), has: toLogPoint(has) });
  shunLastPrimary(ctx, name);
}

function recordLogRegained(ctx: StepContext, name: MemberName, { had, has }: LogEnds): void {
  setIdentity(ctx, name, { lost: null });
  emit(ctx, { kind: "log-regained", member: name, had: toLogPoint(had), has: toLogPoint(has) });
}

/**
 * Shuns the member if it is the last primary. A replica's state is derived from its reports elsewhere, but the last
 * primary's is not.
 */
function shunLastPrimary(ctx: StepContext, name: MemberName): void {
  const { phase, policy } = ctx.durable;
  if ((phase.kind !== "collecting" && phase.kind !== "vacant") || phase.deposed !== name) return;
  const { reason } = member(ctx, name);
  const isExcluded = isSetByOperator(reason) || reason.kind === "failed-over-to";
  if (policy !== "maintenance" && !isExcluded && !isRestoring(ctx))
    setState(ctx, name, "shunned", { kind: "log-lost" });
}

function toLogPoint({ timeline, lsn }: Position): LogPoint {
  return { timeline, lsn };
}
