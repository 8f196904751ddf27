/**
 * The member's state machine: what one host does at each event from its server, the coordinator, a peer or the clock.
 *
 *   observing -> closed <-> opening -> open
 *                  ^           |         |
 *                  `-------- fencing <---'
 *
 * The server accepts writes only in `opening` and `open`, and only under a lease. Each event first checks how much time
 * has passed: a process that was frozen must not renew, forward or confirm anything under a lease that has run out.
 */
import type { TaskCode } from "../../domain/task-codes.ts";
import { largestElapsedMs, type Clocks } from "../../domain/clocks.ts";
import { type Reply, type SignedInstallation, isInRecovery } from "../../domain/messages.ts";
import { hasReached } from "../../domain/position.ts";
import { assertMemberInvariants } from "./invariants.ts";
import { holdsLease, leaseRemainingMs } from "./lease.ts";
import { handleCommand, executeCommand } from "./commands.ts";
import {
  advanceContinuing,
  beginContinuing,
  endContinuing,
  recordAnswerForContinue,
  msUntilContinueDecision,
} from "./continuing.ts";
import { clearJournal, presumeOutage, trackOutage } from "./journal.ts";
import { type AnswerEvent, recordLogOfPeer, withAnswer } from "./local-epoch.ts";
import { msUntilStart, startIfDue, startServer } from "./local-start.ts";
import { awaitReplicaIfBack, endLoweringIfObsolete, msUntilRelease, releaseCommitsIfDue } from "./lowered-sync.ts";
import { advanceResuming, msUntilResumeRound } from "./resuming.ts";
import { forgetLongPromises, returnLongPromises } from "./long-promises.ts";
import { hasLostLog, recordHighestPosition } from "./highest-position.ts";
import {
  handlePromiseRequest,
  requestPromisesIfDue,
  restartPromise,
  endsLater,
  dropExpiredPromise,
  recordKnownLocalEpoch,
  recordPromise,
  msUntilPromiseRequest,
} from "./promises.ts";
import { firewallLeftMs, giveUpFirewall, presumeFirewall, recordFirewall, updateFirewall } from "./lease-firewall.ts";
import type {
  HeldLease,
  MemberDurable,
  MemberEvent,
  MemberLive,
  MemberPhase,
  MemberState,
  MemberStep,
  ServerView,
  SessionBlockState,
  TaskKind,
} from "./state.ts";
import { startSyncTaskIfNeeded, finishSync, recordSyncSet } from "./sync.ts";
import {
  isRebuild,
  reportResult,
  beginStep,
  fence,
  buildFenceTask,
  getHostIdentity,
  recordResult,
  pollNow,
  startPhaseTask,
  setDurable,
  type StepContext,
} from "./context.ts";
import { finishRebuild, recordReplacing } from "./rebuild.ts";

type TaskOutcome = Extract<MemberEvent, { kind: "finished" }>["outcome"];
type PhaseOf<K extends MemberPhase["kind"]> = Extract<MemberPhase, { kind: K }>;

/**
 * Handles one event. It throws only if an invariant is broken, and the shell then fences the server and exits.
 * Spec: LEASE-3
 */
