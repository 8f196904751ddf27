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
import { largestElapsedMs, type Clocks } from "../../domain/clocks.ts";
import { type Reply, type SignedInstallation, isStandby } from "../../domain/messages.ts";
import { assertMemberInvariants } from "./invariants.ts";
import { covers, remainingMs } from "./lease.ts";
import { obey, perform } from "./commands.ts";
import { hasLostLog, recordHighestPosition } from "./highest-position.ts";
import {
  answerPromise,
  askForPromises,
  countPromiseAnew,
  endsLater,
  forgetPromise,
  recordPromise,
  untilAskingMs,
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
  SessionBlock,
  TaskKind,
} from "./state.ts";
import { bringToSync, finishSync, recordSyncSet } from "./sync.ts";
import {
  isRebuild,
  answer,
  beginStep,
  fence,
  fenceTask,
  isUseless,
  noteResult,
  pollNow,
  run,
  setDurable,
  startOf,
  type StepContext,
} from "./context.ts";
import { finishRebuild, recordReplacing } from "./rebuild.ts";

const START_DEADLINE_MS = 60_000;

type TaskOutcome = Extract<MemberEvent, { kind: "finished" }>["outcome"];
type PhaseOf<K extends MemberPhase["kind"]> = Extract<MemberPhase, { kind: K }>;

/** Handles one event. Throws only if an invariant is broken: the shell then fences and ends. Spec: LEASE-3 */
export function step(state: MemberState, event: MemberEvent): MemberStep {
  const work = beginStep(state, event.clocks);
  lookAtTheTime(work);
  switch (event.kind) {
    case "finished":
      finish(work, event);
      break;
    case "progressed":
      noteProgress(work, event);
      break;
    case "replacing":
      recordReplacing(work, event.taskId);
      break;
    case "observed":
      work.live = { ...work.live, lookedAfter: event.after };
      observe(work, event.view);
      break;
    case "replied":
      recordReply(work, event.sent, event.reply);
      break;
    case "asked-to-promise":
      answerPromise(work, event.request);
      break;
    case "promised":
      recordPromise(work, event);
      break;
    case "firewall-set":
      recordFirewall(work, event);
      break;
    case "tick":
      break;
  }
  askForPromises(work);
  // A rule that the kernel has refused is requested again with the next event, not at once.
  if (event.kind !== "firewall-set") updateFirewall(work);
  return end(state, work);
}

/**
 * The first step of a process. `durable` was read from disk, with this start already counted, and `live.view` was just
 * observed. A writable server whose lease still runs is left alone; every other writable server is fenced.
 * Spec: FOUND-1, FENCE-4
 */
export function begin(durable: MemberDurable, live: MemberLive, clocks: Clocks): MemberStep {
  const closed: MemberPhase = { kind: "closed", running: null, queued: null };
  const before: MemberState = { durable, phase: durable.founded ? closed : { kind: "observing" }, live };
  const work = beginStep({ ...before, live: { ...live, answered: clocks } }, clocks);
  countPromiseAnew(work);
  noteSystem(work);
  if (durable.founded) resume(work);
  recordHighestPosition(work);
  presumeFirewall(work, durable);
  updateFirewall(work);
  work.reasons.unshift({ kind: "started", phase: work.phase.kind });
  pollNow(work);
  return end(before, work);
}

/** How long until time alone changes something; null if it never does. */
export function nextDeadlineMs(state: MemberState, clocks: Clocks): number | null {
  const { phase, durable, live } = state;
  if (phase.kind !== "open" && phase.kind !== "opening") return null;
  const { bootId } = live;
  const moments: number[] = [];
  if (phase.kind === "open" && phase.sessionBlock) moments.push(shutLeftMs(phase.sessionBlock, clocks));
  const hasNoExpiry = durable.policy === "maintenance" && covers(durable, phase.epoch, { bootId, clocks });
  if (!hasNoExpiry) moments.push(durable.lease ? Math.max(0, remainingMs(durable.lease, bootId, clocks)) : 0);
  const untilAsking = untilAskingMs(state, clocks);
  if (untilAsking !== null) moments.push(untilAsking);
  const firewallMs = firewallLeftMs(state, clocks);
  if (firewallMs !== null) moments.push(Math.max(0, firewallMs));
  return moments.length === 0 ? null : Math.min(...moments);
}

