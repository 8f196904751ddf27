/**
 * How a member carries out the coordinator's commands.
 *
 * Commands can be delayed or repeated, so each is first compared with the highest operation and epoch that the member
 * has seen, and an outdated one is refused. What a command changes in the durable state is on disk before the server is
 * touched.
 */
import type { Command, CommandResult } from "../../domain/messages.ts";
import { mayOpenWith, needsFirewall } from "./lease-firewall.ts";
import { leaseRemainingMs } from "./lease.ts";
import { isBoundByPromise } from "./promises.ts";
import type { HeldLease, RefusalCode, RunningTask } from "./state.ts";
import {
  reportResult,
  markBootstrapped,
  fence,
  hasNoUsableData,
  recordResult,
  startPhaseTask,
  setDurable,
  buildStartTask,
  type StepContext,
} from "./context.ts";

type CommandOf<K extends Command["kind"]> = Extract<Command, { kind: K }>;

/** Handles one command of a reply, together with the lease that came in the same reply. Spec: ID-6, POLL-6, FREEZE-3 */
export function handleCommand(ctx: StepContext, command: Command, lease: HeldLease | null): void {
  // The coordinator repeats a command until a poll lists its id. A repetition of one that has a result, or is queued,
  // must not run a second time.
  if (ctx.live.results.some((previous) => previous.id === command.id)) return;
  if (ctx.phase.kind === "closed" && ctx.phase.queued?.command.id === command.id) return;
  // A delayed command must not undo what came later: an old `follow` would end a newer freeze, and an old `promote`
  // would create a second primary.
  if (command.op < ctx.durable.opSeen) return refuse(ctx, command, "operation-superseded");
  if (command.epoch < ctx.durable.epochSeen) return refuse(ctx, command, "epoch-superseded");
  // Both numbers are stored, so that older commands are still refused after a restart of the agent.
  if (command.op > ctx.durable.opSeen || command.epoch > ctx.durable.epochSeen) {
    setDurable(ctx, { opSeen: command.op, epochSeen: command.epoch });
  }
  executeCommand(ctx, command, lease);
}

const FAILOVER_COMMANDS: ReadonlySet<Command["kind"]> = new Set(["ask-upstream", "freeze", "fetch-tail", "promote"]);

/**
 * Whether `command` cancels the running task. `cancel` always does, any command cancels `fetch-tail`, and a failover's
 * commands cancel `follow`. Both tasks can wait for a backlog of log to be applied (`follow` only on MariaDB and
 * MySQL), which would hold up a failover. Spec: CHOOSE-10
 */
function cancelsRunningTask(command: Command, running: RunningTask): boolean {
  if (command.kind === "cancel" || running.kind === "fetch-tail") return true;
  return running.kind === "follow" && FAILOVER_COMMANDS.has(command.kind);
}

/**
 * Carries out a command. If the member is closed (not the primary) and a task is running, the command is queued until
 * that task ends.
 */
export function executeCommand(ctx: StepContext, command: Command, lease: HeldLease | null): void {
  const { phase } = ctx;
  if (phase.kind === "closed" && phase.running !== null) {
    if (cancelsRunningTask(command, phase.running)) ctx.effects.push({ kind: "cancel-copy" });
    // The queue holds one command. The one that is replaced gets a result, so that the coordinator stops repeating it.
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
      return handleFenceCommand(ctx, command);
    case "start":
      return start(ctx, command);
    case "prepare":
      return void runTaskWhileOpen(ctx, command, {
        kind: "prepare",
        ...(command.transactions && { transactions: command.transactions }),
        ...(command.mayDemote && { mayDemote: true }),
        ...(command.isUrgent && { isUrgent: true }),
        deadlineMs: command.deadlineMs,
      });
    case "shut":
      return shut(ctx, command);
    case "reopen":
      return void runTaskWhileOpen(ctx, command, { kind: "reopen", deadlineMs: command.deadlineMs });
    case "ask-upstream":
      return probeUpstream(ctx, command);
    case "fetch-tail":
      return fetchTail(ctx, command);
    case "rebuild":
    case "provision":
      return rebuild(ctx, command);
    case "restart":
      return restart(ctx, command);
    // Nothing is left to do: if a task was running, this command has cancelled it above and was queued until it ended.
    case "cancel":
      return reportResult(ctx, buildResult(command, "done", ""));
  }
}