export function step(state: MemberState, event: MemberEvent): MemberStep {
  const ctx = beginStep(state, event.clocks);
  // This comes before the event. A process that was suspended may find a lease extension waiting in its socket, and
  // must fence instead of renewing. Spec: LEASE-3
  enforceDeadlines(ctx);
  switch (event.kind) {
    case "finished":
      finishTask(ctx, event);
      break;
    case "progressed":
      recordProgress(ctx, event);
      break;
    case "replacing":
      recordReplacing(ctx, event.taskId);
      break;
    case "observed":
      // `lookedAfter` tells the coordinator that the view is newer than a certain reply. A late view may be older than
      // that reply, so it keeps the previous value. Otherwise the coordinator could take an outdated position for
      // final. Spec: FREEZE-1
      if (!event.view.isLate) ctx.live = { ...ctx.live, lookedAfter: event.after };
      recordObservation(ctx, event.view);
      break;
    case "replied":
      recordReply(ctx, event.sent, event.reply);
      break;
    case "turned-away":
      ctx.live = { ...ctx.live, turnedAwayAt: ctx.clocks };
      break;
    case "asked-to-promise":
      handlePromiseRequest(ctx, event.request);
      break;
    case "promised":
    case "not-promised":
      recordAnswer(ctx, event);
      break;
    case "told-to-continue":
      beginContinuing(ctx, event.without);
      break;
    case "firewall-set":
      recordFirewall(ctx, event);
      break;
    case "tick":
      break;
  }
  // These act only while the coordinator does not reply.
  startIfDue(ctx);
  advanceContinuing(ctx);
  advanceResuming(ctx);
  releaseCommitsIfDue(ctx);
  requestPromisesIfDue(ctx);
  trackOutage(ctx, state);
  // A rule that the kernel has refused is requested again with the next event. Retrying at once would be a busy loop.
  if (event.kind !== "firewall-set") updateFirewall(ctx);
  return endStep(state, ctx);
}

/**
 * The first step of a process. `durable` was read from disk, with this start already counted, and `live.view` was just
 * observed. A writable server whose lease still runs is left alone, so that a restart of the agent causes no outage.
 * Any other writable server of a bootstrapped member is fenced. Spec: FOUND-1, FENCE-4
 */
export function begin(durable: MemberDurable, live: MemberLive, clocks: Clocks): MemberStep {
  const closed: MemberPhase = { kind: "closed", running: null, queued: null };
  const before: MemberState = { durable, phase: durable.founded ? closed : { kind: "observing" }, live };
  const ctx = beginStep({ ...before, live: { ...live, lastAnsweredAt: clocks } }, clocks);
  restartPromise(ctx);
  recordSystemId(ctx);
  // Before the bootstrap the server belongs to its operator, and the agent must neither start nor fence it.
  if (durable.founded) resume(ctx);
  presumeOutage(ctx, durable);
  recordHighestPosition(ctx);
  presumeFirewall(ctx, durable);
  updateFirewall(ctx);
  ctx.events.unshift({ kind: "started", phase: ctx.phase.kind });
  pollNow(ctx);
  return endStep(before, ctx);
}

/** The time until the next deadline, at which the shell must deliver a `tick`. Null if there is none. */
export function nextDeadlineMs(state: MemberState, clocks: Clocks): number | null {
  const { phase, durable, live } = state;
  const waits = [msUntilContinueDecision, msUntilStart, msUntilResumeRound, msUntilRelease, msUntilPromiseRequest];
  const deadlines = waits.map((msUntil) => msUntil(state, clocks)).filter((ms) => ms !== null);
  if (phase.kind !== "open" && phase.kind !== "opening") return deadlines.length === 0 ? null : Math.min(...deadlines);
  const { bootId } = live;
  if (phase.kind === "open" && phase.sessionBlock) deadlines.push(sessionBlockLeftMs(phase.sessionBlock, clocks));
  const hasNoExpiry = durable.policy === "maintenance" && holdsLease(durable, phase.epoch, { bootId, clocks });
  if (!hasNoExpiry) deadlines.push(durable.lease ? Math.max(0, leaseRemainingMs(durable.lease, bootId, clocks)) : 0);
  const firewallMs = firewallLeftMs(state, clocks);
  if (firewallMs !== null) deadlines.push(Math.max(0, firewallMs));
  return deadlines.length === 0 ? null : Math.min(...deadlines);
}

function sessionBlockLeftMs({ base, forMs }: SessionBlockState, clocks: Clocks): number {
  return Math.max(0, forMs - largestElapsedMs(base, clocks));
}

/**
 * Acts on every deadline that has passed. Above all it fences a server whose lease has expired, because the coordinator
 * may then promote another member. Spec: LEASE-1, LEASE-3, ALONE-1
 */
