/**
 * Measures whether replicas keep up with the primary, using log positions and the coordinator's own clock.
 *
 * At each poll of a replica, its position is compared with the primary's last known one. Some of the primary's
 * positions are remembered with their times, and are called marks. A replica that has applied a mark has all data up to
 * that mark's time. Two things follow:
 *
 * - The age of a replica's data decides whether it serves readers. If its replay is paused, delayed on purpose or busy
 *   with a big transaction, its data grows old, but it stays ONLINE.
 * - A replica is stalled, and becomes FAILED, if for `silentMs` it has had no stream, or has neither received nor
 *   applied anything while the primary was ahead. Only time in which the primary is seen to serve counts.
 *
 * If the primary's server refuses its own agent, it still serves others, but its position is unknown. A replica then
 * counts as missing something only if it has no stream.
 *
 * A new instance of the coordinator has no history, so all these times begin when it first sees the replica.
 */
import { hasTrait } from "../../../domain/problems/meanings.ts";
import type { MemberServerReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isAtPageBoundary, parseLsn, type Position, recordsEnd } from "../../../domain/position.ts";
import { lastPollAt } from "../state/silence.ts";
import type { ClusterState, LiveHost, PrimaryMark, Replay } from "../state/state.ts";
import { setHost, type StepContext } from "../state/context.ts";

/** The distance between marks is the replica's lag divided by this, so that a few marks measure any lag well enough. */
const MARKS_PER_AGE = 8;

/**
 * How long ago something may have happened and still count as recent. Within this time a working agent has polled, and
 * a replica that is catching up has made progress.
 */
export function recentMs({ durable }: Pick<ClusterState, "durable">): number {
  const { pollMs, pollTimeoutMs } = durable.settings;
  return 2 * (pollMs + pollTimeoutMs);
}

/** Records a replica's progress from its newest poll. `primary` is the member that it should follow, or null. */
export function recordReplay(ctx: StepContext, name: MemberName, primary: MemberName | null): void {
  const host = ctx.live.hosts[name];
  if (!host) return;
  const replay = primary === null ? null : replayAfter(ctx, host, primary);
  if (replay !== host.replay) setHost(ctx, name, { replay });
}

/**
 * Returns a replica's lag: for how long the primary has had something that the replica has not applied. It is 0 if
 * nothing is known to be missing, and null if unknown. While the primary is not reporting, the measurement of the
 * replica's agent is used. Spec: READ-1
 */
export function dataAgeMs(state: ClusterState, name: MemberName): number | null {
  const host = state.live.hosts[name];
  const atLastPollMs = host ? ageAtLastPollMs(state, host) : null;
  if (!host || atLastPollMs === null) return null;
  // A silent host may have received nothing since its last poll, so its silence counts as lag.
  const silentMs = state.live.at - lastPollAt(state, name);
  return atLastPollMs + (silentMs > recentMs(state) ? silentMs : 0);
}

function ageAtLastPollMs(state: ClusterState, host: LiveHost): number | null {
  const { server } = host.poll;
  if (!server) return null;
  const progress = getProgress(state, host);
  const isServing = isPrimaryServing(state);
  if (progress === null || !(isServing || isPrimaryUnresponsive(state))) return server.latencyMs;
  const { freshAt, marks } = progress;
  // After a time in which the primary's position was unknown, the replica counts as up to date only once it has polled
  // again.
  const isFresh = freshAt !== null && host.handledAt - freshAt <= recentMs(state);
  if (isServing && isFresh && marks.length === 0) return 0;
  // The primary's remembered positions (`marks`) give only a lower and an upper bound for the lag. Between these
  // bounds, the agent's own measurement is more exact.
  const minMs = marks[0] ? host.handledAt - marks[0].at : 0;
  const maxMs = freshAt === null ? Infinity : host.handledAt - freshAt;
  // If the agent reports no latency and the server runs, it has replayed no transaction yet, so the lower bound is
  // used. An unresponsive server may lag more, so its lag is unknown.
  const isKnown = isServing && freshAt !== null && server.report.state === "running";
  if (server.latencyMs === null) return isKnown ? minMs : null;
  return Math.max(minMs, Math.min(server.latencyMs, maxMs));
}

/** Whether a replica has everything that the primary is known to have, or has made progress recently. */
export function isAdvancing(state: ClusterState, name: MemberName): boolean {
  const host = state.live.hosts[name];
  const progress = host ? getProgress(state, host) : null;
  if (!host || progress === null) return false;
  return progress.hasAll || hasMovedRecently(state, host, progress);
}

/** Whether a replica had received all that its primary was known to have, at its last poll. */
export function hasReceivedAll(state: ClusterState, name: MemberName): boolean {
  const host = state.live.hosts[name];
  return host !== undefined && getProgress(state, host)?.hasAll === true;
}

/** Whether a replica was at most one poll behind its primary in receiving log, at its last poll. */
export function isCloseBehind(state: ClusterState, name: MemberName): boolean {
  const host = state.live.hosts[name];
  return host !== undefined && getProgress(state, host)?.isClose === true;
}

