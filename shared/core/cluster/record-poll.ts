/** Stores what an accepted poll reports about its host. The decisions that follow from it are made later in the step. */
import type { Poll } from "../../domain/messages.ts";
import type { Voucher } from "../../domain/voucher.ts";
import { isReadmitted, isRebuilding } from "./identity/admission.ts";
import { isNoMemberReporting, lastMemberPollAt } from "./members/datasources.ts";
import { isSameStart, newestReturnedNonce } from "./identity/duplicate-agents.ts";
import { isDeciding } from "./coordinators/installation.ts";
import { recordFurthestPosition } from "./identity/lost-log.ts";
import { markAsNewcomer, recordKnownNewcomers, removeFromElectorate } from "./lease/electorate.ts";
import { restartExpiryWait, hasNoExpiry, estimateSentAt, updateWitness } from "./lease/lease.ts";
import { findConfirmedRoute } from "./failover/old-routes.ts";
import { findTrustedRelease } from "./lease/relocated-agents.ts";
import { recordRepairs, trackUnresponsiveTime } from "./durability/observed.ts";
import { retryWithSpace } from "./members/disk-space.ts";
import { emitRefusedLogin } from "./problems/server.ts";
import { checkVoucher } from "./failover/restored-coordinator.ts";
import { findEarlierPromiseEnd } from "./lease/promises.ts";
import { unbarHost } from "./identity/barred-hosts.ts";
import { isFreshCopy, recordLegacy } from "./identity/replaced-hosts.ts";
import { isVoucherAhead } from "./state/voucher.ts";
import { findLastLogGrowth } from "./failover/inquiry.ts";
import { recordJournal, recordLocalDecisions } from "./failover/local-reigns.ts";
import { emit, identity, setIdentity, type StepContext } from "./state/context.ts";
import { recordJobReports } from "./jobs/jobs.ts";
import { recordProfile } from "./members/profiles.ts";
import { recordLateLoss } from "./operations/lost-writes.ts";
import { recordIncompleteLog } from "./failover/incomplete-log.ts";
import { trackDowntime } from "./failover/more-log.ts";
import { isWatched } from "./members/watched.ts";
import { type HostReport, recordSystem } from "./identity/system.ts";

/** Stores the poll as its host's newest report, and updates what is derived from that host's reports. */
export function recordPoll(ctx: StepContext, report: HostReport, voucher: Voucher | null): void {
  recordSystem(ctx, report, voucher);
  const { poll, otherCluster } = report;
  const name = poll.host;
  const known = ctx.live.hosts[name];
  if (poll.server) recordCoordinatorOutage(ctx);
  const witness = updateWitness(known, poll, ctx.lease?.serial ?? 0);
  const sameStart = known !== undefined && isSameStart(known.poll, poll);
  const host = {
    poll,
    otherCluster,
    handledAt: ctx.live.at,
    sentAt: estimateSentAt(known, poll, ctx.live.at),
    issued: sameStart ? known.issued : [],
    witness,
    returned: newestReturnedNonce(ctx.live, sameStart ? known : undefined, poll),
    sent: known?.sent ?? null,
    stalledAt: known?.stalledAt ?? null,
    replay: known?.replay ?? null,
    received: findLastLogGrowth(sameStart ? known : undefined, poll, ctx.live.at),
    unanswered: trackUnresponsiveTime(known, poll, ctx.live.at),
    downtime: trackDowntime(known, poll),
    writersRoute: sameStart ? known.writersRoute : null,
    admissions: known?.admissions ?? {},
    confirmedRoute: findConfirmedRoute(known, poll),
    reply: null,
    promisedUntil: findEarlierPromiseEnd(ctx, poll),
    furthest: null,
  };
  ctx.live = { ...ctx.live, hosts: { ...ctx.live.hosts, [name]: host } };
  // Record what the member did without a coordinator: epochs that it started, and members excused from promising. Skip
  // that if the poll's voucher (a signed summary of a coordinator's state) shows that this coordinator's storage is
  // outdated. The restoration then reconstructs these epochs.
  if (
    (poll.localReigns || poll.witnessed || poll.waived) &&
    isDeciding(ctx) &&
    !(voucher && isVoucherAhead(ctx.durable, voucher))
  )
    recordLocalDecisions(ctx, poll);
  updateIdentity(ctx, poll);
  recordKnownNewcomers(ctx, poll);
  if (isDeciding(ctx)) recordJournal(ctx, poll);
  unbarHost(ctx, name);
  recordLegacy(ctx, poll);
  if (identity(ctx, name).streamTag !== poll.streamTag) setIdentity(ctx, name, { streamTag: poll.streamTag });
  if (identity(ctx, name).protocol !== poll.protocol) setIdentity(ctx, name, { protocol: poll.protocol });
  // The reply to this poll carries the current poll interval, so the agent stops using an older, slower one.
  if (identity(ctx, name).slowPollMs > 0) setIdentity(ctx, name, { slowPollMs: 0 });
  recordFurthestPosition(ctx, poll, known?.poll.incarnation === poll.incarnation ? known.furthest : null);
  checkVoucher(ctx, poll, voucher);
  emitRefusedLogin(ctx, poll, known?.poll);
  retryWithSpace(ctx, poll, known?.poll);
  recordRepairs(ctx, poll);
  recordLateLoss(ctx);
  recordIncompleteLog(ctx, poll);
  recordProfile(ctx, poll);
  if (isDeciding(ctx)) recordJobReports(ctx, poll);
}

