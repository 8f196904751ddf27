/**
 * How a member carries out commands. Each one is first compared with what the member has seen: an operation or epoch
 * below the highest seen is outdated, and its sender does not know it. What a command changes is on disk first.
 */
import type { Command, CommandResult } from "../../domain/messages.ts";
import { mayOpenWith, needsFirewall } from "./lease-firewall.ts";
import { remainingMs } from "./lease.ts";
import { isBound } from "./promises.ts";
import type { HeldLease, RefusalCode, Running } from "./state.ts";
import {
  answer,
  beFounded,
  fence,
  isUseless,
  noteResult,
  run,
  setDurable,
  startOf,
  type StepContext,
} from "./context.ts";

type CommandOf<K extends Command["kind"]> = Extract<Command, { kind: K }>;

/**
 * Handles one command of a reply, and the lease that came with it. A repetition is recognised by its id.
 * Spec: ID-6, POLL-6, FREEZE-3
 */
export function obey(work: StepContext, command: Command, lease: HeldLease | null): void {
  if (work.live.results.some((known) => known.id === command.id)) return;
  if (work.phase.kind === "closed" && work.phase.queued?.command.id === command.id) return;
  if (command.op < work.durable.opSeen) return refuse(work, command, "operation-superseded");
  if (command.epoch < work.durable.epochSeen) return refuse(work, command, "epoch-superseded");
  if (command.op > work.durable.opSeen || command.epoch > work.durable.epochSeen) {
    setDurable(work, { opSeen: command.op, epochSeen: command.epoch });
  }
  perform(work, command, lease);
}

const OF_A_FAILOVER: ReadonlySet<Command["kind"]> = new Set(["ask-upstream", "freeze", "fetch-tail", "promote"]);

/** Whether a command ends the task under way. A fetch, and a `follow` on MariaDB and MySQL, wait for a backlog. Spec: CHOOSE-10 */
function callsOff(command: Command, running: Running): boolean {
  if (command.kind === "cancel" || running.kind === "fetch-tail") return true;
  return running.kind === "follow" && OF_A_FAILOVER.has(command.kind);
}

/** Carries out a command, or lets it wait for the task under way. */
export function perform(work: StepContext, command: Command, lease: HeldLease | null): void {
  const { phase } = work;
  if (phase.kind === "closed" && phase.running !== null) {
    if (callsOff(command, phase.running)) work.effects.push({ kind: "cancel-copy" });
    // Only one command waits: a newer one replaces it.
    if (phase.queued) refuse(work, phase.queued.command, "operation-superseded");
    work.phase = { ...phase, queued: { command, lease } };
    return;
  }
  switch (command.kind) {
    case "adopt":
      return adopt(work, command, lease);
    case "promote":
      return promote(work, command, lease);
    case "follow":
      return follow(work, command);
    case "freeze":
      return freeze(work, command);
    case "fence":
      return obeyFence(work, command);
    case "start":
      return start(work, command);
    case "prepare":
      return void runOpen(work, command, { kind: "prepare", deadlineMs: command.deadlineMs });
    case "shut":
      return shut(work, command);
    case "reopen":
      return void runOpen(work, command, { kind: "reopen", deadlineMs: command.deadlineMs });
    case "ask-upstream":
      return askUpstream(work, command);
    case "fetch-tail":
      return fetchTail(work, command);
    case "rebuild":
    case "provision":
      return rebuild(work, command);
    case "restart":
      return restart(work, command);
    // A copy that was under way has ended: this command has waited for that.
    case "cancel":
      return answer(work, result(command, "done", ""));
  }
}

/** Spec: FOUND-3 */
function adopt(work: StepContext, command: CommandOf<"adopt">, lease: HeldLease | null): void {
  if (work.phase.kind !== "observing") return refuseOpening(work, command, "wrong-phase");
  const { report } = work.live.view;
  if (report.state !== "running" || !report.writable) return refuseOpening(work, command, "server-down");
  openUnder(work, command, lease);
}

/** Spec: CHOOSE-1 */
function promote(work: StepContext, command: CommandOf<"promote">, lease: HeldLease | null): void {
  if (work.phase.kind !== "observing" && work.phase.kind !== "closed")
    return refuseOpening(work, command, "wrong-phase");
  const { report } = work.live.view;
  if (work.durable.isDamaged) return refuseOpening(work, command, "damaged");
  if (report.state !== "running") return refuseOpening(work, command, "server-down");
  if (!report.inRecovery) return refuseOpening(work, command, "server-writable");
  if (isBound(work, command)) return refuseOpening(work, command, "promised");
  openUnder(work, command, lease);
}

/**
 * Opens the server for `adopt` and `promote`. "Attempted" is on disk before the server is touched.
 * Spec: OPEN-1, OPEN-2, OPEN-3, FOUND-3, ALONE-2, KERNEL-3
 */
