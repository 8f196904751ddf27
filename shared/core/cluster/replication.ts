/**
 * Whether replicas replay what the primary writes, measured by positions and by the coordinator's own clock.
 *
 * Each poll of a replica compares its log with the primary's last known position. Such positions are kept as marks,
 * each with its time. A replica that has applied a mark has all data from that time. Two things follow:
 *
 * - The age of a replica's data decides whether it serves readers. A replay that is paused, delayed on purpose, or busy
 *   with a big transaction makes a replica slow: its data grows old, and it stays ONLINE.
 * - A replica hangs if the primary is ahead and it has neither received nor applied anything for `silentMs`, or
 *   if it has had no stream for as long. Then it is FAILED. Only time in which the primary is seen to serve counts. A
 *   primary that refuses its own agent serves others, but does not say where its log ends: then only a replica without
 *   a stream is known to miss something.
 *
 * A new coordinator instance has seen nothing: each of these times begins when it first sees the replica.
 */
import type { MemberServerReport } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { isPageBorder, lsnBytes, type Position, recordsEnd } from "../../domain/position.ts";
import { heardAt } from "./silence.ts";
import type { ClusterState, LiveHost, Mark, Replay } from "./state.ts";
import { setHost, type StepContext } from "./context.ts";

/** Marks are this fraction of a replica's delay apart: a few of them measure any age well enough. */
const MARKS_PER_AGE = 8;

/** A working agent has polled within this time, and a replica that catches up has moved. */
export function recentMs({ durable }: Pick<ClusterState, "durable">): number {
  const { pollMs, pollTimeoutMs } = durable.settings;
  return 2 * (pollMs + pollTimeoutMs);
}

/** Takes in a replica's progress from its newest poll. `primary` is the member to follow; null if there is none. */
export function noteReplay(ctx: StepContext, name: MemberName, primary: MemberName | null): void {
  const host = ctx.live.hosts[name];
  if (!host) return;
  const replay = primary === null ? null : replayAfter(ctx, host, primary);
  if (replay !== host.replay) setHost(ctx, name, { replay });
}

/**
 * The age of a replica's newest data: for how long the primary has had something that is not applied here. 0 if nothing
 * is known to be missing, null if it is unknown. While no primary is heard, the agent's own measurement counts.
 * Spec: READ-1
 */
export function dataAgeMs(state: ClusterState, name: MemberName): number | null {
  const host = state.live.hosts[name];
  const whenHeardMs = host ? ageWhenHeardMs(state, host) : null;
  if (!host || whenHeardMs === null) return null;
  // A silent host may have received nothing since.
  const silentMs = state.live.at - heardAt(state, name);
  return whenHeardMs + (silentMs > recentMs(state) ? silentMs : 0);
}

function ageWhenHeardMs(state: ClusterState, host: LiveHost): number | null {
  const { server } = host.poll;
  if (!server) return null;
  const progress = progressOf(state, host);
  const isServing = isPrimaryServing(state);
  if (progress === null || !(isServing || isPrimaryUnasked(state))) return server.latencyMs;
  const { freshAt, marks } = progress;
  // After a time in which the primary did not say where its log ends, the replica must have polled again.
  const isFresh = freshAt !== null && host.handledAt - freshAt <= recentMs(state);
  if (isServing && isFresh && marks.length === 0) return 0;
  // The marks only bound the age. In between, the replica's agent knows more.
  const leastMs = marks[0] ? host.handledAt - marks[0].at : 0;
  const mostMs = freshAt === null ? Infinity : host.handledAt - freshAt;
  // A running server that knows no latency has replayed no transaction yet. One that does not answer may lack more.
  const isKnown = isServing && freshAt !== null && server.report.state === "running";
  if (server.latencyMs === null) return isKnown ? leastMs : null;
  return Math.max(leastMs, Math.min(server.latencyMs, mostMs));
}

/** Whether a replica has all that its primary is known to have, or has just come nearer. */
export function isAdvancing(state: ClusterState, name: MemberName): boolean {
  const host = state.live.hosts[name];
  const progress = host ? progressOf(state, host) : null;
  if (!host || progress === null) return false;
  return progress.hasAll || movedLately(state, host, progress);
}

