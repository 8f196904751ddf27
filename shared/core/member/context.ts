/** One step of the member's state machine while it is computed, in the same manner as the coordinator's. */
import type { Clocks } from "../../domain/clocks.ts";
import { type CommandResult, MAX_TOLD, type ReleaseCause } from "../../domain/messages.ts";
import type { Epoch } from "../../domain/reign.ts";
import type {
  MemberDurable,
  MemberEffect,
  MemberLive,
  MemberPhase,
  MemberLogEvent,
  MemberState,
  Running,
  Task,
  TaskKind,
} from "./state.ts";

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

/** What identifies this state among its copies for longest; null if unknown. */
export function homeOf({ machine, place }: MemberLive): string | null {
  return machine ?? place;
}

/** Whether no coordinator has answered this state on this machine. Spec: ID-13, ID-16 */
export function mayBeCopy({ durable, live }: Pick<StepContext, "durable" | "live">): boolean {
  return (
    durable.place !== null && live.place !== null && durable.place !== live.place && durable.place !== live.machine
  );
}

/** Whether a task puts other data into the data directory. */
export function isRebuild(task: TaskKind): boolean {
  return task === "rebuild" || task === "provision";
}

/** Whether the data may not be relied on: a rebuild is under way, or was not finished. */
export function isDataInDoubt({ durable, phase }: Pick<StepContext, "durable" | "phase">): boolean {
  return durable.isDamaged || (phase.kind === "closed" && phase.running !== null && isRebuild(phase.running.kind));
}

/** Whether no server can run in the data directory for long, or it holds no data at all. */
export function isUseless(state: Pick<StepContext, "durable" | "phase" | "live">): boolean {
  return isDataInDoubt(state) || state.live.view.isEmpty === true;
}

/** Reports to the coordinator at once. With `concernsOthers`, other hosts may be nudged afterwards. */
export function pollNow(ctx: StepContext, concernsOthers = true): void {
  const known = ctx.effects.find((effect) => effect.kind === "poll");
  if (known && (known.concernsOthers || !concernsOthers)) return;
  ctx.effects = [...ctx.effects.filter((effect) => effect !== known), { kind: "poll", concernsOthers }];
}

/**
 * Whether to wait for a server's end instead of fencing it. In MAINTENANCE its operator has probably stopped it, and
 * may be starting it again. So only the old processes must end, and a new server is left alone. This does not hold if
 * an opening was begun and never seen to end: a server that is found read-only may then open a moment later.
 * Spec: POLICY-5
 */
function mustBeGentle({ durable }: StepContext, cause: ReleaseCause): boolean {
  const isOpened = durable.opened >= durable.attempted;
  return durable.policy === "maintenance" && isOpened && (cause === "server-died" || cause === "found-in-recovery");
}

/** The task after which a server can certainly not write as a primary any more. */
export function fenceTask(ctx: StepContext, isGentle: boolean, patienceMs: number, mayDemote = false): TaskOf {
  const deadlineMs = ctx.live.fenceMs;
  return isGentle
    ? { kind: "settle", deadlineMs }
    : { kind: "fence", patienceMs, deadlineMs, ...(mayDemote && { mayDemote }) };
}

/**
 * Starts the server, read-only. After writes outside any reign it receives no log: it would follow a timeline by its
 * number alone, although its own log differs.
 * Spec: FENCE-7
 */
export function startOf({ durable }: StepContext, deadlineMs: number): TaskOf {
  return { kind: "start", isAlone: durable.wroteOutsideReign, deadlineMs };
}

type TaskOf = Task extends infer T ? (T extends Task ? Omit<T, "id"> : never) : never;

/** Hands a task to the engine, and returns its id. */
export function startTask(ctx: StepContext, task: TaskOf): number {
  const id = ctx.live.nextTaskId;
  ctx.live = { ...ctx.live, nextTaskId: id + 1 };
  ctx.effects.push({ kind: "run", task: { ...task, id } });
  return id;
}

/** Runs a task that the phase waits for. Of its command only the reference is kept, which the result carries. */
export function run(ctx: StepContext, task: TaskOf, command: Running["command"]): Running {
  const id = startTask(ctx, task);
  return { id, kind: task.kind, command: command && { id: command.id, op: command.op } };
}

/** Founds this member: from here on the agent controls its read-only server. */
export function beFounded(ctx: StepContext): void {
  setDurable(ctx, { founded: true });
  ctx.phase = { kind: "closed", running: null, queued: null };
  ctx.events.push({ kind: "founded" });
}

/**
 * Stores a result, which every poll lists from then on, in place of an earlier one of the same command. Long output of
 * programs is shortened: a poll that is too long is refused, and so would be every later one.
 */
export function noteResult(ctx: StepContext, result: CommandResult): void {
  const others = ctx.live.results.filter((entry) => entry.id !== result.id);
  const [value, detail] = [shortened(result.value, MAX_TOLD.value), shortened(result.detail, MAX_TOLD.detail)];
  ctx.live = { ...ctx.live, results: [...others, { ...result, value, detail }].slice(-RESULTS_KEPT) };
}

/** The beginning says what it was, and the end says how it ended. */
function shortened(text: string, most: number): string {
  if (text.length <= most) return text;
  const head = Math.floor(most / 4);
  return `${text.slice(0, head)}${GAP}${text.slice(text.length - (most - head - GAP.length))}`;
}

const GAP = " ... ";

/** Stores a result, and reports it to the coordinator at once. */
export function answer(ctx: StepContext, result: CommandResult): void {
  noteResult(ctx, result);
  pollNow(ctx);
}

/**
 * Fences the server. The phase ends only when the server can certainly not write; then the epoch `releases` is
 * released. The command of an interrupted task is answered: left "accepted", it would be waited for and never repeated.
 * Spec: LEASE-10
 */
export function fence(
  ctx: StepContext,
  how: {
    releases: Epoch;
    cause: ReleaseCause;
    restart: boolean;
    command: Running["command"];
    /** How long an orderly stop may take before it is hurried; 0 when left out. */
    patienceMs?: number;
    mayDemote?: boolean;
  },
): void {
  const { phase } = ctx;
  const overtaken =
    phase.kind === "closed" || phase.kind === "opening" || phase.kind === "open" ? phase.running?.command : null;
  if (overtaken) answer(ctx, { ...overtaken, outcome: "failed", code: "fenced", value: "", detail: "" });
  const isGentle = mustBeGentle(ctx, how.cause);
  const running = run(ctx, fenceTask(ctx, isGentle, how.patienceMs ?? 0, how.mayDemote), how.command);
  const { releases, cause, restart } = how;
  ctx.phase = { kind: "fencing", releases, cause, running, restart, isGentle };
  ctx.events.push({ kind: "fencing", releases: how.releases, cause: how.cause });
}
