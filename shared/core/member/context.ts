/**
 * The working state of one step of the member's state machine, and the helpers that all its handlers share. Handlers
 * replace `durable`, `phase` and `live`, and append effects and log events. The coordinator's machine is built the same
 * way.
 */
import type { Clocks } from "../../domain/clocks.ts";
import type { CommandResult, ReleaseCause } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { parseStoredVoucher } from "../../domain/voucher.ts";
import type { Epoch } from "../../domain/reign.ts";
import type {
  MemberDurable,
  MemberEffect,
  MemberLive,
  MemberPhase,
  MemberLogEvent,
  MemberState,
  RunningTask,
  Task,
  TaskKind,
} from "./state.ts";
import { MAX_RESULT_TEXT } from "../../domain/wire/limits.ts";

/** How many results of commands each poll lists. */
const RESULTS_KEPT = 8;

export interface StepContext {
  durable: MemberDurable;
  phase: MemberPhase;
  live: MemberLive;
  clocks: Clocks;
  effects: MemberEffect[];
  events: MemberLogEvent[];
}

export function beginStep(state: MemberState, clocks: Clocks): StepContext {
  return { ...state, clocks, effects: [], events: [] };
}

export function setDurable(ctx: StepContext, patch: Partial<MemberDurable>): void {
  ctx.durable = { ...ctx.durable, ...patch };
}

/**
 * The most stable id that distinguishes this state directory from copies of it. That is `machine`, which survives
 * reboots, or else `place`, which is valid only for this boot. Null if neither is known.
 */
export function getHostIdentity({ machine, place }: MemberLive): string | null {
  return machine ?? place;
}

/**
 * Whether this state may have been copied from another host. That is so if the location stored at the coordinator's
 * last reply (`durable.place`) matches neither of this host's ids. Spec: ID-13, ID-16
 */
export function mayBeCopy({ durable, live }: Pick<StepContext, "durable" | "live">): boolean {
  return (
    durable.place !== null && live.place !== null && durable.place !== live.place && durable.place !== live.machine
  );
}

/**
 * Whether this member was the last primary, as far as it knows. A later epoch, a command to follow or a freeze shows
 * that there may be a successor. The voucher reveals one even to an old primary that gets no commands.
 */
export function wasLastPrimary(durable: MemberDurable): boolean {
  const { attempted, epochSeen, ownEpoch, upstream, frozenOp, promise, mac } = durable;
  const isNewest =
    attempted > 0 && epochSeen === attempted && ownEpoch === attempted && (promise?.epoch ?? 0) < attempted;
  return isNewest && upstream === null && frozenOp === null && (parseStoredVoucher(mac)?.epoch ?? 0) <= attempted;
}

/** Whether an operator has failed or shunned a member, according to the last voucher. */
export function isExcluded({ mac }: MemberDurable, name: MemberName): boolean {
  return parseStoredVoucher(mac)?.aside.some(({ member }) => member === name) === true;
}

/** Whether a task replaces the content of the data directory. */
export function isRebuild(task: TaskKind): boolean {
  return task === "rebuild" || task === "provision";
}

/** Whether the data directory is unreliable, because a rebuild is running or was not finished. */
export function isDataInDoubt({ durable, phase }: Pick<StepContext, "durable" | "phase">): boolean {
  return durable.isDamaged || (phase.kind === "closed" && phase.running !== null && isRebuild(phase.running.kind));
}

/** Whether the data directory is unreliable or empty, so that starting a server in it is pointless. */
export function hasNoUsableData(state: Pick<StepContext, "durable" | "phase" | "live">): boolean {
  return isDataInDoubt(state) || state.live.view.isEmpty === true;
}

/**
 * Requests an immediate poll, at most one per step. With `concernsOthers`, other hosts may be asked to poll too, after
 * the reply.
 */
export function pollNow(ctx: StepContext, concernsOthers = true): void {
  const pending = ctx.effects.find((effect) => effect.kind === "poll");
  if (pending && (pending.concernsOthers || !concernsOthers)) return;
  ctx.effects = [...ctx.effects.filter((effect) => effect !== pending), { kind: "poll", concernsOthers }];
}

/**
 * Whether to wait for the old server's processes to exit instead of killing the server. That applies in MAINTENANCE,
 * when the server was found dead or read-only. The operator has probably stopped it and may be restarting it, so a new
 * read-only server is left alone.
 *
 * It does not apply if a promotion began and was never seen to finish, because a server that is read-only now may then
 * become writable a moment later. Spec: POLICY-5
 */
function shouldWaitInsteadOfFence({ durable }: StepContext, cause: ReleaseCause): boolean {
  const isOpened = durable.opened >= durable.attempted;
  return durable.policy === "maintenance" && isOpened && (cause === "server-died" || cause === "found-in-recovery");
}

