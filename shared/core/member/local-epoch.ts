/**
 * Local epochs. A primary that has stopped writing can never write in its epoch again. Without the coordinator it starts
 * the next one by itself, under the other members' promises, and reports that later. An operator can order that
 * (continuing.ts), and if all members agree it needs none (resuming.ts). Spec: ALONE-9, ALONE-11, ALONE-12
 */
import type { Clocks } from "../../domain/clocks.ts";
import type { ContinueRefusal } from "../../domain/continuing.ts";
import { isInRecovery, type LocalReign, type PeerLog } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import {
  furtherPosition,
  hasReached,
  isAtPageBoundary,
  type Position,
  positionNumber,
  withoutEmptyTimelines,
  withoutLocalWrites,
} from "../../domain/position.ts";
import { DEFAULT_SETTINGS, expiryWaitMs } from "../../domain/settings.ts";
import { parseStoredVoucher } from "../../domain/voucher.ts";
import { beginOpening } from "./commands.ts";
import { hasNoUsableData, isExcluded, mayBeCopy, setDurable, wasLastPrimary, type StepContext } from "./context.ts";
import { isReliable, mayOpenWith } from "./lease-firewall.ts";
import { leaseRemainingMs } from "./lease.ts";
import { requestPromises } from "./promises.ts";
import type { MemberEvent, MemberState, PromiseRound } from "./state.ts";
import { usesNewestSyncSet } from "./sync.ts";
import { MAX_LOCAL_REIGNS } from "../../domain/wire/limits.ts";

/** How long the agent collects responses. A member that knows of a successor needs time to say so. */
export const ROUND_MS = 2_500;
/**
 * A local epoch skips timeline numbers. The coordinator may have assigned the next ones to members that this one cannot
 * reach. Spec: OPEN-9
 */
const TIMELINE_STEP = 5;

export type AnswerEvent = Extract<MemberEvent, { kind: "promised" | "not-promised" }>;

/** Returns why this member cannot start a local epoch now, or null if it can. */
export function findLocalEpochBlocker(state: MemberState): ContinueRefusal | null {
  const { durable, live, phase } = state;
  // Only the last primary may make itself writable again, and a copy of its host would write beside the original.
  if (!wasLastPrimary(durable) || isExcluded(durable, durable.host) || mayBeCopy(state)) return "not-the-primary";
  // The fence, and the read-only start after it, must finish before a promotion can begin.
  if (phase.kind !== "closed" || phase.running !== null) return "server-not-ready";
  // If the coordinator commanded the fence, it meant to replace the primary, so a successor may be writing. A diverged
  // or damaged data directory must not become the primary's either.
  if (durable.releaseCause === "commanded" || durable.wroteOutsideReign || hasNoUsableData(state))
    return "not-the-primary";
  // Every poll lists the local epochs, and a poll with more of them would be refused.
  if ((durable.localReigns?.length ?? 0) >= MAX_LOCAL_REIGNS) return "too-many-epochs";
  // A server that does not use its sync set yet would acknowledge commits without waiting for a replica. Spec: SYNC-3
  const isSyncSetInUse = durable.syncSet.version === 0 || usesNewestSyncSet(state);
  const { report, position, isWhole } = live.view;
  if (!isInRecovery(report) || !position || !isWhole || !isSyncSetInUse) return "server-not-ready";
  // A log that is shorter than before means that the data directory is an older copy, which lacks acknowledged commits.
  // Spec: ID-14
  return isOlderCopy(state) ? "not-the-primary" : null;
}

export function isOlderCopy({ durable: { furthest }, live: { view } }: MemberState): boolean {
  return furthest !== null && view.position !== null && view.isWhole && !hasReached(view.position, furthest);
}

/** All other members, whether or not they could be elected. */
export function listOtherMembers({ durable }: Pick<MemberState, "durable">): MemberName[] {
  const { members = [], electorate, host } = durable;
  return [...new Set([...members, ...electorate.members])].filter((name) => name !== host);
}

/** Asks all other members for their promise for the next epoch, and for the end of their log. */
export function beginRound(ctx: StepContext, purpose: PromiseRound["purpose"]): PromiseRound {
  const epoch = ctx.durable.attempted + 1;
  const { position } = ctx.live.view;
  // All logs were compared in the trial, and the epoch starts only if that holds again.
  const planned = purpose === "resume" && position && { localReigns: withNextReign(ctx, position, true) };
  requestPromises(ctx, { epoch, bindsMs: computeLocalBindsMs(ctx), purpose, ...planned }, listOtherMembers(ctx));
  return { epoch, since: ctx.clocks, purpose, answers: {} };
}

/**
 * Adds a response to its round. A promise does not count if it was requested before the round began: the new lease
 * counts from `since`, and that promise could end before it.
 */