function shutLeftMs({ base, forMs }: SessionBlock, clocks: Clocks): number {
  return Math.max(0, forMs - largestElapsedMs(base, clocks));
}

/** Spec: LEASE-1, LEASE-3, ALONE-1 */
function lookAtTheTime(work: StepContext): void {
  forgetPromise(work);
  const { phase } = work;
  if (phase.kind !== "open" && phase.kind !== "opening") return;
  const { bootId } = work.live;
  const isFirewallClosed = (firewallLeftMs(work, work.clocks) ?? 1) <= 0;
  const isCovered = covers(work.durable, phase.epoch, { bootId, clocks: work.clocks });
  // The kernel has refused to extend it with the lease.
  if (isFirewallClosed && isCovered) giveUpFirewall(work);
  if (isFirewallClosed || !isCovered) {
    return fence(work, { releases: phase.epoch, cause: "lease-lost", restart: true, command: null });
  }
  // The coordinator that had the sessions blocked may be gone. The block ends by itself, and clients are let in.
  if (phase.kind === "open" && phase.sessionBlock && shutLeftMs(phase.sessionBlock, work.clocks) === 0) {
    work.phase = { ...phase, sessionBlock: null };
    work.reasons.push({ kind: "door-opened" });
    pollNow(work);
  }
}

/** Spec: OPEN-5, FENCE-3, FENCE-4 */
function resume(work: StepContext): void {
  const { attempted, released, policy } = work.durable;
  const { report } = work.live.view;
  const isWritable = report.state === "running" && report.writable;
  const isCovered = covers(work.durable, attempted, { bootId: work.live.bootId, clocks: work.clocks });
  if (attempted > released) {
    // An older copy is not opened in place of the server that was open: what it lacks may have been acknowledged.
    if (isCovered && hasLostLog(work)) return giveUpOlder(work, attempted);
    // A server that does not answer its agent is not dead.
    if (isCovered && (isWritable || report.state === "unresponsive")) {
      work.phase = { kind: "open", epoch: attempted, running: null, sessionBlock: null };
      if (isWritable) noteOpened(work, attempted);
      return;
    }
    // If the lease runs and the server is stopped, it died while no agent watched, and the replicas have its log. If
    // the lease is over, the host was away: its server comes back read-only, and may be the best that is left. In
    // MAINTENANCE a server that runs read-only was started by its operator.
    const isRestarted = isStandby(report) && (isCovered || policy === "maintenance");
    const cause = isRestarted ? "found-in-recovery" : isCovered ? "server-died" : "lease-lost";
    // In MAINTENANCE the operator starts servers.
    const restart = !isCovered && policy !== "maintenance";
    return fence(work, { releases: attempted, cause, restart, command: null });
  }
  if (isWritable) return fenceUnasked(work);
  const mayStart = policy === "automatic" && !isUseless(work);
  if (report.state === "stopped" && mayStart) work.phase = { kind: "closed", running: startServer(work), queued: null };
}

/** Fences a server that was opened without a lease. What it wrote then is of no reign. Spec: CHOOSE-2, FENCE-7 */
function fenceUnasked(work: StepContext): void {
  setDurable(work, { wroteOutsideReign: true });
  fence(work, { releases: work.durable.attempted, cause: "unexpectedly-writable", restart: true, command: null });
}

/** Fences a server whose data directory is an older copy. In MAINTENANCE its operator starts it again. */
function giveUpOlder(work: StepContext, epoch: number): void {
  const { furthest: had } = work.durable;
  const { position: has } = work.live.view;
  if (had && has) work.reasons.push({ kind: "log-lost", had, has });
  const restart = work.durable.policy !== "maintenance";
  fence(work, { releases: epoch, cause: "log-lost", restart, command: null });
}

function startServer(work: StepContext) {
  return run(work, startOf(work, START_DEADLINE_MS), null);
}