function openUnder(
  work: StepContext,
  command: CommandOf<"adopt"> | CommandOf<"promote">,
  lease: HeldLease | null,
): void {
  const { epoch } = command;
  if (epoch <= work.durable.attempted || epoch <= work.durable.released) {
    return refuseOpening(work, command, "already-attempted");
  }
  if (!lease || lease.epoch !== epoch || remainingMs(lease, work.live.bootId, work.clocks) <= 0) {
    return refuseOpening(work, command, "no-lease");
  }
  if (!mayOpenWith(work, lease)) return refuseOpening(work, command, "no-door");
  const mustWait = needsFirewall(work, lease);
  setDurable(work, {
    founded: true,
    attempted: epoch,
    ownEpoch: epoch,
    // The new reign accepts all that this server's log holds.
    wroteOutsideReign: false,
    lease,
    frozenOp: null,
    frozenEpoch: null,
    upstream: null,
  });
  const { deadlineMs } = command;
  const task =
    command.kind === "promote"
      ? ({ kind: "promote", timeline: command.timeline, needsFirewall: mustWait, deadlineMs } as const)
      : ({ kind: "adopt", needsFirewall: mustWait, deadlineMs } as const);
  const running = run(work, task, command);
  work.phase = { kind: "opening", epoch, running };
  work.reasons.push({ kind: "opening", epoch });
  take(work, command);
}

/**
 * An epoch that is refused is never opened here. Its release lets the coordinator go on at once. A member that is open
 * or fencing releases it only when its fence is done.
 * Spec: OPEN-3
 */
function refuseOpening(work: StepContext, command: CommandOf<"adopt"> | CommandOf<"promote">, code: RefusalCode): void {
  const { phase } = work;
  refuse(work, command, code);
  const { epoch } = command;
  switch (phase.kind) {
    case "observing":
      return;
    case "closed":
      if (epoch > work.durable.released) setDurable(work, { released: epoch, releaseCause: "promotion-failed" });
      return;
    case "opening":
    case "open":
      if (epoch > phase.epoch) fence(work, { releases: epoch, cause: "lease-lost", restart: true, command: null });
      return;
    case "fencing":
      work.phase = { ...phase, releases: Math.max(phase.releases, epoch) };
      return;
  }
}

/** Spec: FREEZE-3 */
function follow(work: StepContext, command: CommandOf<"follow">): void {
  if (!becomeClosed(work, command)) return;
  const { report } = work.live.view;
  if (work.durable.isDamaged) return fail(work, command, "damaged");
  if (report.state !== "running") return fail(work, command, "server-down");
  if (!report.inRecovery) return fail(work, command, "server-writable");
  setDurable(work, { frozenOp: null, frozenEpoch: null, upstream: command.upstream });
  work.live = { ...work.live, frozenOp: null };
  runClosed(work, command, { kind: "follow", upstream: command.upstream, deadlineMs: command.deadlineMs });
}

/** Spec: FREEZE-3 */
function freeze(work: StepContext, command: CommandOf<"freeze">): void {
  if (!becomeClosed(work, command)) return;
  if (work.live.view.report.state !== "running") return fail(work, command, "server-down");
  setDurable(work, { frozenOp: command.op, frozenEpoch: command.epoch, upstream: null });
  work.live = { ...work.live, frozenOp: null };
  runClosed(work, command, { kind: "freeze", deadlineMs: command.deadlineMs });
}

function start(work: StepContext, command: CommandOf<"start">): void {
  if (!becomeClosed(work, command)) return;
  if (isUseless(work)) return refuse(work, command, "damaged");
  runClosed(work, command, startOf(work, command.deadlineMs));
}

/** Spec: RESTART-1 */
function restart(work: StepContext, command: CommandOf<"restart">): void {
  if (!becomeClosed(work, command)) return;
  if (isUseless(work)) return refuse(work, command, "damaged");
  const { deadlineMs } = command;
  runClosed(work, command, { kind: "restart", isAlone: work.durable.wroteOutsideReign, deadlineMs });
}

/** Sessions count as blocked from when the task is given until the command's deadline. */
function shut(work: StepContext, command: CommandOf<"shut">): void {
  const { drainMs, heir: successor, deadlineMs } = command;
  if (!runOpen(work, command, { kind: "shut", drainMs, successor, deadlineMs })) return;
  const { phase } = work;
  if (phase.kind === "open") work.phase = { ...phase, sessionBlock: { base: work.clocks, forMs: deadlineMs } };
}

/** Runs a task on an open server. An earlier task goes on, but its command is answered as superseded. */
function runOpen(work: StepContext, command: Command, task: Parameters<typeof run>[1]): boolean {
  const { phase } = work;
  if (phase.kind !== "open") {
    refuse(work, command, "wrong-phase");
    return false;
  }
  const before = phase.running?.command;
  if (before) answer(work, { ...before, outcome: "failed", code: "operation-superseded", value: "", detail: "" });
  work.phase = { ...phase, running: run(work, task, command) };
  take(work, command);
  return true;
}

function askUpstream(work: StepContext, command: CommandOf<"ask-upstream">): void {
  if (work.phase.kind !== "closed")
    return refuse(work, command, work.phase.kind === "observing" ? "not-founded" : "wrong-phase");
  runClosed(work, command, { kind: "ask-upstream", upstream: command.upstream, deadlineMs: command.deadlineMs });
}

