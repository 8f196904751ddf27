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
export function obey(ctx: StepContext, command: Command, lease: HeldLease | null): void {
  if (ctx.live.results.some((known) => known.id === command.id)) return;
  if (ctx.phase.kind === "closed" && ctx.phase.queued?.command.id === command.id) return;
  if (command.op < ctx.durable.opSeen) return refuse(ctx, command, "operation-superseded");
  if (command.epoch < ctx.durable.epochSeen) return refuse(ctx, command, "epoch-superseded");
  if (command.op > ctx.durable.opSeen || command.epoch > ctx.durable.epochSeen) {
    setDurable(ctx, { opSeen: command.op, epochSeen: command.epoch });
  }
  perform(ctx, command, lease);
}

const OF_A_FAILOVER: ReadonlySet<Command["kind"]> = new Set(["ask-upstream", "freeze", "fetch-tail", "promote"]);

/** Whether a command ends the task under way. A fetch, and a `follow` on MariaDB and MySQL, wait for a backlog. Spec: CHOOSE-10 */
function callsOff(command: Command, running: Running): boolean {
  if (command.kind === "cancel" || running.kind === "fetch-tail") return true;
  return running.kind === "follow" && OF_A_FAILOVER.has(command.kind);
}

/** Carries out a command, or lets it wait for the task under way. */
export function perform(ctx: StepContext, command: Command, lease: HeldLease | null): void {
  const { phase } = ctx;
  if (phase.kind === "closed" && phase.running !== null) {
    if (callsOff(command, phase.running)) ctx.effects.push({ kind: "cancel-copy" });
    // Only one command waits: a newer one replaces it.
    if (phase.queued) refuse(ctx, phase.queued.command, "operation-superseded");
    ctx.phase = { ...phase, queued: { command, lease } };
    return;
  }
  switch (command.kind) {
    case "adopt":
      return adopt(ctx, command, lease);
    case "promote":
      return promote(ctx, command, lease);
    case "follow":
      return follow(ctx, command);
    case "freeze":
      return freeze(ctx, command);
    case "fence":
      return obeyFence(ctx, command);
    case "start":
      return start(ctx, command);
    case "prepare":
      return void runOpen(ctx, command, {
        kind: "prepare",
        ...(command.transactions && { transactions: command.transactions }),
        ...(command.mayDemote && { mayDemote: true }),
        ...(command.isUrgent && { isUrgent: true }),
        deadlineMs: command.deadlineMs,
      });
    case "shut":
      return shut(ctx, command);
    case "reopen":
      return void runOpen(ctx, command, { kind: "reopen", deadlineMs: command.deadlineMs });
    case "ask-upstream":
      return askUpstream(ctx, command);
    case "fetch-tail":
      return fetchTail(ctx, command);
    case "rebuild":
    case "provision":
      return rebuild(ctx, command);
    case "restart":
      return restart(ctx, command);
    // A copy that was under way has ended: this command has waited for that.
    case "cancel":
      return answer(ctx, result(command, "done", ""));
  }
}

/** Spec: FOUND-3 */
function adopt(ctx: StepContext, command: CommandOf<"adopt">, lease: HeldLease | null): void {
  if (ctx.phase.kind !== "observing") return refuseOpening(ctx, command, "wrong-phase");
  const { report } = ctx.live.view;
  if (report.state !== "running" || !report.writable) return refuseOpening(ctx, command, "server-down");
  openUnder(ctx, command, lease);
}

/** Spec: CHOOSE-1 */
function promote(ctx: StepContext, command: CommandOf<"promote">, lease: HeldLease | null): void {
  if (ctx.phase.kind !== "observing" && ctx.phase.kind !== "closed") return refuseOpening(ctx, command, "wrong-phase");
  const { report } = ctx.live.view;
  if (ctx.durable.isDamaged) return refuseOpening(ctx, command, "damaged");
  // At the bootstrap nobody waits for a primary yet, so one slow probe must not cost this member its role. The coordinator repeats
  // a command that gets no result.
  if (ctx.phase.kind === "observing" && report.state === "unresponsive") return;
  if (report.state !== "running") return refuseOpening(ctx, command, "server-down");
  if (!report.inRecovery) return refuseOpening(ctx, command, "server-writable");
  if (isBound(ctx, command)) return refuseOpening(ctx, command, "promised");
  openUnder(ctx, command, lease);
}

