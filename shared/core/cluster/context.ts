/**
 * The context of one step. States passed in and out are never mutated. Within a step these few functions replace its
 * parts by new objects, so that a comparison of references shows whether anything durable has changed.
 */
import { stateReasonsEqual, type State, type StateReason } from "../../domain/datasource.ts";
import type { HostName, MemberName } from "../../domain/names.ts";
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
 * Reports an event. With `op` it also goes into the transcript of the operation under way, or of operation `op` if
 * there is none. An operation keeps its first number, while its later attempts carry higher ones.
 */
export function emit(ctx: StepContext, reason: LogEvent, op?: number): void {
  ctx.events.push(reason);
  if (op === undefined) return;
  ctx.effects.push({ kind: "transcript", op: ctx.durable.operation?.op ?? op, entry: reason });
}

/** Reports an event once per coordinator instance: for obstacles that every poll would meet again. */
export function emitOnce(ctx: StepContext, reason: LogEvent, op?: number): void {
  const key = JSON.stringify(reason);
  if (ctx.live.reported.includes(key)) return;
  ctx.live = { ...ctx.live, reported: [...ctx.live.reported, key].slice(-100) };
  emit(ctx, reason, op);
}

export function setPhase(ctx: StepContext, phase: Phase): void {
  const { live, durable } = ctx;
  const endNonce = isOver(phase) && !isOver(durable.phase) ? live.nonceCounter : live.endNonce;
  ctx.durable = { ...durable, phase };
  ctx.live = { ...live, phaseAt: live.at, endNonce };
}

function isOver({ kind }: Phase): boolean {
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

/** Sets a member's state, and reports that if anything has changed. */
export function setState(
  ctx: StepContext,
  name: MemberName,
  state: State,
  reason: StateReason,
  more: { isLeaseLost?: true } = {},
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
    ...more,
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

/** Records an operation that is finished with the command that asked for it. */
export function tellOperation(ctx: StepContext, kind: OperationRecord["kind"]): number {
  const begun = newOperation(ctx, nextOp(ctx), kind, true);
  ctx.effects.push({ kind: "operation", record: { ...begun, state: "succeeded", endedWallMs: ctx.live.wallMs } });
  return begun.op;
}

/** Notes that what the operation under way declares will not be known to hold for these hosts. Spec: COMMAND-1 */
export function noteUnconfirmed(ctx: StepContext, hosts: HostName[], awaited: "work" | "start"): void {
  const { operation } = ctx.durable;
  if (!operation || hosts.length === 0) return;
  emit(ctx, { kind: "hosts-unconfirmed", hosts, awaited }, operation.op);
  ctx.durable = {
    ...ctx.durable,
    operation: { ...operation, unconfirmed: [...(operation.unconfirmed ?? []), ...hosts] },
  };
}

/** Spec: SWITCH-8 */
export function setPlan(ctx: StepContext, plan: Plan): void {
  ctx.durable = { ...ctx.durable, plan };
  ctx.live = { ...ctx.live, planAt: ctx.live.at, stepAt: ctx.live.at, progressMark: 0 };
}

/** Begins the plan's next step, and its time. */
export function setStep(ctx: StepContext, plan: Plan): void {
  ctx.durable = { ...ctx.durable, plan };
  ctx.live = { ...ctx.live, stepAt: ctx.live.at, stepNonce: ctx.live.nonceCounter, progressMark: 0 };
}

/**
 * Ends the plan and its operation. Members have obeyed the plan's number, so later commands of this reign carry at
 * least that number. `serving` is the primary that was seen to serve after a switch had failed.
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

// Events for steps that do not exist here. The console that operators know shows an operation in more steps than this
// coordinator takes, and their scripts wait for those lines (`shared/protocol/transcript.ts` words them).

/** There is no savepoint: an operation undoes its changes by steps of its own. */
export function emitSavepoint(ctx: StepContext, op: number, operation: "switch" | "failover"): void {
  emit(ctx, { kind: "savepoint-created", op, operation, wallMs: ctx.live.wallMs }, op);
}

/** Reports the steps of a failover that an operator asked for, once its winner is chosen. */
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