function enforceDeadlines(ctx: StepContext): void {
  dropExpiredPromise(ctx);
  const { phase } = ctx;
  if (phase.kind !== "open" && phase.kind !== "opening") return;
  const { bootId } = ctx.live;
  const isFirewallClosed = (firewallLeftMs(ctx, ctx.clocks) ?? 1) <= 0;
  const hasLease = holdsLease(ctx.durable, phase.epoch, { bootId, clocks: ctx.clocks });
  // The firewall has closed the port although the lease runs, because the kernel refused to extend it. Clients are
  // locked out, so the server is fenced, and the next promotion goes without a firewall.
  if (isFirewallClosed && hasLease) giveUpFirewall(ctx);
  if (isFirewallClosed || !hasLease) {
    return fence(ctx, { releases: phase.epoch, cause: "lease-lost", restart: true, command: null });
  }
  // The session block expires by itself. Otherwise clients would stay locked out if the coordinator disappeared during
  // a switch.
  if (phase.kind === "open" && phase.sessionBlock && sessionBlockLeftMs(phase.sessionBlock, ctx.clocks) === 0) {
    ctx.phase = { ...phase, sessionBlock: null };
    ctx.events.push({ kind: "door-opened" });
    pollNow(ctx);
  }
}

/**
 * Derives the phase of a bootstrapped member when its agent starts, from the stored state and the server's present
 * state. Spec: OPEN-5, FENCE-3, FENCE-4
 */
function resume(ctx: StepContext): void {
  const { attempted, released, policy } = ctx.durable;
  const { report } = ctx.live.view;
  const isWritable = report.state === "running" && report.writable;
  const hasLease = holdsLease(ctx.durable, attempted, { bootId: ctx.live.bootId, clocks: ctx.clocks });
  // The previous agent ended while the server may have been writable. The reign either continues under its lease, or is
  // ended by a fence. A promotion that was still under way is fenced, because this agent cannot know whether the server
  // is about to open. Spec: CALM-1
  if (attempted > released) {
    // The data directory was replaced by an older copy. It must not continue the reign, because it may lack
    // acknowledged commits.
    if (hasLease && hasLostLog(ctx)) return fenceOlderCopy(ctx, attempted);
    // An unresponsive server may only be slow or refuse the agent's login, so it keeps its reign. Spec: FENCE-2
    if (hasLease && (isWritable || report.state === "unresponsive")) {
      ctx.phase = { kind: "open", epoch: attempted, running: null, sessionBlock: null };
      if (isWritable) recordOpened(ctx, attempted);
      return;
    }
    // The reign is over, for one of three causes. A server that runs read-only was restarted, if the lease still runs
    // or the policy is MAINTENANCE (where its operator did that). Otherwise, if the lease runs, the server died while
    // no agent was watching, and the replicas have its log. If the lease has expired, the host was away. The server is
    // then restarted read-only, because it may be the best candidate left.
    const isRestarted = isInRecovery(report) && (hasLease || policy === "maintenance");
    const cause = isRestarted ? "found-in-recovery" : hasLease ? "server-died" : "lease-lost";
    // In MAINTENANCE only the operator starts servers.
    const restart = !hasLease && policy !== "maintenance";
    return fence(ctx, { releases: attempted, cause, restart, command: null });
  }
  // This member's last reign is over, so another member may be the primary.
  if (isWritable) return fenceUnexpectedWriter(ctx);
  ctx.live = { ...ctx.live, stoppedSince: ctx.clocks, isFoundStopped: true };
  startIfDue(ctx);
}

/** Handles a member's response to a request for a promise. */
function recordAnswer(ctx: StepContext, event: AnswerEvent): void {
  const { resuming } = ctx.live;
  if (resuming) ctx.live = { ...ctx.live, resuming: withAnswer(resuming, event) };
  recordAnswerForContinue(ctx, event);
  if (event.kind === "promised") {
    recordLogOfPeer(ctx, event.log);
    awaitReplicaIfBack(ctx, event);
    recordPromise(ctx, event);
  } else if (event.refusal !== "maybe-a-copy") {
    // A refusal is a reason to stop writing soon, so the member's earlier long promise is dropped. A member that has
    // rebooted answers `maybe-a-copy`, but is still bound. Spec: ALONE-8
    forgetLongPromises(ctx, (name) => name === event.by);
  }
}