function observe(work: StepContext, view: ServerView): void {
  const before = work.live.view;
  work.live = { ...work.live, view };
  noteSystem(work);
  // New clients are to wait elsewhere as soon as somebody stops a primary's server.
  const isClosing = work.phase.kind === "open" && isBeingStopped(view) && !isBeingStopped(before);
  const isOtherReport = isClosing || JSON.stringify(before.report) !== JSON.stringify(view.report);
  const isNews = isOtherReport || before.receiver.streaming !== view.receiver.streaming;
  // While the agent ends the server, the others wait for nothing but that end, which is reported at once.
  const isEnding = work.phase.kind === "fencing" && !work.phase.isGentle;
  if (isNews && !isEnding) pollNow(work, isOtherReport);
  judge(work);
  recordHighestPosition(work);
  bringToSync(work);
}

function isBeingStopped({ health }: ServerView): boolean {
  return health.troubles.some(({ code }) => code === "server-stopping");
}

/** Binds this agent to the first server that it sees. The coordinator refuses any later one. Spec: ID-4 */
function noteSystem(work: StepContext): void {
  const { systemId } = work.live.view;
  if (work.durable.systemId === null && systemId !== null) setDurable(work, { systemId });
}

/** What an observation means in the present phase. Spec: FOUND-1, FENCE-3 */
function judge(work: StepContext): void {
  const { phase, live } = work;
  const { report } = live.view;
  switch (phase.kind) {
    case "observing":
    case "fencing":
      return;
    case "closed":
      if (report.state === "running" && report.writable) fenceUnasked(work);
      return;
    case "opening":
      if (report.state === "stopped") lose(work, phase);
      return;
    case "open":
      return judgeOpen(work, phase);
  }
}

/** Spec: ID-14, OPEN-5, FENCE-2 */
function judgeOpen(work: StepContext, phase: PhaseOf<"open">): void {
  const { report } = work.live.view;
  switch (report.state) {
    case "stopped":
    case "starting":
      return lose(work, phase);
    // A server that refuses its agent, or is slow, is alive: only its own end, or the coordinator, ends its reign.
    case "unresponsive":
      return;
    case "running":
      if (report.writable) return hasLostLog(work) ? giveUpOlder(work, phase.epoch) : noteOpened(work, phase.epoch);
      // The server is read-only although its agent did not close it: it has crashed and restarted, and is killed first.
      return fence(work, { releases: phase.epoch, cause: "found-in-recovery", restart: false, command: null });
  }
}

function noteOpened(work: StepContext, epoch: number): void {
  if (epoch > work.durable.opened) setDurable(work, { opened: epoch });
}

/** The server is dead. What is left of its processes is killed, and then the epoch is released. */
function lose(work: StepContext, phase: { epoch: number }): void {
  fence(work, { releases: phase.epoch, cause: "server-died", restart: false, command: null });
}

/** Spec: POLL-3, ONE-2 */
function recordReply(work: StepContext, sent: Clocks, reply: Reply): void {
  const { number = 0, mac = "", decides = true } = reply.installation ?? {};
  const chosen = work.durable.installation?.number ?? 0;
  if (reply.answersSeq <= work.live.answeredSeq || number < chosen) {
    work.reasons.push({ kind: "late-reply-dropped", answersSeq: reply.answersSeq });
    return;
  }
  work.live = {
    ...work.live,
    answeredSeq: reply.answersSeq,
    isUndecided: !decides,
    nonce: reply.nonce,
    nonceClocks: work.clocks,
    nextPollMs: reply.nextPollMs,
  };
  // The coordinator answers only the agent that it takes for the member.
  if (work.live.place !== null && work.live.place !== work.durable.place) setDurable(work, { place: work.live.place });
  if (number > chosen) chooseCoordinator(work, { number, mac });
  if (decides) recordDecisions(work, sent, reply);
}

/** The next poll confirms the number, when it is on disk. */
function chooseCoordinator(work: StepContext, installation: SignedInstallation): void {
  setDurable(work, { installation });
  work.reasons.push({ kind: "coordinator-chosen", installation: installation.number });
  pollNow(work);
}