/** Makes a server that already accepts writes the first primary, without interrupting its sessions. Spec: FOUND-3 */
function adopt(ctx: StepContext, command: CommandOf<"adopt">, lease: HeldLease | null): void {
  // Only the bootstrap adopts. Afterwards a server that is writable without a lease must be fenced, not accepted.
  if (ctx.phase.kind !== "observing") return refuseOpening(ctx, command, "wrong-phase");
  const { report } = ctx.live.view;
  // Adopting neither starts nor promotes the server, so it must be writable already. Otherwise the member would report
  // a primary that accepts no writes.
  if (report.state !== "running" || !report.writable) return refuseOpening(ctx, command, "server-down");
  openWithLease(ctx, command, lease);
}

/** Promotes this member's read-only server to be the primary of the command's epoch. Spec: CHOOSE-1 */
function promote(ctx: StepContext, command: CommandOf<"promote">, lease: HeldLease | null): void {
  // In the other phases the server may still be writable in an earlier epoch, which must be fenced and released first.
  if (ctx.phase.kind !== "observing" && ctx.phase.kind !== "closed") return refuseOpening(ctx, command, "wrong-phase");
  const { report } = ctx.live.view;
  // After an unfinished rebuild the data directory may be incomplete, and must not become the primary's.
  if (ctx.durable.isDamaged) return refuseOpening(ctx, command, "damaged");
  // During the bootstrap no client is waiting for a primary, so one slow probe should not cost this member its role.
  // The command gets no result, and the coordinator repeats it.
  if (ctx.phase.kind === "observing" && report.state === "unresponsive") return;
  // A server that is not running is refused, not started. After a restart it may have less log than it was elected
  // with. Spec: OPEN-11
  if (report.state !== "running") return refuseOpening(ctx, command, "server-down");
  // Somebody else has made this server writable, so it may hold writes that belong to no reign.
  if (!report.inRecovery) return refuseOpening(ctx, command, "server-writable");
  // The old primary may still be writing, because this member has promised not to take over. A promotion would create a
  // second writer. The member checks this itself, because the coordinator may not know of the promise. Spec: ALONE-4
  if (isBoundByPromise(ctx, command)) return refuseOpening(ctx, command, "promised");
  openWithLease(ctx, command, lease);
}

/**
 * Runs the checks that `adopt` and `promote` share, and then begins to make the server the writable primary.
 * Spec: OPEN-1, OPEN-2, OPEN-3, FOUND-3, ALONE-2, KERNEL-3
 */
function openWithLease(
  ctx: StepContext,
  command: CommandOf<"adopt"> | CommandOf<"promote">,
  lease: HeldLease | null,
): void {
  const { epoch } = command;
  // The server is made writable at most once per epoch. If this member has declared the epoch over (released it), the
  // coordinator may have started the next one. A late or repeated command would then create a second writer.
  if (epoch <= ctx.durable.attempted || epoch <= ctx.durable.released) {
    return refuseOpening(ctx, command, "already-attempted");
  }
  // Without a running lease for this epoch, as after a delayed reply, the coordinator may already have promoted another
  // member.
  if (!lease || lease.epoch !== epoch || leaseRemainingMs(lease, ctx.live.bootId, ctx.clocks) <= 0) {
    return refuseOpening(ctx, command, "no-lease");
  }
  // If the lease was granted with a firewall, the coordinator will not wait for a fence when it expires. The server
  // must not open without one then.
  if (!mayOpenWith(ctx, lease)) return refuseOpening(ctx, command, "no-door");
  beginOpening(ctx, command, lease, command);
  accept(ctx, command);
}

type Opening = { deadlineMs: number } & ({ kind: "adopt" } | { kind: "promote"; timeline: number; mayLackLog?: true });

/**
 * Starts making the server the writable primary of the epoch of `lease`. `attempted` is on disk before the task runs,
 * so an agent that dies in between knows at its next start that the server may be writable. Spec: OPEN-2
 */