/**
 * Fences a server that somebody made writable without a lease. Its log may have diverged. `wroteOutsideReign` records
 * that, so that the member is neither elected nor told to follow. Spec: CHOOSE-2, FENCE-7
 */
function fenceUnexpectedWriter(ctx: StepContext): void {
  setDurable(ctx, { wroteOutsideReign: true });
  fence(ctx, { releases: ctx.durable.attempted, cause: "unexpectedly-writable", restart: true, command: null });
}

/**
 * Clears `wroteOutsideReign` if the binary log shows that the server wrote nothing, so that it can follow again without
 * a rebuild. Spec: FENCE-7
 */
function clearOutsideWritesIfNone(ctx: StepContext): void {
  const { wroteOutsideReign, furthest } = ctx.durable;
  const { report, position, hasNoOwnWrite } = ctx.live.view;
  // A server that is not read-only yet could still write after the comparison.
  if (!wroteOutsideReign || !isInRecovery(report) || position === null) return;
  // A log that is shorter than before proves nothing, because the missing part may have held such writes.
  if (hasNoOwnWrite !== true || (furthest !== null && !hasReached(position, furthest))) return;
  setDurable(ctx, { wroteOutsideReign: false });
  pollNow(ctx);
}

/**
 * Fences a primary whose data directory is an older copy, so that a member with more log can succeed it. In MAINTENANCE
 * the operator restarts the server. Spec: ID-14
 */
function fenceOlderCopy(ctx: StepContext, epoch: number): void {
  const { furthest: had } = ctx.durable;
  const { position: has } = ctx.live.view;
  if (had && has) ctx.events.push({ kind: "log-lost", had, has });
  const restart = ctx.durable.policy !== "maintenance";
  fence(ctx, { releases: epoch, cause: "log-lost", restart, command: null });
}

function recordObservation(ctx: StepContext, view: ServerView): void {
  const before = ctx.live.view;
  const isInUse = ctx.phase.kind === "open" || before.receiver.streaming;
  const hasGrown = isInUse && before.position && view.position && before.position.lsn !== view.position.lsn;
  // The log may have grown right after the previous observation, and the host may have been paused since.
  const logGrew = ctx.live.observedAt ?? ctx.clocks;
  ctx.live = { ...ctx.live, view, observedAt: ctx.clocks, ...(hasGrown && { logGrew }) };
  recordSystemId(ctx);
  // A server that is shutting down refuses new sessions. That is reported at once, so that connectors make new clients
  // wait instead.
  const isClosing = ctx.phase.kind === "open" && isBeingStopped(view) && !isBeingStopped(before);
  const hasReportChanged = isClosing || JSON.stringify(before.report) !== JSON.stringify(view.report);
  const hasWaitChanged = (before.health.ackWaitMs === undefined) !== (view.health.ackWaitMs === undefined);
  const hasChanged = hasReportChanged || hasWaitChanged || before.receiver.streaming !== view.receiver.streaming;
  // While the agent stops the server, the other hosts wait only for the end of the fence, which is reported at once.
  // Intermediate states are not worth a poll.
  const isStoppingServer = ctx.phase.kind === "fencing" && !ctx.phase.isGentle;
  if (hasChanged && !isStoppingServer) pollNow(ctx, hasReportChanged);
  checkObservation(ctx);
  recordHighestPosition(ctx);
  startSyncTaskIfNeeded(ctx);
}

function isBeingStopped({ health }: ServerView): boolean {
  return health.troubles.some(({ code }) => code === "server-stopping");
}

/**
 * Binds this agent to the first system identifier that it sees. The coordinator refuses any other, because positions of
 * different clusters cannot be compared. Spec: ID-4
 */
function recordSystemId(ctx: StepContext): void {
  const { systemId } = ctx.live.view;
  if (ctx.durable.systemId === null && systemId !== null) setDurable(ctx, { systemId });
}

/**
 * Checks an observation against what the phase allows, and fences if they contradict each other. Spec: FOUND-1, FENCE-3
 */
