/**
 * The working state of one step. A step never mutates the state that it is given. The functions here replace parts of
 * the context by new objects, so comparing references shows whether anything durable has changed.
 */
import { stateReasonsEqual, type State, type StateReason } from "../../../domain/datasource.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import type { AbortCode, DurabilityFailure, LogEvent, RecoverFailure, SwitchFailure } from "./events.ts";
import type {
  ClusterEffect,
  ClusterState,
  DurableState,
  Identity,
  LeaseRecord,
  LiveHost,
  LiveState,
  MemberRecord,
  OperationRecord,
  Phase,
  Plan,
} from "./state.ts";

export interface StepContext {
  durable: DurableState;
  lease: LeaseRecord | null;
  live: LiveState;
  effects: ClusterEffect[];
  events: LogEvent[];
  confirm: boolean;
}

export function newContext(state: ClusterState): StepContext {
  return { ...state, effects: [], events: [], confirm: false };
}

export function member(ctx: StepContext, name: MemberName): MemberRecord {
  const record = ctx.durable.members[name];
  if (!record) throw new Error(`no member ${name}`);
  return record;
}

export function identity(ctx: StepContext, host: HostName): Identity {
  const record = ctx.durable.identities[host];
  if (!record) throw new Error(`no host ${host}`);
  return record;
}

/**
 * Logs an event. If `op` is given, the event also goes into a transcript: that of the running operation, or that of
 * operation `op` if none runs. The two numbers can differ, because each retry within an operation gets a higher number,
 * while the operation keeps its first one.
 */
export function emit(ctx: StepContext, event: LogEvent, op?: number): void {
  ctx.events.push(event);
  ctx.live = { ...ctx.live, eventAt: ctx.live.at };
  if (op === undefined) return;
  ctx.effects.push({ kind: "transcript", op: ctx.durable.operation?.op ?? op, entry: event });
}

/** Logs an event only once until the coordinator restarts. This is for conditions that every poll would find again. */
export function emitOnce(ctx: StepContext, event: LogEvent, op?: number): void {
  const key = JSON.stringify(event);
  if (ctx.live.reported.includes(key)) return;
  ctx.live = { ...ctx.live, reported: [...ctx.live.reported, key].slice(-100) };
  emit(ctx, event, op);
}

export function setPhase(ctx: StepContext, phase: Phase): void {
  const { live, durable } = ctx;
  const endNonce = hasReignEnded(phase) && !hasReignEnded(durable.phase) ? live.nonceCounter : live.endNonce;
  ctx.durable = { ...durable, phase };
  ctx.live = { ...live, phaseAt: live.at, endNonce };
}

/** Starts the phase's timeouts anew, because what it waits for is making progress or cannot be judged yet. */
export function restartPhaseTimer(ctx: StepContext): void {
  ctx.live = { ...ctx.live, phaseAt: ctx.live.at };
}

function hasReignEnded({ kind }: Phase): boolean {
  return kind === "collecting" || kind === "vacant";
}

export function setIdentity(ctx: StepContext, host: HostName, patch: Partial<Identity>): void {
  const identities = { ...ctx.durable.identities, [host]: { ...identity(ctx, host), ...patch } };
  ctx.durable = { ...ctx.durable, identities };
}

export function setMember(ctx: StepContext, name: MemberName, patch: Partial<MemberRecord>): void {
  const members = { ...ctx.durable.members, [name]: { ...member(ctx, name), ...patch } };
  ctx.durable = { ...ctx.durable, members };
}

export function setHost(ctx: StepContext, host: HostName, patch: Partial<LiveHost>): void {
  const known = ctx.live.hosts[host];
  if (!known) throw new Error(`nothing heard of ${host}`);
  ctx.live = { ...ctx.live, hosts: { ...ctx.live.hosts, [host]: { ...known, ...patch } } };
}

/** Sets a member's state and reason, and logs the change if there is one. */
export function setState(
  ctx: StepContext,
  name: MemberName,
  state: State,
  reason: StateReason,
  details: { isLeaseLost?: true } = {},
): void {
  const { isKeptOut: _, isMissedInOutage: __, ...before } = member(ctx, name);
  if (before.state === state && stateReasonsEqual(before.reason, reason)) return;
  const record = { ...before, state, reason, sinceWallMs: ctx.live.wallMs };
  ctx.durable = { ...ctx.durable, members: { ...ctx.durable.members, [name]: record } };
  emit(ctx, {
    kind: "datasource-changed",
    member: name,
    role: before.role,
    from: before.state,
    to: state,
    reason,
    ...details,
  });
}

export function nextOp(ctx: StepContext): number {
  ctx.durable = { ...ctx.durable, op: ctx.durable.op + 1 };
  return ctx.durable.op;
}

export function isRecoveringAutomatically({ durable: { plan, operation } }: Pick<ClusterState, "durable">): boolean {
  return plan?.kind === "recover" && operation?.requestedBy === "automatic";
}

export function newOperation(
  ctx: StepContext,
  op: number,
  kind: OperationRecord["kind"],
  byOperator: boolean,
): OperationRecord {
  const requestedBy = byOperator ? "operator" : "automatic";
  return { op, kind, requestedBy, state: "running", code: "", startedWallMs: ctx.live.wallMs, endedWallMs: null };
}