function recordDecisions(work: StepContext, sent: Clocks, reply: Reply): void {
  // Once the server is closed, the coordinator must hear whose promise was missing.
  const missing = work.phase.kind === "open" ? null : work.live.missing;
  work.live = { ...work.live, answered: sent, asked: null, missing };
  remember(work, reply);
  recordSyncSet(work, reply);
  const lease = heldLease(work, sent, reply);
  extend(work, lease);
  rememberElectorate(work, reply, lease !== null && work.durable.lease === lease);
  if (reply.leaseEnded) loseReign(work, reply.leaseEnded.epoch);
  for (const command of reply.commands) obey(work, command, lease);
}

function remember(work: StepContext, reply: Reply): void {
  if (reply.version <= work.durable.version) return;
  const { policy, policyVersion, version, mac } = reply;
  setDurable(work, { policy, policyVersion, version, mac });
}

/** The electorate comes with each lease. Only a change of it is written. Spec: ALONE-6 */
function rememberElectorate(work: StepContext, { lease }: Reply, isHeld: boolean): void {
  if (!lease) return;
  const { electorate, electorateVersion } = lease;
  // If the member keeps an earlier right to write that ends later, promises must cover the longer of the two.
  const promiseBindsMs = isHeld ? lease.promiseBindsMs : Math.max(lease.promiseBindsMs, work.durable.promiseBindsMs);
  if (promiseBindsMs !== work.durable.promiseBindsMs) setDurable(work, { promiseBindsMs });
  if (electorateVersion > work.durable.electorate.version) {
    setDurable(work, { electorate: { version: electorateVersion, members: electorate } });
  }
}

/** Spec: POLL-1 */
function heldLease(work: StepContext, sent: Clocks, reply: Reply): HeldLease | null {
  if (!reply.lease) return null;
  const { epoch, ttlMs, hasLeaseDoor } = reply.lease;
  return { epoch, ttlMs, base: sent, bootId: work.live.bootId, hasLeaseDoor };
}

/** Spec: LEASE-7 */
function extend(work: StepContext, lease: HeldLease | null): void {
  const { phase } = work;
  if (!lease || (phase.kind !== "open" && phase.kind !== "opening") || lease.epoch !== phase.epoch) return;
  const { bootId } = work.live;
  const held = work.durable.lease;
  // What the members have promised meanwhile may last longer than this lease.
  if (held?.epoch === lease.epoch && endsLater(held, lease, { bootId, clocks: work.clocks })) return;
  setDurable(work, { lease });
  work.reasons.push({ kind: "lease-extended", epoch: lease.epoch });
}

/** Spec: POLL-5, PROOF-6 */
function loseReign(work: StepContext, epoch: number): void {
  const { phase } = work;
  if ((phase.kind !== "open" && phase.kind !== "opening") || phase.epoch !== epoch) return;
  fence(work, { releases: epoch, cause: "lease-lost", restart: true, command: null });
}

/** The next poll reports it. */
function noteProgress(work: StepContext, { taskId, value }: Extract<MemberEvent, { kind: "progressed" }>): void {
  const { phase } = work;
  if (phase.kind !== "closed" || phase.running?.id !== taskId || phase.running.command === null) return;
  noteResult(work, { ...phase.running.command, outcome: "accepted", code: "", value, detail: "" });
}