function checkObservation(ctx: StepContext): void {
  const { phase, live } = ctx;
  const { report } = live.view;
  switch (phase.kind) {
    // Before the bootstrap the agent changes nothing. During a fence the server is checked when the task ends.
    case "observing":
    case "fencing":
      return;
    case "closed":
      // A closed member has no lease, so its writable server would be a second primary.
      if (report.state === "running" && report.writable) fenceUnexpectedWriter(ctx);
      else clearOutsideWritesIfNone(ctx);
      return;
    case "opening":
      // Read-only and writable are both expected during a promotion. Only the server's death ends it early.
      if (report.state === "stopped") fenceDeadServer(ctx, phase);
      return;
    case "open":
      return checkOpenServer(ctx, phase);
  }
}

/** Checks an observation of the open primary. Spec: ID-14, OPEN-5, FENCE-2 */
function checkOpenServer(ctx: StepContext, phase: PhaseOf<"open">): void {
  const { report } = ctx.live.view;
  switch (report.state) {
    case "stopped":
    case "starting":
      return fenceDeadServer(ctx, phase);
    // A server that is slow, or refuses the agent's login, may still be serving clients. Fencing it would cause a
    // needless outage, so that is left to the coordinator.
    case "unresponsive":
      return;
    case "running":
      if (report.writable) return hasLostLog(ctx) ? fenceOlderCopy(ctx, phase.epoch) : recordOpened(ctx, phase.epoch);
      // The server is read-only although the agent did not make it so, which means that it has crashed and restarted.
      // It is killed before the epoch is reported as over, because an old backend may have survived.
      return fence(ctx, { releases: phase.epoch, cause: "found-in-recovery", restart: false, command: null });
  }
}

function recordOpened(ctx: StepContext, epoch: number): void {
  if (epoch > ctx.durable.opened) setDurable(ctx, { opened: epoch });
}

/**
 * Fences a primary that has died. Its remaining processes are killed before the epoch is released, because a backend
 * can still commit after the postmaster's death. Spec: PROOF-2
 */
function fenceDeadServer(ctx: StepContext, phase: { epoch: number }): void {
  fence(ctx, { releases: phase.epoch, cause: "server-died", restart: false, command: null });
}

/** Handles the coordinator's reply to the poll that was sent at `sent`. Spec: POLL-3, ONE-2 */
function recordReply(ctx: StepContext, sent: Clocks, reply: Reply): void {
  const { number = 0, mac = "", decides = true } = reply.installation ?? {};
  const chosen = ctx.durable.installation?.number ?? 0;
  // Two kinds of reply are dropped. One that a newer reply has overtaken may carry an outdated lease or command. One
  // with a lower installation number comes from a coordinator that has been replaced, and obeying two coordinators
  // could create two primaries.
  if (reply.answersSeq <= ctx.live.answeredSeq || number < chosen) {
    ctx.events.push({ kind: "late-reply-dropped", answersSeq: reply.answersSeq });
    return;
  }
  ctx.live = {
    ...ctx.live,
    answeredSeq: reply.answersSeq,
    isUndecided: !decides,
    nonce: reply.nonce,
    nonceClocks: ctx.clocks,
    nextPollMs: reply.nextPollMs,
  };
  // The coordinator replies only to the agent that it accepts as the member, so the state at this location no longer
  // counts as a possible copy.
  const hostIdentity = getHostIdentity(ctx.live);
  if (hostIdentity !== null && hostIdentity !== ctx.durable.place) setDurable(ctx, { place: hostIdentity });
  if (number > chosen) chooseCoordinator(ctx, { number, mac });
  // A coordinator that is still taking over has no authority yet, because the previous one may still be deciding.
  // Spec: ONE-3
  if (decides) recordDecisions(ctx, sent, reply);
}

/**
 * Stores the number of a coordinator that has taken over, and polls at once to confirm it. The new coordinator decides
 * nothing until the members have confirmed it.
 */
function chooseCoordinator(ctx: StepContext, installation: SignedInstallation): void {
  setDurable(ctx, { installation });
  ctx.events.push({ kind: "coordinator-chosen", installation: installation.number });
  pollNow(ctx);
}