/**
 * Whether a replica has lagged behind the open primary without progress, or has had no stream, for `silentMs`.
 * Spec: STATE-3
 */
export function isReplicationStalled(state: ClusterState, name: MemberName): boolean {
  const host = state.live.hosts[name];
  const progress = host ? getProgress(state, host) : null;
  if (!host || progress === null || !(isPrimaryServing(state) || isPrimaryRefusing(state))) return false;
  const { silentMs } = state.durable.settings;
  // An idle primary sends nothing, so for an up-to-date replica only a missing stream shows the fault.
  return (progress.hasAll ? progress.streamlessMs : progress.stillMs) >= silentMs;
}

/**
 * Whether the primary has removed the log that a replica needs next, and the replica has made no progress for `forMs`.
 * A replica that does make progress is getting its log from an archive.
 */
export function lacksRemovedLog(state: ClusterState, name: MemberName, forMs = recentMs(state)): boolean {
  const host = state.live.hosts[name];
  const progress = host ? getProgress(state, host) : null;
  const logStart = primaryServer(state)?.health.logStart ?? null;
  if (!host || progress === null || logStart === null || !isPrimaryServing(state)) return false;
  return progress.received < Number(parseLsn(logStart)) && progress.stillMs >= forMs;
}

/**
 * Whether a replica has applied the log up to `position`. A delayed replica only has to have received it.
 * Spec: RESTART-1
 */
export function hasCaughtUp(state: ClusterState, name: MemberName, position: Position): boolean {
  const server = state.live.hosts[name]?.poll.server;
  if (server?.health.delay && server.position) return recordsEnd(server.position) >= recordsEnd(position);
  return (server?.applied ?? -1) >= recordsEnd(position);
}

/** Whether a MariaDB or MySQL replica has stopped applying at an error. It may still receive and acknowledge. */
export function hasReplayFailed({ live }: ClusterState, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.health.troubles.some(({ code }) => code === "replay-failed") ?? false;
}

/**
 * Whether `autoRebuild` can repair a replica whose replay has failed. A clone does not bring back the rows of a MEMORY
 * table, which the report then names. Spec: REBUILD-1
 */
export function isReplayRebuildable({ durable, live }: ClusterState, name: MemberName): boolean {
  const poll = live.hosts[name]?.poll;
  if (!durable.settings.autoRebuild || durable.policy !== "automatic" || poll?.rebuild?.method !== "clone")
    return false;
  return (
    poll.server?.health.troubles.some(({ code, names = [] }) => code === "replay-failed" && names.length === 0) ?? false
  );
}

/** Whether a delayed replica cannot stream until it has applied the log that it received earlier. */
export function isWaitingForDelay({ live }: ClusterState, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.health.delay === "awaited";
}

/**
 * How long a replica has applied nothing, as far as is known. Returns null if it has not been compared with its primary
 * yet.
 */
export function replayIdleMs(state: ClusterState, name: MemberName): number | null {
  const host = state.live.hosts[name];
  const progress = host ? getProgress(state, host) : null;
  return progress === null ? null : state.live.at - Math.max(progress.appliedAt, progress.since);
}

/** Returns a replica's progress in the current reign, or null if none was recorded. */
function getProgress({ durable }: Pick<ClusterState, "durable">, { replay }: LiveHost): Replay | null {
  return replay?.epoch === durable.epoch ? replay : null;
}

function hasMovedRecently(state: ClusterState, host: LiveHost, { movedAt, since }: Replay): boolean {
  return movedAt > since && host.handledAt - movedAt < recentMs(state);
}

function primaryServer({ durable: { phase }, live }: ClusterState): MemberServerReport | null {
  if (phase.kind !== "reigning" || !phase.opened || phase.isSuspected) return null;
  return live.hosts[phase.primary]?.poll.server ?? null;
}

/** Whether the primary is reporting and accepts writes. A replica that receives nothing is then itself at fault. */
export function isPrimaryServing(state: ClusterState): boolean {
  const report = primaryServer(state)?.report;
  return report?.state === "running" && report.writable && isPrimaryReporting(state);
}

/**
 * Whether the primary's server runs but does not answer its agent, for example because `pg_hba.conf` rejects it.
 * Clients may still be writing.
 */
function isPrimaryUnresponsive(state: ClusterState): boolean {
  return primaryServer(state)?.report.state === "unresponsive" && isPrimaryReporting(state);
}

/**
 * Whether the primary actively refuses its own agent, for example by `pg_hba.conf`. The refusal shows that the server
 * does not hang.
 */
function isPrimaryRefusing(state: ClusterState): boolean {
  const server = primaryServer(state);
  return isPrimaryUnresponsive(state) && !!server && refusesAgent(server);
}

export function refusesAgent({ health }: MemberServerReport): boolean {
  return health.troubles.some((report) => hasTrait(report, "refuses-agent"));
}

/**
 * Whether a replica's server has only just missed its agent's timeout, as happens on a busy host. If that lasts longer,
 * the server hangs.
 */