/** Spec: CHOOSE-10 */
function fetchTail(work: StepContext, command: CommandOf<"fetch-tail">): void {
  if (work.phase.kind !== "closed")
    return refuse(work, command, work.phase.kind === "observing" ? "not-founded" : "wrong-phase");
  const { report } = work.live.view;
  if (work.durable.isDamaged) return fail(work, command, "damaged");
  if (report.state !== "running") return fail(work, command, "server-down");
  const { from, epoch, until, deadlineMs } = command;
  runClosed(work, command, { kind: "fetch-tail", from, epoch, until, deadlineMs });
}

/** Spec: RECOVER-2, PROVISION-1 */
function rebuild(work: StepContext, command: CommandOf<"rebuild"> | CommandOf<"provision">): void {
  if (!becomeClosed(work, command)) return;
  const { upstream, deadlineMs } = command;
  work.live = { ...work.live, wasDamaged: work.durable.isDamaged };
  if (command.kind === "provision") return runClosed(work, command, { kind: "provision", upstream, deadlineMs });
  runClosed(work, command, { kind: "rebuild", upstream, fork: command.fork, deadlineMs });
}

/** Spec: FOUND-1 */
function obeyFence(work: StepContext, command: CommandOf<"fence">): void {
  const { phase } = work;
  switch (phase.kind) {
    case "observing":
      return fenceUnfounded(work, command);
    case "closed":
      // A closed member has released this epoch or never begun it, and will not open in it, whatever arrives later.
      if (command.epoch > work.durable.released) {
        setDurable(work, { released: command.epoch, releaseCause: "commanded" });
      }
      return answer(work, result(command, "done", ""));
    case "opening":
    case "open":
      take(work, command);
      return fence(work, {
        releases: phase.epoch,
        cause: "commanded",
        restart: false,
        command,
        patienceMs: patienceOf(work, command),
      });
    case "fencing":
      return joinFence(work, phase, command);
  }
}

/**
 * The agent of the first primary only observes until it has opened its server, and so does one that has lost its state. If the
 * coordinator tells it to fence, it does so, and releases all epochs so far: without another member nothing else could end
 * the reign. It leaves a server alone that does not answer, which may serve clients and only refuse the agent's login.
 * Spec: ID-3
 */
function fenceUnfounded(work: StepContext, command: CommandOf<"fence">): void {
  const { state } = work.live.view.report;
  if (state !== "stopped" && state !== "running") return refuse(work, command, "not-founded");
  setDurable(work, { founded: true });
  take(work, command);
  fence(work, { releases: command.epoch, cause: "commanded", restart: false, command });
}

/** How long an orderly stop may take: no longer than the lease. After that the fence bound counts. Spec: SWITCH-5 */
function patienceOf(work: StepContext, { patienceMs }: CommandOf<"fence">): number {
  const { lease } = work.durable;
  const leftMs = lease ? remainingMs(lease, work.live.bootId, work.clocks) : 0;
  return Math.floor(Math.max(0, Math.min(patienceMs, leftMs)));
}

/** A fence under way answers the newest command that asked for it. */
function joinFence(
  work: StepContext,
  phase: Extract<StepContext["phase"], { kind: "fencing" }>,
  command: CommandOf<"fence">,
): void {
  const { running } = phase;
  if (running.command) {
    answer(work, { ...running.command, outcome: "refused", code: "operation-superseded", value: "", detail: "" });
  }
  work.phase = { ...phase, running: { ...running, command: { id: command.id, op: command.op } } };
  take(work, command);
}

/**
 * Founds a member that only observes, with its first `follow`, `freeze`, `start` or `rebuild`. If the phase does not
 * allow the command, refuses it and returns false.
 * Spec: FOUND-4
 */
function becomeClosed(work: StepContext, command: Command): boolean {
  if (work.phase.kind === "closed") return true;
  if (work.phase.kind !== "observing") {
    refuse(work, command, "wrong-phase");
    return false;
  }
  const { report } = work.live.view;
  if (report.state === "running" && !report.inRecovery) {
    refuse(work, command, "server-writable");
    return false;
  }
  beFounded(work);
  return true;
}

function runClosed(work: StepContext, command: Command, task: Parameters<typeof run>[1]): void {
  const running = run(work, task, command);
  work.phase = { kind: "closed", running, queued: null };
  take(work, command);
}

function take(work: StepContext, command: Command): void {
  work.reasons.push({ kind: "command-taken", command: command.kind, id: command.id });
  noteResult(work, result(command, "accepted", ""));
}

function refuse(work: StepContext, command: Command, code: RefusalCode): void {
  work.reasons.push({ kind: "command-refused", command: command.kind, id: command.id, code });
  answer(work, result(command, "refused", code));
}

function fail(work: StepContext, command: Command, code: RefusalCode): void {
  work.reasons.push({ kind: "command-refused", command: command.kind, id: command.id, code });
  answer(work, result(command, "failed", code));
}

function result(command: Command, outcome: CommandResult["outcome"], code: string): CommandResult {
  return { id: command.id, op: command.op, outcome, code, value: "", detail: "" };
}