/** Spec: OPEN-7 */
function finish(work: StepContext, event: Extract<MemberEvent, { kind: "finished" }>): void {
  if (finishSync(work, event)) return;
  const { phase } = work;
  // The result of a task that a fence has interrupted is not reported.
  if (phase.kind === "observing" || phase.running?.id !== event.taskId) return;
  const { running } = phase;
  const { outcome } = event;
  const code = outcome.ok ? "" : outcome.code;
  work.reasons.push({ kind: "task-ended", task: running.kind, ok: outcome.ok, code });
  switch (phase.kind) {
    case "opening":
      if (outcome.ok) work.phase = { kind: "open", epoch: phase.epoch, running: null, sessionBlock: null };
      else fence(work, { releases: phase.epoch, cause: "promotion-failed", restart: true, command: null });
      if (outcome.ok) noteOpened(work, phase.epoch);
      if (outcome.ok) work.reasons.push({ kind: "opened", epoch: phase.epoch });
      break;
    case "open":
      work.phase = {
        ...phase,
        running: null,
        sessionBlock: isShutAfter(running.kind, outcome.ok) ? phase.sessionBlock : null,
      };
      break;
    case "fencing":
      return finishFence(work, phase, outcome);
    case "closed":
      if (running.kind === "freeze" && outcome.ok) work.live = { ...work.live, frozenOp: work.durable.frozenOp };
      if (isRebuild(running.kind)) finishRebuild(work, outcome);
      work.phase = { kind: "closed", running: null, queued: null };
      break;
  }
  if (running.command) {
    // The new data incarnation is in the head of every poll.
    const value = outcome.ok && !isRebuild(running.kind) ? (outcome.value ?? "") : "";
    const detail = outcome.detail ?? "";
    answer(work, { ...running.command, outcome: outcome.ok ? "done" : "failed", code, value, detail });
  }
  if (phase.kind === "closed" && phase.queued) perform(work, phase.queued.command, phase.queued.lease);
}

/** Whether sessions are still blocked after a task: not if blocking them has failed, nor if the block was lifted. */
function isShutAfter(task: TaskKind, ok: boolean): boolean {
  return task === "shut" ? ok : task !== "reopen";
}

/**
 * Why a server can still write after its fence: it may have been started by hand while the agent stood still.
 * Spec: PROOF-2
 */
function whyNotOver({ live }: StepContext): { code: string; detail: string } | null {
  const { report } = live.view;
  const isWritable = report.state === "running" && report.writable;
  return isWritable ? { code: "writable", detail: "the server accepts writes again" } : null;
}

/** Spec: PROOF-2, PROOF-3 */
function finishFence(work: StepContext, phase: PhaseOf<"fencing">, outcome: TaskOutcome): void {
  const { releases, cause, restart, running, isGentle } = phase;
  const trouble = outcome.ok ? whyNotOver(work) : outcome;
  if (trouble !== null) {
    if (trouble.code === "writable") setDurable(work, { wroteOutsideReign: true });
    // Nothing is released before it is certain that the server cannot write, however many fences that takes.
    work.reasons.push({ kind: "fence-failed", code: trouble.code, detail: trouble.detail });
    // A server that was started writable is not left alone, even in MAINTENANCE.
    const mayWait = isGentle && trouble.code !== "writable";
    const task = run(work, fenceTask(work, mayWait, 0), running.command);
    work.phase = { ...phase, isGentle: mayWait, running: task };
    return;
  }
  if (releases > work.durable.released) setDurable(work, { released: releases, releaseCause: cause });
  if (work.durable.lease) setDurable(work, { lease: null });
  work.reasons.push({ kind: "released", epoch: releases, cause });
  if (running.command) answer(work, { ...running.command, outcome: "done", code: "", value: "", detail: "" });
  work.phase = { kind: "closed", running: restart ? startServer(work) : null, queued: null };
  pollNow(work);
}

function end(before: MemberState, work: StepContext): MemberStep {
  const state: MemberState = { durable: work.durable, phase: work.phase, live: work.live };
  assertMemberInvariants(before, state);
  return { state, fsync: mustSync(before.durable, state.durable), effects: work.effects, reasons: work.reasons };
}

/**
 * Whether a change must be synced. A kernel crash may lose the keys in `MAY_BE_LOST`: another boot inherits no lease,
 * an opening that is not known to have ended is fenced harder, and an earlier `furthest` position is true as well.
 * Spec: ID-5, PROOF-3
 */
function mustSync(before: MemberDurable, after: MemberDurable): boolean {
  if (before === after) return false;
  return (Object.keys(after) as (keyof MemberDurable)[]).some((key) => {
    if (before[key] === after[key] || MAY_BE_LOST.has(key)) return false;
    // An agent that finds an old promise at its start only keeps it once more.
    if (key === "promise" && after.promise === null) return false;
    return JSON.stringify(before[key]) !== JSON.stringify(after[key]);
  });
}

const MAY_BE_LOST: ReadonlySet<keyof MemberDurable> = new Set(["lease", "opened", "version", "mac", "furthest"]);