export function beginOpening(
  ctx: StepContext,
  opening: Opening,
  lease: HeldLease,
  command: RunningTask["command"],
): void {
  const { epoch } = lease;
  const mustWaitForFirewall = needsFirewall(ctx, lease);
  setDurable(ctx, {
    founded: true,
    attempted: epoch,
    ownEpoch: epoch,
    // Everything in this server's log becomes part of the new reign.
    wroteOutsideReign: false,
    lease,
    frozenOp: null,
    frozenEpoch: null,
    upstream: null,
  });
  const { deadlineMs } = opening;
  const common = { needsFirewall: mustWaitForFirewall, deadlineMs };
  const task =
    opening.kind === "promote"
      ? ({
          kind: "promote",
          timeline: opening.timeline,
          ...(opening.mayLackLog && { mayLackLog: opening.mayLackLog }),
          ...common,
        } as const)
      : ({ kind: "adopt", ...common } as const);
  const running = startPhaseTask(ctx, task, command);
  ctx.phase = { kind: "opening", epoch, running };
  ctx.events.push({ kind: "opening", epoch });
}

/**
 * Refuses an `adopt` or `promote`, and releases its epoch: this member guarantees never to write in it, not even for a
 * late copy of the command. So the coordinator can elect another member without waiting for the lease to expire.
 *
 * A closed member that is told to fence releases the epoch too. In MAINTENANCE, where no time ends a reign, a promotion
 * that never arrived could not be ended otherwise. Spec: OPEN-3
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
      // A command for a later epoch proves that this member's reign is over. Releasing that epoch also declares all
      // earlier ones over, including the running one, so the server must be fenced first.
      if (epoch > phase.epoch) fence(ctx, { releases: epoch, cause: "lease-lost", restart: true, command: null });
      return;
    case "fencing":
      // The server may still be writable, so the release has to wait for the end of the running fence.
      ctx.phase = { ...phase, releases: Math.max(phase.releases, epoch) };
      return;
  }
}

/**
 * Makes the server replicate from the command's upstream, which ends a freeze. It fails on a damaged data directory,
 * because log must not be applied to incomplete data, and on a server that is not running. Spec: FREEZE-3
 */
function follow(ctx: StepContext, command: CommandOf<"follow">): void {
  if (!ensureClosed(ctx, command)) return;
  const { report } = ctx.live.view;
  if (ctx.durable.isDamaged) return fail(ctx, command, "damaged");
  if (report.state !== "running") return fail(ctx, command, "server-down");
  // A writable server may hold writes that the upstream lacks, so it must not simply continue from there.
  if (!report.inRecovery) return fail(ctx, command, "server-writable");
  setDurable(ctx, { frozenOp: null, frozenEpoch: null, upstream: command.upstream });
  ctx.live = { ...ctx.live, frozenOp: null };
  runTaskWhileClosed(ctx, command, { kind: "follow", upstream: command.upstream, deadlineMs: command.deadlineMs });
}

/**
 * Stops the server from receiving log, so that its position is final and the election can rely on it. It fails on a
 * server that is not running, whose position is unknown. Spec: FREEZE-3
 */
function freeze(ctx: StepContext, command: CommandOf<"freeze">): void {
  if (!ensureClosed(ctx, command)) return;
  if (ctx.live.view.report.state !== "running") return fail(ctx, command, "server-down");
  // The freeze is stored now, so that this member gives the old primary no more promises. Polls report it only when the
  // task has succeeded (`live.frozenOp`), because until then the server may still receive log.
  setDurable(ctx, { frozenOp: command.op, frozenEpoch: command.epoch, upstream: null });
  ctx.live = { ...ctx.live, frozenOp: null };
  runTaskWhileClosed(ctx, command, { kind: "freeze", deadlineMs: command.deadlineMs });
}

/** Starts the server read-only. A half-rebuilt or empty data directory is refused, because no server can run on it. */
function start(ctx: StepContext, command: CommandOf<"start">): void {
  if (!ensureClosed(ctx, command)) return;
  if (hasNoUsableData(ctx)) return refuse(ctx, command, "damaged");
  runTaskWhileClosed(ctx, command, buildStartTask(ctx, command.deadlineMs));
}

/**
 * Stops a read-only server cleanly, and starts it again. Like `start`, it refuses an unusable data directory.
 * Spec: RESTART-1
 */
function restart(ctx: StepContext, command: CommandOf<"restart">): void {
  if (!ensureClosed(ctx, command)) return;
  if (hasNoUsableData(ctx)) return refuse(ctx, command, "damaged");
  const { deadlineMs } = command;
  runTaskWhileClosed(ctx, command, { kind: "restart", isAlone: ctx.durable.wroteOutsideReign, deadlineMs });
}

/**
 * Blocks client sessions for a switch. The block lasts from the start of the task until the command's deadline at most,
 * so it also ends if the coordinator disappears.
 */