export function beginOperation(ctx: StepContext, op: number, kind: OperationRecord["kind"], byOperator: boolean): void {
  const record = newOperation(ctx, op, kind, byOperator);
  ctx.durable = { ...ctx.durable, operation: record };
  ctx.effects.push({ kind: "operation", record });
}

/** Records an operation that has succeeded at once, within the request. Returns its number. */
export function recordFinishedOperation(ctx: StepContext, kind: OperationRecord["kind"]): number {
  const begun = newOperation(ctx, nextOp(ctx), kind, true);
  ctx.effects.push({ kind: "operation", record: { ...begun, state: "succeeded", endedWallMs: ctx.live.wallMs } });
  return begun.op;
}

/** Records that these hosts were not seen to do their part of the running operation. Spec: COMMAND-1 */
export function recordUnconfirmedHosts(ctx: StepContext, hosts: HostName[], awaited: "work" | "start"): void {
  const { operation } = ctx.durable;
  if (!operation || hosts.length === 0) return;
  emit(ctx, { kind: "hosts-unconfirmed", hosts, awaited }, operation.op);
  ctx.durable = {
    ...ctx.durable,
    operation: { ...operation, unconfirmed: [...(operation.unconfirmed ?? []), ...hosts] },
  };
}

/** Starts a switch or recovery, and the clocks of its timeouts. Spec: SWITCH-8 */
export function setPlan(ctx: StepContext, plan: Plan): void {
  ctx.durable = { ...ctx.durable, plan };
  ctx.live = { ...ctx.live, planAt: ctx.live.at, stepAt: ctx.live.at, progressMark: 0 };
}

/** Forgets a member's last command, so that its result is not mistaken for that of the next one of the same kind. */
export function forgetCommand(ctx: StepContext, name: MemberName): void {
  const { [name]: _, ...commands } = ctx.durable.commands;
  ctx.durable = { ...ctx.durable, commands };
}

/** Moves the plan to its next step, and restarts the step's timeout. */
export function setStep(ctx: StepContext, plan: Plan): void {
  ctx.durable = { ...ctx.durable, plan };
  ctx.live = { ...ctx.live, stepAt: ctx.live.at, stepNonce: ctx.live.nonceCounter, progressMark: 0 };
}

/**
 * Ends the plan and its operation. The phase takes over the plan's operation number if that is higher, because members
 * refuse commands with a lower number than they have seen. `serving` is the primary that was seen writable after a
 * failed switch.
 */
export function endPlan(ctx: StepContext, code: OperationCode, serving: MemberName | null = null): void {
  const { plan, phase } = ctx.durable;
  if (!plan) return;
  if (plan.kind === "switch" && plan.step.kind === "undoing")
    emit(ctx, { kind: "switch-undone", op: plan.op, member: plan.primary, serving }, plan.op);
  ctx.durable = { ...ctx.durable, plan: null };
  if (phase.kind !== "founding" && phase.op < plan.op) {
    ctx.durable = { ...ctx.durable, phase: { ...phase, op: plan.op } };
  }
  endOperation(ctx, code);
}

type OperationCode = AbortCode | SwitchFailure | RecoverFailure | DurabilityFailure | "not-adoptable" | "";

/** Ends the operation under way; `code` is empty if it succeeded. */
export function endOperation(ctx: StepContext, code: OperationCode): void {
  const running = ctx.durable.operation;
  if (!running) return;
  const record: OperationRecord = {
    ...running,
    state: code === "" ? "succeeded" : "failed",
    code,
    endedWallMs: ctx.live.wallMs,
  };
  ctx.durable = { ...ctx.durable, operation: null };
  ctx.effects.push({ kind: "operation", record });
}

// The events below describe steps that Interrex does not need. They are logged for compatibility with Tungsten Cluster,
// whose console prints these steps, because operators' scripts wait for those lines. shared/protocol/transcript.ts has
// their text.

/** Logs Tungsten's savepoint line. No savepoint exists: an operation undoes its changes by steps of its own. */
export function emitSavepoint(ctx: StepContext, op: number, operation: "switch" | "failover"): void {
  emit(ctx, { kind: "savepoint-created", op, operation, wallMs: ctx.live.wallMs }, op);
}

/** Logs Tungsten's steps of a manual failover, once the winner is chosen. */
export function emitFailoverSteps(
  ctx: StepContext,
  { op, deposed }: { op: number; deposed: MemberName },
  { winner, candidates }: { winner: MemberName; candidates: readonly MemberName[] },
): void {
  for (const name of candidates) if (name !== winner) emit(ctx, { kind: "replicator-frozen", op, member: name }, op);
  emit(ctx, { kind: "most-advanced", op, member: winner }, op);
  emitSavepoint(ctx, op, "failover");
  emit(ctx, { kind: "sessions-purging", op, member: deposed }, op);
  emit(ctx, { kind: "replicator-awaited", op, member: deposed }, op);
  emit(ctx, { kind: "replicator-degraded", op, member: deposed }, op);
}