export function isSlowToAnswer(state: ClusterState, name: MemberName): boolean {
  const { poll, stalledAt = null } = state.live.hosts[name] ?? {};
  if (poll?.server?.report.state !== "unresponsive" || refusesAgent(poll.server)) return false;
  return stalledAt !== null && state.live.at - stalledAt < recentMs(state);
}

function isPrimaryReporting(state: ClusterState): boolean {
  const { phase } = state.durable;
  if (phase.kind !== "reigning" || state.live.hosts[phase.primary] === undefined) return false;
  return state.live.at - lastPollAt(state, phase.primary) <= recentMs(state);
}

function replayAfter(ctx: StepContext, host: LiveHost, primary: MemberName): Replay | null {
  const { server } = host.poll;
  if (!server || server.report.state === "stopped") return null;
  const known = getProgress(ctx, host);
  const at = host.handledAt;
  const isRefusing = isPrimaryRefusing(ctx);
  // Pause the stall timers while the primary is not seen to serve, because that time does not count against a replica.
  // Do not reset them: a replica that receives nothing would then stay ONLINE as long as the primary's agent falls
  // silent now and then.
  if (!isRefusing && !isPrimaryServing(ctx)) return known && { ...known, at, since: at };
  const end = isRefusing ? "untold" : getPrimaryEnd(ctx, primary);
  if (!server.position || end === null) return known;
  // Count transactions that the primary never logged as received, because they are reported as a separate problem. A
  // replica that receives everything else counts as replicating.
  const unlogged = server.receiver.state === "streaming" ? (server.health.unlogged ?? 0) : 0;
  const received = recordsEnd(server.position) + unlogged;
  const applied = (server.applied ?? 0) + unlogged;
  const hasAll = end === "untold" ? known?.hasAll === true : received >= end.lsn;
  const appliedAt = known === null || applied !== known.applied ? at : known.appliedAt;
  const isStreaming = server.receiver.state === "streaming" && server.receiver.upstream === primary;
  const offsetBefore = received === known?.received ? known.streamOffset : -1;
  const streamOffset = Math.max(offsetBefore, isStreaming ? (server.health.streamOffset ?? 0) : 0);
  const hasMoved = (hasAll && !isRefusing) || appliedAt === at || streamOffset > offsetBefore;
  // Time in which an operator has stopped the replication does not count towards a stall. The replica's data still
  // ages.
  const isOrderedOff = ctx.durable.members[host.poll.host]?.replicator === "offline";
  const elapsedMs = isOrderedOff ? 0 : at - (known?.at ?? at);
  const sinceStreamMs = host.stalledAt === null ? 0 : at - host.stalledAt;
  const isCounted = !isRefusing || sinceStreamMs > 0;
  return {
    ...marksAfter(known, end, applied),
    epoch: ctx.durable.epoch,
    at,
    since: known?.since ?? at,
    received,
    hasAll,
    primaryEnd: end === "untold" ? (known?.primaryEnd ?? received) : end.lsn,
    isClose: hasAll || (known !== null && received >= known.primaryEnd && at - known.at <= recentMs(ctx)),
    streamOffset,
    applied,
    appliedAt,
    movedAt: hasMoved ? at : (known?.movedAt ?? at),
    stillMs: hasMoved ? 0 : (known?.stillMs ?? 0) + (isCounted ? elapsedMs : 0),
    streamlessMs: Math.min(sinceStreamMs, (known?.streamlessMs ?? 0) + elapsedMs),
  };
}

/**
 * Where the primary's log ended at its last poll. With `isInside` that may be in the middle of a record, which cannot
 * be applied yet.
 */
type PrimaryEnd = PrimaryMark & { isInside: boolean };

function getPrimaryEnd({ live }: ClusterState, primary: MemberName): PrimaryEnd | null {
  const host = live.hosts[primary];
  const position = host?.poll.server?.position;
  return host && position
    ? { lsn: recordsEnd(position), at: host.handledAt, isInside: isAtPageBoundary(position) }
    : null;
}

/**
 * Updates the marks, which are the primary's positions that the replica has yet to apply. It removes those that the
 * replica has applied, and adds the end of the primary's log if a new mark is due. `untold` means that this end is
 * unknown.
 */
function marksAfter(
  known: Replay | null,
  end: PrimaryEnd | "untold",
  applied: number,
): Pick<Replay, "freshAt" | "marks"> {
  if (end !== "untold" && applied >= end.lsn) return { freshAt: end.at, marks: [] };
  const marks = known?.marks ?? [];
  const freshAt = marks.findLast((mark) => mark.lsn <= applied)?.at ?? known?.freshAt ?? null;
  const pending = marks.filter((mark) => mark.lsn > applied);
  if (end === "untold" || end.isInside) return { freshAt, marks: pending };
  const { lsn, at } = end;
  const sinceFirst = at - (pending[0]?.at ?? at);
  const sinceLast = at - (pending.at(-1)?.at ?? -Infinity);
  const isDue = sinceLast > 0 && sinceLast >= sinceFirst / MARKS_PER_AGE;
  return { freshAt, marks: isDue ? [...pending, { lsn, at }] : pending };
}