function recordDecisions(ctx: StepContext, sent: Clocks, reply: Reply): void {
  // A primary that still writes needs no promises once the coordinator replies. If it has stopped meanwhile, `missing`
  // is kept, so that the coordinator learns whose promise was missing.
  const missing = ctx.phase.kind === "open" ? null : ctx.live.missing;
  ctx.live = { ...ctx.live, lastAnsweredAt: sent, promisesRequestedAt: null, missing, barred: reply.barred ?? [] };
  ctx.live = { ...ctx.live, isWatched: reply.watched === true };
  endContinuing(ctx, sent, reply);
  clearJournal(ctx, sent);
  returnLongPromises(ctx, reply);
  recordKnownLocalEpoch(ctx, sent, reply);
  recordPolicy(ctx, reply);
  recordSyncSet(ctx, reply);
  endLoweringIfObsolete(ctx);
  const lease = buildHeldLease(ctx, sent, reply);
  extendLease(ctx, lease);
  recordElectorate(ctx, reply, lease !== null && ctx.durable.lease === lease);
  if (reply.leaseEnded) fenceEndedReign(ctx, reply.leaseEnded.epoch);
  for (const command of reply.commands) handleCommand(ctx, command, lease);
}

/**
 * Stores the reply's policy and members, and `mac`, the coordinator's signed summary of its state. An older version is
 * ignored, so that a coordinator that was restored from a backup cannot overwrite the newer summary that reveals the
 * restore. Spec: ID-9
 */
function recordPolicy(ctx: StepContext, reply: Reply): void {
  const { policy, policyVersion, version, mac, members } = reply;
  // An agent that has just been upgraded may know the version, and not yet the members.
  if (members && !ctx.durable.members && version === ctx.durable.version) setDurable(ctx, { members });
  if (version > ctx.durable.version)
    setDurable(ctx, { policy, policyVersion, version, mac, ...(members && { members }) });
}

/**
 * Stores the list of electable members and the duration of promises, which come with each lease. Only changes are
 * written, because they cost an fsync. Spec: ALONE-6
 */
function recordElectorate(ctx: StepContext, { lease }: Reply, isHeld: boolean): void {
  if (!lease) return;
  const { electorate, electorateVersion } = lease;
  // If the member has kept an earlier lease that expires later, promises must cover the longer of the two.
  const promiseBindsMs = isHeld ? lease.promiseBindsMs : Math.max(lease.promiseBindsMs, ctx.durable.promiseBindsMs);
  if (promiseBindsMs !== ctx.durable.promiseBindsMs) {
    setDurable(ctx, { promiseBindsMs });
    // The promises received so far were given for a lease of another length, and may end too early.
    ctx.live = { ...ctx.live, promised: { epoch: lease.epoch, by: {} } };
  }
  const { version, members } = ctx.durable.electorate;
  // A local epoch has widened the list without a new version.
  const isWidened = isHeld && electorateVersion === version && members.length > electorate.length;
  if (electorateVersion > version || isWidened) {
    setDurable(ctx, { electorate: { version: electorateVersion, members: electorate } });
    // Drop all long promises. The list also gets a new version when a member has lost its state and is listed again,
    // and that member has forgotten its long promise. Spec: ALONE-8
    forgetLongPromises(ctx, () => true);
  }
}

/**
 * The reply's lease, counted from sending the poll. Counting from the reply's arrival would let a delayed reply outlast
 * the coordinator's own count. Spec: POLL-1
 */
function buildHeldLease(ctx: StepContext, sent: Clocks, reply: Reply): HeldLease | null {
  if (!reply.lease) return null;
  const { epoch, ttlMs, hasLeaseDoor } = reply.lease;
  return { epoch, ttlMs, base: sent, bootId: ctx.live.bootId, hasLeaseDoor };
}