export function withAnswer<Round extends PromiseRound>(round: Round, event: AnswerEvent): Round {
  const isOwn =
    event.kind === "not-promised" || (event.sent.monoMs >= round.since.monoMs && event.purpose === round.purpose);
  if (event.epoch !== round.epoch || !isOwn) return round;
  const answer = event.kind === "promised" ? { log: event.log } : { refusal: event.refusal };
  return { ...round, answers: { ...round.answers, [event.by]: answer } };
}

/** How another member's log compares with this server's. Spec: ALONE-12 */
export function compareLog(
  { live }: Pick<MemberState, "live">,
  log: PeerLog | undefined,
): "covered" | "ahead" | "unknown" {
  const own = live.view.position;
  if (!log || !own) return "unknown";
  // A replica may have received the beginning of a record that the primary never finished. It cannot apply that.
  const endsInRecord = (end: Position): boolean =>
    isAtPageBoundary(end) && end.timeline === own.timeline && log.applied === positionNumber(own);
  if (log.ends.some((end) => !hasReached(own, withoutEmptyTimelines(end)) && !endsInRecord(end))) return "ahead";
  return log.isWhole ? "covered" : "unknown";
}

/**
 * A member that has more of this primary's own log proves that this log is an older copy. That is stored, so that a
 * coordinator that hears this member first does not open it either. Spec: ALONE-12, ID-14
 */
export function recordLogOfPeer(ctx: StepContext, log: PeerLog | undefined): void {
  const { position: has } = ctx.live.view;
  if (!has || !log || findLocalEpochBlocker(ctx) !== null || compareLog(ctx, log) !== "ahead") return;
  // If its promotion has failed, this is still the log of the primary before it, which may well have more.
  if (has.timeline < (parseStoredVoucher(ctx.durable.mac)?.timeline ?? 0)) return;
  const ends = log.ends.filter(({ timeline }) => timeline === has.timeline).map(withoutLocalWrites);
  const had = ends.reduce(furtherPosition, ctx.durable.furthest);
  if (!had || hasReached(has, had)) return;
  setDurable(ctx, { furthest: had });
  ctx.events.push({ kind: "log-lost", had, has });
}

/** The members of which it is not certain that this server has all their log. */
export function listUncompared(state: MemberState, { answers }: PromiseRound): MemberName[] {
  return listOtherMembers(state).filter((name) => compareLog(state, answers[name]?.log) !== "covered");
}

/**
 * Starts the round's epoch, with a lease that rests on its promises. Returns whether the promotion has begun.
 */
export function openLocalEpoch(ctx: StepContext, round: PromiseRound): boolean {
  const { epoch, since } = round;
  const { bootId, leaseFirewall, view } = ctx.live;
  const { ttlMs, promoteMs } = DEFAULT_SETTINGS;
  // The lease counts from sending the requests, so that it expires before any of the promises does.
  const lease = { epoch, ttlMs, base: since, bootId, hasLeaseDoor: isReliable(leaseFirewall) };
  if (!view.position || leaseRemainingMs(lease, bootId, ctx.clocks) <= 0 || !mayOpenWith(ctx, lease)) return false;
  const isCompared = listUncompared(ctx, round).length === 0;
  const localReigns = withNextReign(ctx, view.position, isCompared);
  const timeline = localReigns.at(-1)?.timeline ?? 0;
  // A coordinator that has seen the release may have added any member to the electorate. Spec: ALONE-11
  const electorate = { ...ctx.durable.electorate, members: [ctx.durable.host, ...listOtherMembers(ctx)] };
  setDurable(ctx, { epochSeen: epoch, localReigns, electorate, promiseBindsMs: computeLocalBindsMs(ctx) });
  ctx.live = { ...ctx.live, reopenedAt: ctx.clocks };
  const opening = { kind: "promote", timeline, deadlineMs: promoteMs } as const;
  beginOpening(ctx, isCompared ? opening : { ...opening, mayLackLog: true }, lease, null);
  return true;
}

function withNextReign({ durable, live }: StepContext, position: Position, isCompared: boolean): LocalReign[] {
  const { localReigns = [], attempted } = durable;
  const knownTimelines = [position.timeline, live.view.health.archivedTimeline ?? 0, localReigns.at(-1)?.timeline ?? 0];
  const timeline = Math.max(...knownTimelines) + TIMELINE_STEP;
  const reign = { epoch: attempted + 1, timeline, fork: withoutLocalWrites(position) };
  return [...localReigns, { ...reign, ...(isCompared && { isCompared }) }];
}

/** Promises for a local epoch must last as long as a coordinator would wait for that epoch's lease to expire. */
function computeLocalBindsMs({ live: { fenceMs } }: StepContext): number {
  return expiryWaitMs({ ttlMs: DEFAULT_SETTINGS.ttlMs, fenceMs }, DEFAULT_SETTINGS);
}

/** Whether the poll that was sent at `sent` has listed all local epochs. */
export function hasReportedLocalEpochs({ live: { reopenedAt } }: StepContext, sent: Clocks): boolean {
  return reopenedAt === null || sent.monoMs > reopenedAt.monoMs;
}