/**
 * Builds the fence task. Once it succeeds, the server certainly cannot write as a primary. With `isGentle` it only
 * waits for the old processes to exit.
 */
export function buildFenceTask(ctx: StepContext, isGentle: boolean, patienceMs: number, mayDemote = false): TaskSpec {
  const deadlineMs = ctx.live.fenceMs;
  return isGentle
    ? { kind: "settle", deadlineMs }
    : { kind: "fence", patienceMs, deadlineMs, ...(mayDemote && { mayDemote }) };
}

/**
 * Builds the task that starts the server read-only. A server that was writable without a lease starts without
 * replication. Its log has diverged, but it would still follow the primary, because it compares timelines only by
 * number. Spec: FENCE-7
 */
export function buildStartTask({ durable }: StepContext, deadlineMs: number): TaskSpec {
  return { kind: "start", isAlone: durable.wroteOutsideReign, deadlineMs };
}

type TaskSpec = Task extends infer T ? (T extends Task ? Omit<T, "id"> : never) : never;

/** Hands a task to the engine, and returns its id. */
export function startTask(ctx: StepContext, task: TaskSpec): number {
  const id = ctx.live.nextTaskId;
  ctx.live = { ...ctx.live, nextTaskId: id + 1 };
  ctx.effects.push({ kind: "run", task: { ...task, id } });
  return id;
}

/** Starts a task that the phase waits for. Only the command's id and operation are kept, for its result. */
export function startPhaseTask(ctx: StepContext, task: TaskSpec, command: RunningTask["command"]): RunningTask {
  const id = startTask(ctx, task);
  return { id, kind: task.kind, command: command && { id: command.id, op: command.op } };
}

/**
 * Marks this member as bootstrapped. From now on the agent controls the server, and fences it if it is writable without
 * a lease.
 */
export function markBootstrapped(ctx: StepContext): void {
  setDurable(ctx, { founded: true });
  ctx.phase = { kind: "closed", running: null, queued: null };
  ctx.events.push({ kind: "founded" });
}

/**
 * Stores a result for the following polls, replacing an earlier result of the same command. Long output is shortened,
 * because the coordinator refuses a poll that is too long, and every later poll would repeat the result.
 */
export function recordResult(ctx: StepContext, result: CommandResult): void {
  const others = ctx.live.results.filter((entry) => entry.id !== result.id);
  const [value, detail] = [
    shorten(result.value, MAX_RESULT_TEXT.value),
    shorten(result.detail, MAX_RESULT_TEXT.detail),
  ];
  ctx.live = { ...ctx.live, results: [...others, { ...result, value, detail }].slice(-RESULTS_KEPT) };
}

/**
 * Shortens a task's output by cutting out the middle. The beginning says what was run, and the end says how it failed.
 */
function shorten(text: string, maxLength: number): string {
  if (text.length <= maxLength) return text;
  const head = Math.floor(maxLength / 4);
  return `${text.slice(0, head)}${GAP}${text.slice(text.length - (maxLength - head - GAP.length))}`;
}

const GAP = " ... ";

/** Stores a result, and reports it to the coordinator at once. */
export function reportResult(ctx: StepContext, result: CommandResult): void {
  recordResult(ctx, result);
  pollNow(ctx);
}

/**
 * Starts fencing the server. The phase `fencing` lasts until the server certainly cannot write. Only then does the
 * member report the epoch `options.releases` as released, which allows a successor. Spec: LEASE-10
 */
export function fence(
  ctx: StepContext,
  options: {
    releases: Epoch;
    cause: ReleaseCause;
    restart: boolean;
    command: RunningTask["command"];
    /** How long a clean shutdown may take before the fence turns to force. The default is 0. */
    patienceMs?: number;
    mayDemote?: boolean;
  },
): void {
  const { phase } = ctx;
  const interrupted =
    phase.kind === "closed" || phase.kind === "opening" || phase.kind === "open" ? phase.running?.command : null;
  // The command of the interrupted task needs a final result. Left as "accepted", the coordinator would wait for it and
  // never repeat it.
  if (interrupted) reportResult(ctx, { ...interrupted, outcome: "failed", code: "fenced", value: "", detail: "" });
  const isGentle = shouldWaitInsteadOfFence(ctx, options.cause);
  const running = startPhaseTask(
    ctx,
    buildFenceTask(ctx, isGentle, options.patienceMs ?? 0, options.mayDemote),
    options.command,
  );
  const { releases, cause, restart } = options;
  ctx.phase = { kind: "fencing", releases, cause, running, restart, isGentle };
  ctx.events.push({ kind: "fencing", releases: options.releases, cause: options.cause });
}