/** Replaces the held lease by the one from a reply. Spec: LEASE-7 */
function extendLease(ctx: StepContext, lease: HeldLease | null): void {
  const { phase } = ctx;
  // An extension must not revive a reign whose fence has begun. A lease for another epoch is used only by the `promote`
  // or `adopt` of that epoch.
  if (!lease || (phase.kind !== "open" && phase.kind !== "opening") || lease.epoch !== phase.epoch) return;
  const { bootId } = ctx.live;
  const held = ctx.durable.lease;
  // Promises may have extended the held lease beyond this one meanwhile. Replacing it would then shorten it, and could
  // fence a healthy primary.
  if (held?.epoch === lease.epoch && endsLater(held, lease, { bootId, clocks: ctx.clocks })) return;
  setDurable(ctx, { lease });
  ctx.events.push({ kind: "lease-extended", epoch: lease.epoch });
}

/**
 * Fences at once when the coordinator says that this member's reign is over, without waiting for the lease to expire.
 * Spec: POLL-5, PROOF-6
 */
function fenceEndedReign(ctx: StepContext, epoch: number): void {
  const { phase } = ctx;
  // The end of an earlier reign must not fence a server that has become the primary again since.
  if ((phase.kind !== "open" && phase.kind !== "opening") || phase.epoch !== epoch) return;
  fence(ctx, { releases: epoch, cause: "lease-lost", restart: true, command: null });
}

/** Records a task's progress. The next regular poll reports it. */
function recordProgress(ctx: StepContext, { taskId, value }: Extract<MemberEvent, { kind: "progressed" }>): void {
  const { phase } = ctx;
  if (phase.kind !== "closed" || phase.running?.id !== taskId || phase.running.command === null) return;
  recordResult(ctx, { ...phase.running.command, outcome: "accepted", code: "", value, detail: "" });
}

/**
 * Handles the end of a task: advances the phase, reports the command's result, and starts a queued command.
 * Spec: OPEN-7
 */
function finishTask(ctx: StepContext, event: Extract<MemberEvent, { kind: "finished" }>): void {
  if (finishSync(ctx, event)) return;
  const { phase } = ctx;
  // The result of a task that a fence has interrupted is ignored. Otherwise a promotion that ends late could mark a
  // server as the primary while it is being fenced.
  if (phase.kind === "observing" || phase.running?.id !== event.taskId) return;
  const { running } = phase;
  const { outcome } = event;
  const code = outcome.ok ? "" : outcome.code;
  ctx.events.push({ kind: "task-ended", task: running.kind, ok: outcome.ok, code });
  switch (phase.kind) {
    case "opening":
      if (outcome.ok) ctx.phase = { kind: "open", epoch: phase.epoch, running: null, sessionBlock: null };
      else fenceFailedPromotion(ctx, phase.epoch);
      if (outcome.ok) recordOpened(ctx, phase.epoch);
      if (outcome.ok) ctx.events.push({ kind: "opened", epoch: phase.epoch });
      break;
    case "open":
      ctx.phase = {
        ...phase,
        running: null,
        sessionBlock: isSessionBlockKept(running.kind, outcome.ok) ? phase.sessionBlock : null,
      };
      break;
    case "fencing":
      return finishFence(ctx, phase, outcome);
    case "closed":
      if (running.kind === "freeze" && outcome.ok) ctx.live = { ...ctx.live, frozenOp: ctx.durable.frozenOp };
      if (isRebuild(running.kind)) finishRebuild(ctx, outcome);
      ctx.phase = { kind: "closed", running: null, queued: null };
      break;
  }
  if (running.command) {
    // A rebuild's value is left out. It is the data directory's new id, which every poll reports as `incarnation`.
    const value = outcome.ok && !isRebuild(running.kind) ? (outcome.value ?? "") : "";
    const { detail = "", transactions } = outcome;
    const found = { value, detail, ...(transactions && { transactions }) };
    reportResult(ctx, { ...running.command, outcome: outcome.ok ? "done" : "failed", code, ...found });
  }
  if (phase.kind === "closed" && phase.queued) executeCommand(ctx, phase.queued.command, phase.queued.lease);
}

/**
 * Fences after a failed promotion, because the server may have become writable all the same. In AUTOMATIC it stays
 * stopped until the coordinator starts it, because the next candidate may first need to fetch the end of its log.
 *
 * Under the other policies it is started at once, and nothing can be fetched from it.
 * Spec: CHOOSE-10
 */