/**
 * If no member has polled for a while, the coordinator itself was probably unreachable. This records when that ended.
 */
function recordCoordinatorOutage(ctx: StepContext): void {
  const [{ at }, lastPolledAt] = [ctx.live, lastMemberPollAt(ctx)];
  if (isNoMemberReporting(ctx)) ctx.live = { ...ctx.live, unheardUntil: at };
  if (lastPolledAt === -Infinity || at - lastPolledAt <= ctx.durable.settings.ttlMs) return;
  ctx.live = { ...ctx.live, awayUntil: at };
}

/**
 * Updates what is stored about the host's agent: its start count, where it runs, which data directory it has, and its
 * released epoch. Spec: PROOF-3
 */
function updateIdentity(ctx: StepContext, poll: Poll): void {
  const before = identity(ctx, poll.host);
  if (isReadmittedWithOtherState(ctx, poll)) readmit(ctx, poll);
  if (poll.startCount > before.startCount) {
    emit(ctx, { kind: "agent-started", host: poll.host, startCount: poll.startCount });
    const { startCount, place } = poll;
    setIdentity(ctx, poll.host, { startCount, place, startedWallMs: ctx.live.wallMs });
  }
  const systemId = poll.server?.systemId ?? null;
  // While the dataservice is only watched, its manager may initialize the servers again, so no system identifier is
  // stored.
  if (before.systemId === null && systemId !== null && !isWatched(ctx)) setIdentity(ctx, poll.host, { systemId });
  if (poll.incarnation !== identity(ctx, poll.host).incarnation) {
    // The member has a new data directory. A rebuilt one holds no writes that the member made as a primary. If this is
    // the first directory that the member reports, that is known only if setup has just cloned it.
    const isRebuilt = identity(ctx, poll.host).incarnation !== null || isFreshCopy(poll);
    setIdentity(ctx, poll.host, {
      incarnation: poll.incarnation,
      rebuildOp: 0,
      isStray: false,
      ...(isRebuilt && { isUnproven: false, assumedEpoch: 0 }),
      ...(before.incarnation === null && poll.server && markAsNewcomer(ctx)),
      lost: null,
    });
  }
  recordMemberTimeline(ctx, poll);
  if (poll.policyVersion > before.policyVersion) confirmPolicy(ctx, poll);
  const released = findTrustedRelease(ctx, poll);
  if (released > before.released) setIdentity(ctx, poll.host, { released });
}