/** Whether a replica had received all that its primary was known to have, at its last poll. */
export function hasReceivedAll(state: ClusterState, name: MemberName): boolean {
  const host = state.live.hosts[name];
  return host !== undefined && progressOf(state, host)?.hasAll === true;
}

/** Whether a replica has made no progress behind the living primary, or had no stream, for `silentMs`. Spec: STATE-3 */
export function standsStill(state: ClusterState, name: MemberName): boolean {
  const host = state.live.hosts[name];
  const progress = host ? progressOf(state, host) : null;
  if (!host || progress === null || !(isPrimaryServing(state) || isPrimaryRefusing(state))) return false;
  const { silentMs } = state.durable.settings;
  // An idle primary sends nothing: only the missing stream shows.
  return (progress.hasAll ? progress.streamlessMs : progress.stillMs) >= silentMs;
}

/**
 * Whether the primary has removed the log that a replica needs next, and the replica has not moved for `forMs`. One
 * that moves gets its log from an archive.
 */
export function lacksRemovedLog(state: ClusterState, name: MemberName, forMs = recentMs(state)): boolean {
  const host = state.live.hosts[name];
  const progress = host ? progressOf(state, host) : null;
  const logStart = primaryServer(state)?.health.logStart ?? null;
  if (!host || progress === null || logStart === null || !isPrimaryServing(state)) return false;
  return progress.received < Number(lsnBytes(logStart)) && progress.stillMs >= forMs;
}

/** Whether a replica has come as far as `position` as it is meant to: a delayed one need only have received it. */
export function hasCaughtUp(state: ClusterState, name: MemberName, position: Position): boolean {
  const server = state.live.hosts[name]?.poll.server;
  if (server?.health.delay && server.position) return recordsEnd(server.position) >= recordsEnd(position);
  return (server?.applied ?? -1) >= recordsEnd(position);
}

/** Whether a delayed replica cannot stream until it has applied what it had received. */
export function awaitsDelay({ live }: ClusterState, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.health.delay === "awaited";
}

/** For how long a replica has applied nothing, as far as is known; null if it was not compared with its primary yet. */
export function idleMs(state: ClusterState, name: MemberName): number | null {
  const host = state.live.hosts[name];
  const progress = host ? progressOf(state, host) : null;
  return progress === null ? null : state.live.at - Math.max(progress.appliedAt, progress.since);
}

/** What is known of a replica's progress in the present reign. */
function progressOf({ durable }: Pick<ClusterState, "durable">, { replay }: LiveHost): Replay | null {
  return replay?.epoch === durable.epoch ? replay : null;
}

function movedLately(state: ClusterState, host: LiveHost, { movedAt, since }: Replay): boolean {
  return movedAt > since && host.handledAt - movedAt < recentMs(state);
}

function primaryServer({ durable: { phase }, live }: ClusterState): MemberServerReport | null {
  if (phase.kind !== "reigning" || !phase.opened || phase.isSuspected) return null;
  return live.hosts[phase.primary]?.poll.server ?? null;
}

/** Whether the primary is heard, and accepts writes. A replica that receives nothing then has a problem of its own. */
export function isPrimaryServing(state: ClusterState): boolean {
  const report = primaryServer(state)?.report;
  return report?.state === "running" && report.writable && isPrimaryHeard(state);
}

/** Whether the primary lives but does not answer its agent, as if `pg_hba.conf` refuses it. Clients may still write. */
function isPrimaryUnasked(state: ClusterState): boolean {
  return primaryServer(state)?.report.state === "unresponsive" && isPrimaryHeard(state);
}

/** Why a living server refuses its agent. All others may still connect. */
const REFUSALS: ReadonlySet<string> = new Set(["login-refused", "no-connection-free", "question-refused"]);

/** Whether the primary refuses its own agent, as if by `pg_hba.conf`. That shows that it answers others. */
function isPrimaryRefusing(state: ClusterState): boolean {
  const server = primaryServer(state);
  return isPrimaryUnasked(state) && !!server && refusesAgent(server);
}