function fenceFailedPromotion(ctx: StepContext, epoch: number): void {
  const restart = ctx.durable.policy !== "automatic";
  fence(ctx, { releases: epoch, cause: "promotion-failed", restart, command: null });
}

/** Whether the session block remains after a task. It ends if the `shut` task has failed, and after `reopen`. */
function isSessionBlockKept(task: TaskKind, ok: boolean): boolean {
  return task === "shut" ? ok : task !== "reopen";
}

/**
 * Returns a problem if the server is writable after a successful fence. Somebody may have started it by hand while the
 * agent hung. Spec: PROOF-2
 */
function findFenceProblem({ live }: StepContext): { code: TaskCode; detail: string } | null {
  const { report } = live.view;
  const isWritable = report.state === "running" && report.writable;
  return isWritable ? { code: "writable", detail: "the server accepts writes again" } : null;
}

/**
 * Handles the end of a fence task. If the server certainly cannot write, the epoch is released, which lets the
 * coordinator promote a successor. Otherwise the fence is repeated. Spec: PROOF-2, PROOF-3
 */
function finishFence(ctx: StepContext, phase: PhaseOf<"fencing">, outcome: TaskOutcome): void {
  const { releases, cause, restart, running, isGentle } = phase;
  const problem = outcome.ok ? findFenceProblem(ctx) : outcome;
  if (problem !== null) {
    if (problem.code === "writable") setDurable(ctx, { wroteOutsideReign: true });
    // The fence is retried indefinitely. The coordinator promotes a successor as soon as it sees the release, so an
    // uncertain release could allow two writers.
    ctx.events.push({ kind: "fence-failed", code: problem.code, detail: problem.detail });
    // A server that was started writable is fenced even in MAINTENANCE.
    const mayWait = isGentle && problem.code !== "writable";
    const task = startPhaseTask(ctx, buildFenceTask(ctx, mayWait, 0), running.command);
    ctx.phase = { ...phase, isGentle: mayWait, running: task };
    return;
  }
  // The release is synced to disk before a poll reports it, so that this member never writes in that epoch again, even
  // after a crash.
  if (releases > ctx.durable.released) setDurable(ctx, { released: releases, releaseCause: cause });
  if (ctx.durable.lease) setDurable(ctx, { lease: null });
  ctx.events.push({ kind: "released", epoch: releases, cause });
  const result = { value: (outcome.ok && outcome.value) || "", detail: outcome.detail ?? "" };
  if (running.command) reportResult(ctx, { ...running.command, outcome: "done", code: "", ...result });
  ctx.phase = { kind: "closed", running: restart ? startServer(ctx) : null, queued: null };
  pollNow(ctx);
}

function endStep(before: MemberState, ctx: StepContext): MemberStep {
  const state: MemberState = { durable: ctx.durable, phase: ctx.phase, live: ctx.live };
  assertMemberInvariants(before, state);
  return { state, fsync: needsFsync(before.durable, state.durable), effects: ctx.effects, events: ctx.events };
}

/**
 * Whether a change needs fsync. A kernel crash may safely lose the keys in `MAY_BE_LOST`: a lease does not survive a
 * reboot anyway, an older `opened` only makes the fence stricter, and an earlier `furthest` position is still true.
 * Spec: ID-5, PROOF-3
 */
function needsFsync(before: MemberDurable, after: MemberDurable): boolean {
  if (before === after) return false;
  return (Object.keys(after) as (keyof MemberDurable)[]).some((key) => {
    if (before[key] === after[key] || MAY_BE_LOST.has(key)) return false;
    // If a crash loses the deletion of an expired promise, the next agent merely honours it once more. Skipping the
    // fsync means that a full disk cannot hold up a fence.
    if (key === "promise" && after.promise === null) return false;
    return JSON.stringify(before[key]) !== JSON.stringify(after[key]);
  });
}

const MAY_BE_LOST: ReadonlySet<keyof MemberDurable> = new Set(["lease", "opened", "version", "mac", "furthest"]);