/**
 * Whether this poll is from an agent that has lost or replaced its state, and that an operator has allowed back in. An
 * agent that has only rebuilt its server in the same recovery does not count: its data is new, but it has forgotten
 * nothing. Spec: ID-15, RECOVER-3
 */
function isReadmittedWithOtherState(ctx: StepContext, poll: Poll): boolean {
  const { startCount, incarnation } = identity(ctx, poll.host);
  if (startCount > 0) return isReadmitted(ctx, poll) && !isRebuilding(ctx, poll);
  return incarnation !== null && incarnation !== poll.incarnation && !isRebuilding(ctx, poll);
}

/**
 * Records the timeline of a member's log, and detects a log that only looks like part of the known history. If the
 * agent has lost its state, the log may be from a forgotten reign whose timeline number was reused. That is assumed if
 * the timeline belongs to another member's reign, and this member was never seen on it. Positions cannot tell the two
 * timelines apart, so the member is marked with `isStray`, and must be cloned again. `pg_rewind` would see no
 * difference either, and refuse. A replica that somebody moved to a new timeline while its agent was refused is marked
 * too. Spec: ID-15
 */
function recordMemberTimeline(ctx: StepContext, { host, server }: Poll): void {
  const timeline = server?.position?.timeline ?? 0;
  const { timeline: known, isUnproven, isStray } = identity(ctx, host);
  if (timeline === 0 || (timeline <= known && !isUnproven)) return;
  const belongsToOtherMember = ctx.durable.reigns.some((reign) => reign.timeline === timeline && reign.member !== host);
  const isLookalike = isUnproven && timeline > known && belongsToOtherMember;
  setIdentity(ctx, host, { timeline: Math.max(timeline, known), isUnproven: false, isStray: isStray || isLookalike });
  if (isLookalike) emit(ctx, { kind: "member-strayed", member: host, epoch: ctx.durable.epoch });
}

/**
 * Accepts an agent that has lost its state, at an operator's request. The worst is assumed of what it has forgotten:
 * its log may have writes of every epoch that it was ever given. It may also have given a promise, so it leaves the
 * electorate. Otherwise it could be opened beside a primary that still writes on that promise. Spec: ID-3
 */
function readmit(ctx: StepContext, { host, startCount, incarnation, place }: Poll): void {
  const own = ctx.durable.reigns.filter((reign) => reign.member === host).map((reign) => reign.epoch);
  const assumedEpoch = Math.max(0, identity(ctx, host).assumedEpoch, ...own);
  setIdentity(ctx, host, {
    startCount,
    incarnation,
    place,
    readmitOp: 0,
    rebuildOp: 0,
    assumedEpoch,
    isUnproven: true,
    journalId: undefined,
    ...(host in ctx.durable.members && markAsNewcomer(ctx)),
  });
  if (host in ctx.durable.members) removeFromElectorate(ctx, host);
  emit(ctx, { kind: "agent-readmitted", host, startCount, assumedEpoch });
}

/**
 * Records that the agent knows the current policy. After MAINTENANCE, the primary's lease can expire again only once
 * its agent knows the new policy. So the wait for that expiry starts now.
 */
function confirmPolicy(ctx: StepContext, { host, policyVersion, hasLeaseDoor }: Poll): void {
  const hadNoExpiry = hasNoExpiry(ctx);
  setIdentity(ctx, host, { policyVersion });
  if (!ctx.lease || !hadNoExpiry || hasNoExpiry(ctx)) return;
  // The lease firewall stayed open during MAINTENANCE. The coordinator relies on it again only if this poll says that
  // it closes when the lease ends.
  restartExpiryWait(ctx, { ...ctx.lease, hasLeaseDoor: ctx.lease.hasLeaseDoor && hasLeaseDoor });
}