/**
 * Opens the server for `adopt` and `promote`. "Attempted" is on disk before the server is touched.
 * Spec: OPEN-1, OPEN-2, OPEN-3, FOUND-3, ALONE-2, KERNEL-3
 */
function openUnder(
  ctx: StepContext,
  command: CommandOf<"adopt"> | CommandOf<"promote">,
  lease: HeldLease | null,
): void {
  const { epoch } = command;
  if (epoch <= ctx.durable.attempted || epoch <= ctx.durable.released) {
    return refuseOpening(ctx, command, "already-attempted");
  }
  if (!lease || lease.epoch !== epoch || remainingMs(lease, ctx.live.bootId, ctx.clocks) <= 0) {
    return refuseOpening(ctx, command, "no-lease");
  }
  if (!mayOpenWith(ctx, lease)) return refuseOpening(ctx, command, "no-door");
  beginOpening(ctx, command, lease, command);
  take(ctx, command);
}

type Opening = { deadlineMs: number } & ({ kind: "adopt" } | { kind: "promote"; timeline: number });

/** Opens the server in the epoch of `lease`. Spec: OPEN-2 */
export function beginOpening(ctx: StepContext, how: Opening, lease: HeldLease, command: Running["command"]): void {
  const { epoch } = lease;
  const mustWait = needsFirewall(ctx, lease);
  setDurable(ctx, {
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
  const { deadlineMs } = how;
  const task =
    how.kind === "promote"
      ? ({ kind: "promote", timeline: how.timeline, needsFirewall: mustWait, deadlineMs } as const)
      : ({ kind: "adopt", needsFirewall: mustWait, deadlineMs } as const);
  const running = run(ctx, task, command);
  ctx.phase = { kind: "opening", epoch, running };
  ctx.events.push({ kind: "opening", epoch });
}

/**
 * An epoch that is refused is never opened here. Its release lets the coordinator continue at once. A member that is open
 * or fencing releases it only when its fence is done.
 * Spec: OPEN-3
 */
function refuseOpening(ctx: StepContext, command: CommandOf<"adopt"> | CommandOf<"promote">, code: RefusalCode): void {
  const { phase } = ctx;
  refuse(ctx, command, code);
  const { epoch } = command;
  switch (phase.kind) {
    case "observing":
      return;
    case "closed":
      if (epoch > ctx.durable.released) setDurable(ctx, { released: epoch, releaseCause: "promotion-failed" });
      return;
    case "opening":
    case "open":
      if (epoch > phase.epoch) fence(ctx, { releases: epoch, cause: "lease-lost", restart: true, command: null });
      return;
    case "fencing":
      ctx.phase = { ...phase, releases: Math.max(phase.releases, epoch) };
      return;
  }
}

/** Spec: FREEZE-3 */
function follow(ctx: StepContext, command: CommandOf<"follow">): void {
  if (!becomeClosed(ctx, command)) return;
  const { report } = ctx.live.view;
  if (ctx.durable.isDamaged) return fail(ctx, command, "damaged");
  if (report.state !== "running") return fail(ctx, command, "server-down");
  if (!report.inRecovery) return fail(ctx, command, "server-writable");
  setDurable(ctx, { frozenOp: null, frozenEpoch: null, upstream: command.upstream });
  ctx.live = { ...ctx.live, frozenOp: null };
  runClosed(ctx, command, { kind: "follow", upstream: command.upstream, deadlineMs: command.deadlineMs });
}

/** Spec: FREEZE-3 */
function freeze(ctx: StepContext, command: CommandOf<"freeze">): void {
  if (!becomeClosed(ctx, command)) return;
  if (ctx.live.view.report.state !== "running") return fail(ctx, command, "server-down");
  setDurable(ctx, { frozenOp: command.op, frozenEpoch: command.epoch, upstream: null });
  ctx.live = { ...ctx.live, frozenOp: null };
  runClosed(ctx, command, { kind: "freeze", deadlineMs: command.deadlineMs });
}

function start(ctx: StepContext, command: CommandOf<"start">): void {
  if (!becomeClosed(ctx, command)) return;
  if (isUseless(ctx)) return refuse(ctx, command, "damaged");
  runClosed(ctx, command, startOf(ctx, command.deadlineMs));
}

/** Spec: RESTART-1 */
function restart(ctx: StepContext, command: CommandOf<"restart">): void {
  if (!becomeClosed(ctx, command)) return;
  if (isUseless(ctx)) return refuse(ctx, command, "damaged");
  const { deadlineMs } = command;
  runClosed(ctx, command, { kind: "restart", isAlone: ctx.durable.wroteOutsideReign, deadlineMs });
}

/** Sessions count as blocked from when the task is given until the command's deadline. */
function shut(ctx: StepContext, command: CommandOf<"shut">): void {
  const { drainMs, heir: successor, deadlineMs } = command;
  if (!runOpen(ctx, command, { kind: "shut", drainMs, successor, deadlineMs })) return;
  const { phase } = ctx;
  if (phase.kind === "open") ctx.phase = { ...phase, sessionBlock: { base: ctx.clocks, forMs: deadlineMs } };
}

/** Runs a task on an open server. An earlier task continues, but its command is answered as superseded. */
function runOpen(ctx: StepContext, command: Command, task: Parameters<typeof run>[1]): boolean {
  const { phase } = ctx;
  if (phase.kind !== "open") {
    refuse(ctx, command, "wrong-phase");
    return false;
  }
  const before = phase.running?.command;
  if (before) answer(ctx, { ...before, outcome: "failed", code: "operation-superseded", value: "", detail: "" });
  ctx.phase = { ...phase, running: run(ctx, task, command) };
  take(ctx, command);
  return true;
}

function askUpstream(ctx: StepContext, command: CommandOf<"ask-upstream">): void {
  if (ctx.phase.kind !== "closed")
    return refuse(ctx, command, ctx.phase.kind === "observing" ? "not-founded" : "wrong-phase");
  runClosed(ctx, command, { kind: "ask-upstream", upstream: command.upstream, deadlineMs: command.deadlineMs });
}

/** Spec: CHOOSE-10 */
function fetchTail(ctx: StepContext, command: CommandOf<"fetch-tail">): void {
  if (ctx.phase.kind !== "closed")
    return refuse(ctx, command, ctx.phase.kind === "observing" ? "not-founded" : "wrong-phase");
  const { report } = ctx.live.view;
  if (ctx.durable.isDamaged) return fail(ctx, command, "damaged");
  if (report.state !== "running") return fail(ctx, command, "server-down");
  const { from, epoch, until, deadlineMs } = command;
  runClosed(ctx, command, { kind: "fetch-tail", from, epoch, until, deadlineMs });
}

/** Spec: RECOVER-2, PROVISION-1 */
function rebuild(ctx: StepContext, command: CommandOf<"rebuild"> | CommandOf<"provision">): void {
  if (!becomeClosed(ctx, command)) return;
  const { upstream, deadlineMs, automatic } = command;
  // Its disk may only not be mounted.
  if (automatic && ctx.live.view.isEmpty === true) return refuse(ctx, command, "damaged");
  const copy = { upstream, deadlineMs, ...(automatic && { automatic }) };
  ctx.live = { ...ctx.live, wasDamaged: ctx.durable.isDamaged };
  if (command.kind === "provision")
    return runClosed(ctx, command, { kind: "provision", ...copy, ...(command.fromBackup && { fromBackup: true }) });
  runClosed(ctx, command, { kind: "rebuild", fork: command.fork, ...copy });
}

/** Spec: FOUND-1 */
function obeyFence(ctx: StepContext, command: CommandOf<"fence">): void {
  const { phase } = ctx;
  switch (phase.kind) {
    case "observing":
      return fenceUnfounded(ctx, command);
    case "closed":
      // A closed member has released this epoch or never begun it, and will not open in it, whatever arrives later.
      if (command.epoch > ctx.durable.released) {
        setDurable(ctx, { released: command.epoch, releaseCause: "commanded" });
      }
      return answer(ctx, result(command, "done", ""));
    case "opening":
    case "open":
      take(ctx, command);
      return fence(ctx, {
        releases: phase.epoch,
        cause: "commanded",
        restart: false,
        command,
        patienceMs: patienceOf(ctx, command),
        // A promotion under way could open the server afterwards. Spec: PROOF-8
        mayDemote: command.mayDemote === true && phase.kind === "open",
      });
    case "fencing":
      return joinFence(ctx, phase, command);
  }
}

/**
 * The agent of the first primary only observes until it has opened its server, and so does one that has lost its state. If the
 * coordinator tells it to fence, it does so, and releases all epochs so far: without another member nothing else could end
 * the reign. It leaves a server alone that does not answer, which may serve clients and only refuse the agent's login.
 * Spec: ID-3
 */
function fenceUnfounded(ctx: StepContext, command: CommandOf<"fence">): void {
  const { state } = ctx.live.view.report;
  if (state !== "stopped" && state !== "running") return refuse(ctx, command, "not-founded");
  setDurable(ctx, { founded: true });
  take(ctx, command);
  fence(ctx, { releases: command.epoch, cause: "commanded", restart: false, command });
}

/** How long an orderly stop may take: no longer than the lease. After that the fence bound counts. Spec: SWITCH-5 */
function patienceOf(ctx: StepContext, { patienceMs }: CommandOf<"fence">): number {
  const { lease } = ctx.durable;
  const leftMs = lease ? remainingMs(lease, ctx.live.bootId, ctx.clocks) : 0;
  return Math.floor(Math.max(0, Math.min(patienceMs, leftMs)));
}

/** A fence under way answers the newest command that asked for it. */
function joinFence(
  ctx: StepContext,
  phase: Extract<StepContext["phase"], { kind: "fencing" }>,
  command: CommandOf<"fence">,
): void {
  const { running } = phase;
  if (running.command) {
    answer(ctx, { ...running.command, outcome: "refused", code: "operation-superseded", value: "", detail: "" });
  }
  ctx.phase = { ...phase, running: { ...running, command: { id: command.id, op: command.op } } };
  take(ctx, command);
}

/**
 * Founds a member that only observes, with its first `follow`, `freeze`, `start` or `rebuild`. If the phase does not
 * allow the command, refuses it and returns false.
 * Spec: FOUND-4
 */
function becomeClosed(ctx: StepContext, command: Command): boolean {
  if (ctx.phase.kind === "closed") return true;
  if (ctx.phase.kind !== "observing") {
    refuse(ctx, command, "wrong-phase");
    return false;
  }
  const { report } = ctx.live.view;
  if (report.state === "running" && !report.inRecovery) {
    refuse(ctx, command, "server-writable");
    return false;
  }
  beFounded(ctx);
  return true;
}

function runClosed(ctx: StepContext, command: Command, task: Parameters<typeof run>[1]): void {
  const running = run(ctx, task, command);
  ctx.phase = { kind: "closed", running, queued: null };
  take(ctx, command);
}

function take(ctx: StepContext, command: Command): void {
  ctx.events.push({ kind: "command-taken", command: command.kind, id: command.id });
  noteResult(ctx, result(command, "accepted", ""));
}

function refuse(ctx: StepContext, command: Command, code: RefusalCode): void {
  ctx.events.push({ kind: "command-refused", command: command.kind, id: command.id, code });
  answer(ctx, result(command, "refused", code));
}

function fail(ctx: StepContext, command: Command, code: RefusalCode): void {
  ctx.events.push({ kind: "command-refused", command: command.kind, id: command.id, code });
  answer(ctx, result(command, "failed", code));
}

function result(command: Command, outcome: CommandResult["outcome"], code: RefusalCode | ""): CommandResult {
  return { id: command.id, op: command.op, outcome, code, value: "", detail: "" };
}