export function refusesAgent({ health }: MemberServerReport): boolean {
  return health.troubles.some(({ code }) => REFUSALS.has(code));
}

/** Whether a replica's server has just missed its agent's timeout, as on a busy host. One that does so for longer hangs. */
export function isSlowToAnswer(state: ClusterState, name: MemberName): boolean {
  const { poll, stalledAt = null } = state.live.hosts[name] ?? {};
  if (poll?.server?.report.state !== "unresponsive" || refusesAgent(poll.server)) return false;
  return stalledAt !== null && state.live.at - stalledAt < recentMs(state);
}

function isPrimaryHeard(state: ClusterState): boolean {
  const { phase } = state.durable;
  if (phase.kind !== "reigning" || state.live.hosts[phase.primary] === undefined) return false;
  return state.live.at - heardAt(state, phase.primary) <= recentMs(state);
}

function replayAfter(ctx: StepContext, host: LiveHost, primary: MemberName): Replay | null {
  const { server } = host.poll;
  if (!server || server.report.state === "stopped") return null;
  const known = progressOf(ctx, host);
  const at = host.handledAt;
  const isRefusing = isPrimaryRefusing(ctx);
  // This time does not count against a replica. What counted before still does: otherwise one that receives nothing
  // would stay ONLINE for as long as the primary's agent falls silent now and then.
  if (!isRefusing && !isPrimaryServing(ctx)) return known && { ...known, at, since: at };
  const end = isRefusing ? "untold" : endOf(ctx, primary);
  if (!server.position || end === null) return known;
  // What the primary never logged has a problem of its own. A replica that gets all else replicates.
  const unlogged = server.receiver.state === "streaming" ? (server.health.unlogged ?? 0) : 0;
  const received = recordsEnd(server.position) + unlogged;
  const applied = (server.applied ?? 0) + unlogged;
  const hasAll = end === "untold" ? known?.hasAll === true : received >= end.lsn;
  const appliedAt = known === null || applied !== known.applied ? at : known.appliedAt;
  const isStreaming = server.receiver.state === "streaming" && server.receiver.upstream === primary;
  const offsetBefore = received === known?.received ? known.streamOffset : -1;
  const streamOffset = Math.max(offsetBefore, isStreaming ? (server.health.streamOffset ?? 0) : 0);
  const hasMoved = (hasAll && !isRefusing) || appliedAt === at || streamOffset > offsetBefore;
  // Nor does the time for which an operator has stopped its replication. Its data still grows old.
  const isOrderedOff = ctx.durable.members[host.poll.host]?.replicator === "offline";
  const passedMs = isOrderedOff ? 0 : at - (known?.at ?? at);
  const sinceStreamMs = host.stalledAt === null ? 0 : at - host.stalledAt;
  const isCounted = !isRefusing || sinceStreamMs > 0;
  return {
    ...marksAfter(known, end, applied),
    epoch: ctx.durable.epoch,
    at,
    since: known?.since ?? at,
    received,
    hasAll,
    streamOffset,
    applied,
    appliedAt,
    movedAt: hasMoved ? at : (known?.movedAt ?? at),
    stillMs: hasMoved ? 0 : (known?.stillMs ?? 0) + (isCounted ? passedMs : 0),
    streamlessMs: Math.min(sinceStreamMs, (known?.streamlessMs ?? 0) + passedMs),
  };
}

/** Where the primary's log ended at its last poll. `isInside`: perhaps inside a record, which cannot be applied yet. */
type End = Mark & { isInside: boolean };

function endOf({ live }: ClusterState, primary: MemberName): End | null {
  const host = live.hosts[primary];
  const position = host?.poll.server?.position;
  return host && position ? { lsn: recordsEnd(position), at: host.handledAt, isInside: isPageBorder(position) } : null;
}

/** Removes the marks that are applied, and adds the end of the primary's log if a new mark is due. */
function marksAfter(known: Replay | null, end: End | "untold", applied: number): Pick<Replay, "freshAt" | "marks"> {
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