function shut(ctx: StepContext, command: CommandOf<"shut">): void {
  const { drainMs, heir: successor, stallMs, deadlineMs } = command;
  if (!runTaskWhileOpen(ctx, command, { kind: "shut", drainMs, successor, stallMs, deadlineMs })) return;
  const { phase } = ctx;
  if (phase.kind === "open") ctx.phase = { ...phase, sessionBlock: { base: ctx.clocks, forMs: deadlineMs } };
}

/**
 * Runs a task on the open primary, and returns false if the command was refused. An earlier task keeps running, but its
 * command is reported as superseded, because the phase tracks only one task.
 */
function runTaskWhileOpen(ctx: StepContext, command: Command, task: Parameters<typeof startPhaseTask>[1]): boolean {
  const { phase } = ctx;
  if (phase.kind !== "open") {
    refuse(ctx, command, "wrong-phase");
    return false;
  }
  const superseded = phase.running?.command;
  if (superseded)
    reportResult(ctx, { ...superseded, outcome: "failed", code: "operation-superseded", value: "", detail: "" });
  ctx.phase = { ...phase, running: startPhaseTask(ctx, task, command) };
  accept(ctx, command);
  return true;
}

/**
 * Checks, for an election, whether the old primary's server still accepts writes. Only a member in the phase `closed`
 * does that. In other phases it is no candidate, and this task would replace the running one. Spec: UPSTREAM-1
 */
function probeUpstream(ctx: StepContext, command: CommandOf<"ask-upstream">): void {
  if (ctx.phase.kind !== "closed")
    return refuse(ctx, command, ctx.phase.kind === "observing" ? "not-founded" : "wrong-phase");
  runTaskWhileClosed(ctx, command, {
    kind: "ask-upstream",
    upstream: command.upstream,
    deadlineMs: command.deadlineMs,
  });
}

/**
 * Fetches the end of the dead primary's log from its agent, so that commits which reached no replica are not lost. It
 * needs a closed member with intact data and a running server, because that server has to apply the log before its
 * promotion. Spec: CHOOSE-10
 */
function fetchTail(ctx: StepContext, command: CommandOf<"fetch-tail">): void {
  if (ctx.phase.kind !== "closed")
    return refuse(ctx, command, ctx.phase.kind === "observing" ? "not-founded" : "wrong-phase");
  const { report } = ctx.live.view;
  if (ctx.durable.isDamaged) return fail(ctx, command, "damaged");
  if (report.state !== "running") return fail(ctx, command, "server-down");
  const { from, epoch, until, deadlineMs } = command;
  runTaskWhileClosed(ctx, command, { kind: "fetch-tail", from, epoch, until, deadlineMs });
}

/** Replaces the data directory's content, by a rewind or by a new copy. Spec: RECOVER-2, PROVISION-1 */
function rebuild(ctx: StepContext, command: CommandOf<"rebuild"> | CommandOf<"provision">): void {
  if (!ensureClosed(ctx, command)) return;
  const { upstream, deadlineMs, automatic, inPlace } = command;
  // An empty data directory may just be a disk that is not mounted, so only an operator may have it filled.
  if (automatic && ctx.live.view.isEmpty === true) return refuse(ctx, command, "damaged");
  const copy = { upstream, deadlineMs, ...(automatic && { automatic }), ...(inPlace && { inPlace }) };
  const isDiscarding = command.kind === "provision" && inPlace !== undefined;
  ctx.live = { ...ctx.live, wasDamaged: ctx.durable.isDamaged, isDiscarding };
  if (command.kind === "provision")
    return runTaskWhileClosed(ctx, command, {
      kind: "provision",
      ...copy,
      ...(command.fromBackup && { fromBackup: true }),
    });
  runTaskWhileClosed(ctx, command, { kind: "rebuild", fork: command.fork, ...copy });
}

/** Handles the coordinator's order to fence, in any phase. Spec: FOUND-1 */
function handleFenceCommand(ctx: StepContext, command: CommandOf<"fence">): void {
  const { phase } = ctx;
  switch (phase.kind) {
    case "observing":
      return fenceBeforeBootstrap(ctx, command);
    case "closed":
      // The server is read-only or down, so the epoch can be released (declared over) at once. Storing that makes the
      // member refuse a `promote` of that epoch that is still on its way.
      if (command.epoch > ctx.durable.released) {
        setDurable(ctx, { released: command.epoch, releaseCause: "commanded" });
      }
      return reportResult(ctx, buildResult(command, "done", ""));
    case "opening":
    case "open":
      accept(ctx, command);
      return fence(ctx, {
        releases: phase.epoch,
        cause: "commanded",
        restart: false,
        command,
        patienceMs: computeGracefulStopMs(ctx, command),
        // Only in the phase `open` may the server be made read-only instead of being stopped. In `opening` the running
        // promotion could make it writable again afterwards. Spec: PROOF-8
        mayDemote: command.mayDemote === true && phase.kind === "open",
      });
    case "fencing":
      return joinFence(ctx, phase, command);
  }
}

