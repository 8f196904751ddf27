/**
 * A member whose server is down or starting cannot be elected, but its disk may hold commits that no candidate has.
 * Normally the winner fetches them (salvage.ts). That is impossible while the server starts, and can fail. The election
 * then waits for that server, which has the most log and wins. Spec: CHOOSE-13
 */
import type { MemberServerReport, Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { Position } from "../../../domain/position.ts";
import { listUnopenedEpochs } from "../../../domain/reign.ts";
import { comparablePosition, isReporting } from "../members/datasources.ts";
import { isOutOfSpace } from "../members/disk-space.ts";
import { measureMissingRecords } from "../durability/primary-log.ts";
import { isProtected, missingQuorums } from "../durability/sync-sets.ts";
import type { Ineligible } from "../state/events.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import { findCommandResult } from "../operations/switchover.ts";
import type { ClusterState, Downtime, LiveHost, PhaseOf } from "../state/state.ts";
import { buildCandidates, chooseMostAdvanced, eligibleMembers, whyIneligible } from "./candidates.ts";
import { whyLossNeedsOperator } from "./loss.ts";

type EndedReign = Pick<PhaseOf<"vacant">, "epoch" | "deposed" | "cause">;

/** These reasons only mean that a member's server is not up yet. It may become eligible soon. */
export const NOT_UP: ReadonlySet<Ineligible> = new Set(["server-down", "no-position", "log-unread", "sync-unsettled"]);

/**
 * How often a server is started before the election continues without it. An unreadable log gets only one attempt,
 * because its disk has probably failed, and that failover must stay quick.
 */
const MAX_STARTS = { hasMore: 3, unreadable: 1 };
/** A member that has failed to open this often would otherwise win for ever, with the log of its own promotions. */
const MAX_FAILED_OPENINGS = 2;
/** A start that reads and writes less than this between two polls is only waiting. */
const MIN_START_PROGRESS_BYTES = 1_048_576;

/** Returns the members that are coming back, and may have commits that the best candidate lacks. */
export function listMembersWithMoreLog(state: ClusterState, ended: EndedReign): MemberName[] {
  const { policy, settings, electorate } = state.durable;
  // Only AUTOMATIC starts servers, and an operator who has turned the fetch off prefers a quick failover.
  if (policy !== "automatic" || settings.salvageMs === 0) return [];
  const eligible = eligibleMembers(state, { epoch: ended.epoch });
  // With a read quorum, the missing log holds no commit that a client was told of.
  if (isProtected(state) && missingQuorums(state, eligible).length === 0) return [];
  const candidates = buildCandidates(state, eligible, null);
  const choice = chooseMostAdvanced(candidates);
  if (choice.kind !== "chosen") return [];
  // Such a loss stops the failover anyway, and without a timeout. Spec: CHOOSE-6, SYNC-15
  if (whyLossNeedsOperator(state, choice.winner, { candidates, deposed: ended.deposed }) !== null) return [];
  return electorate.members.filter((name) => {
    const { poll, downtime } = state.live.hosts[name] ?? {};
    if (!poll?.server || !isComingBack(state, ended, name, poll.server)) return false;
    const { server, isRead } = downtime ?? { server: poll.server, isRead: true };
    if (hasMoreLog(state, server, choice.winner.position)) return mayStillStart(state, name, MAX_STARTS.hasMore);
    // A replica cannot have more than its primary, so only the old primary is waited for on suspicion.
    return name === ended.deposed && !isRead && mayStillStart(state, name, MAX_STARTS.unreadable);
  });
}

/**
 * Whether nothing but the start of its server keeps this member from being elected. A server that its host has stopped
 * counts too, because an update of its package starts it again within seconds.
 */
function isComingBack(state: ClusterState, ended: EndedReign, name: MemberName, server: MemberServerReport): boolean {
  const why = whyIneligible(state, { epoch: ended.epoch }, name);
  if (why === null || !NOT_UP.has(why) || !isReporting(state, name)) return false;
  if (server.isDamaged || hasLostLog(state, name)) return false;
  // A server that has just started may be slow to answer. One that was never seen down simply hangs.
  const wasDown = state.live.hosts[name]?.downtime || (name === ended.deposed && server.phase === "closed");
  if (server.report.state === "unresponsive" && !wasDown) return false;
  // On a disk that is full or hangs, the server would only fail again.
  if (isOutOfSpace(state, name) || (name === ended.deposed && ended.cause === "commit-stalled")) return false;
  const { reigns } = state.durable;
  const unopened = listUnopenedEpochs(reigns, ended.epoch);
  return reigns.filter(({ epoch, member }) => member === name && unopened.includes(epoch)).length < MAX_FAILED_OPENINGS;
}

function hasMoreLog(state: ClusterState, server: MemberServerReport, best: Position): boolean {
  if (!server.position) return false;
  const position = comparablePosition(state, server.position, server);
  return measureMissingRecords(best, { ...server.health, position }) > 0;
}

/** Whether the server's last start has not failed, or was not its last chance. */
function mayStillStart(state: ClusterState, name: MemberName, maxStarts: number): boolean {
  const command = state.durable.commands[name];
  const hasFailed = command?.kind === "start" && findCommandResult(state, name, command)?.outcome === "failed";
  // The command also fails if the start takes long, but the server then continues with it.
  const isStopped = state.live.hosts[name]?.poll.server?.report.state === "stopped";
  return !hasFailed || !isStopped || (state.live.restarts[name]?.attempts ?? 0) < maxStarts;
}

/** Whether the poll being handled shows that this member's server has advanced in its crash recovery. */
export function isStartAdvancing({ durable, live }: ClusterState, name: MemberName): boolean {
  const host = live.hosts[name];
  const forMs = host?.poll.server?.health.start?.forMs ?? Infinity;
  return host?.handledAt === live.at && host.downtime?.isAdvancing === true && forMs < durable.settings.recoverMs;
}

/**
 * Updates what is known about a server that is not up. An agent reads the end of the log only while the server is
 * stopped, so that report is kept until the server has read its log itself.
 */
export function trackDowntime(known: LiveHost | undefined, { server, attempted, incarnation }: Poll): Downtime | null {
  const before = known?.poll.attempted === attempted && known.poll.incarnation === incarnation ? known.downtime : null;
  if (!server || (server.report.state === "running" && server.isWhole)) return null;
  if (!before && server.report.state !== "stopped" && server.report.state !== "starting" && !server.health.start)
    return null;
  const isRead = server.report.state === "stopped" && (server.isWhole || server.shutdownLsn !== null);
  const startedBytes = (server.health.start?.bytes ?? 0) - (known?.poll.server?.health.start?.bytes ?? 0);
  const report = before?.isRead && !isRead ? before : { server, isRead };
  return { ...report, isAdvancing: startedBytes >= MIN_START_PROGRESS_BYTES };
}