/**
 * Fences a member that is not bootstrapped, and releases all epochs up to the command's. Such a member is the first
 * primary before its promotion, or a primary whose agent has lost its state. In a dataservice without other members,
 * nothing else could end its reign. Spec: ID-3
 */
function fenceBeforeBootstrap(ctx: StepContext, command: CommandOf<"fence">): void {
  const { state } = ctx.live.view.report;
  // A server that does not answer is left alone. It may be serving clients and only refusing the agent's login.
  if (state !== "stopped" && state !== "running") return refuse(ctx, command, "not-founded");
  setDurable(ctx, { founded: true });
  accept(ctx, command);
  fence(ctx, { releases: command.epoch, cause: "commanded", restart: false, command });
}

/**
 * How long a clean shutdown may take before the fence turns to force, and `fenceMs` starts to count. It is capped by
 * the rest of the lease, because otherwise the lease could expire while the agent still waits. Spec: SWITCH-5
 */
function computeGracefulStopMs(ctx: StepContext, { patienceMs }: CommandOf<"fence">): number {
  const { lease } = ctx.durable;
  const leftMs = lease ? leaseRemainingMs(lease, ctx.live.bootId, ctx.clocks) : 0;
  return Math.floor(Math.max(0, Math.min(patienceMs, leftMs)));
}

/**
 * Attaches the command to the running fence instead of starting another. An earlier command for that fence is reported
 * as superseded.
 */
function joinFence(
  ctx: StepContext,
  phase: Extract<StepContext["phase"], { kind: "fencing" }>,
  command: CommandOf<"fence">,
): void {
  const { running } = phase;
  if (running.command) {
    reportResult(ctx, { ...running.command, outcome: "refused", code: "operation-superseded", value: "", detail: "" });
  }
  ctx.phase = { ...phase, running: { ...running, command: { id: command.id, op: command.op } } };
  accept(ctx, command);
}

/**
 * Returns whether the member is closed (its server is read-only or down), and refuses the command otherwise. Commands
 * for a replica must not touch a server that may be the primary. A member that is not bootstrapped yet becomes so by
 * its first such command. Spec: FOUND-4
 */
function ensureClosed(ctx: StepContext, command: Command): boolean {
  if (ctx.phase.kind === "closed") return true;
  if (ctx.phase.kind !== "observing") {
    refuse(ctx, command, "wrong-phase");
    return false;
  }
  const { report } = ctx.live.view;
  // Refuse to bootstrap a member whose server is writable. It may be serving clients, and once bootstrapped, the agent
  // would fence it.
  if (report.state === "running" && !report.inRecovery) {
    refuse(ctx, command, "server-writable");
    return false;
  }
  markBootstrapped(ctx);
  return true;
}

function runTaskWhileClosed(ctx: StepContext, command: Command, task: Parameters<typeof startPhaseTask>[1]): void {
  const running = startPhaseTask(ctx, task, command);
  ctx.phase = { kind: "closed", running, queued: null };
  accept(ctx, command);
}

function accept(ctx: StepContext, command: Command): void {
  ctx.events.push({ kind: "command-taken", command: command.kind, id: command.id });
  recordResult(ctx, buildResult(command, "accepted", ""));
}

function refuse(ctx: StepContext, command: Command, code: RefusalCode): void {
  ctx.events.push({ kind: "command-refused", command: command.kind, id: command.id, code });
  reportResult(ctx, buildResult(command, "refused", code));
}

function fail(ctx: StepContext, command: Command, code: RefusalCode): void {
  ctx.events.push({ kind: "command-refused", command: command.kind, id: command.id, code });
  reportResult(ctx, buildResult(command, "failed", code));
}

function buildResult(command: Command, outcome: CommandResult["outcome"], code: RefusalCode | ""): CommandResult {
  return { id: command.id, op: command.op, outcome, code, value: "", detail: "" };
}
