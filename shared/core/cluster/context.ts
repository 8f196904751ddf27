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
  reasons: LogEvent[];
  confirm: boolean;
}

export function beginWork(state: ClusterState): StepContext {
  return { ...state, effects: [], reasons: [], confirm: false };
}

export function member(work: StepContext, name: MemberName): MemberRecord {
  const record = work.durable.members[name];
  if (!record) throw new Error(`no member ${name}`);
  return record;
}

export function identity(work: StepContext, host: HostName): Identity {
  const record = work.durable.identities[host];
  if (!record) throw new Error(`no host ${host}`);
  return record;
}

/**
 * Reports an event. With `op` it also goes into the transcript of the operation under way, or of operation `op` if
 * there is none. An operation keeps its first number, while its later attempts carry higher ones.
 */
export function emit(work: StepContext, reason: LogEvent, op?: number): void {
  work.reasons.push(reason);
  if (op === undefined) return;
  work.effects.push({ kind: "transcript", op: work.durable.operation?.op ?? op, entry: reason });
}

/** Reports an event once per coordinator instance: for obstacles that every poll would meet again. */
export function emitOnce(work: StepContext, reason: LogEvent, op?: number): void {
  const key = JSON.stringify(reason);
  if (work.live.reported.includes(key)) return;
  work.live = { ...work.live, reported: [...work.live.reported, key].slice(-100) };
  emit(work, reason, op);
}

export function setPhase(work: StepContext, phase: Phase): void {
  const { live, durable } = work;
  const endNonce = isOver(phase) && !isOver(durable.phase) ? live.nonceCounter : live.endNonce;
  work.durable = { ...durable, phase };
  work.live = { ...live, phaseAt: live.at, endNonce };
}

function isOver({ kind }: Phase): boolean {
  return kind === "collecting" || kind === "vacant";
}

export function setIdentity(work: StepContext, host: HostName, patch: Partial<Identity>): void {
  const identities = { ...work.durable.identities, [host]: { ...identity(work, host), ...patch } };
  work.durable = { ...work.durable, identities };
}

export function setMember(work: StepContext, name: MemberName, patch: Partial<MemberRecord>): void {
  const members = { ...work.durable.members, [name]: { ...member(work, name), ...patch } };
  work.durable = { ...work.durable, members };
}

export function setHost(work: StepContext, host: HostName, patch: Partial<LiveHost>): void {
  const known = work.live.hosts[host];
  if (!known) throw new Error(`nothing heard of ${host}`);
  work.live = { ...work.live, hosts: { ...work.live.hosts, [host]: { ...known, ...patch } } };
}

/** Sets a member's state, and reports that if anything has changed. */
export function setState(work: StepContext, name: MemberName, state: State, reason: StateReason): void {
  const before = member(work, name);
  if (before.state === state && stateReasonsEqual(before.reason, reason)) return;
  setMember(work, name, { state, reason, sinceWallMs: work.live.wallMs });
  emit(work, { kind: "datasource-changed", member: name, role: before.role, from: before.state, to: state, reason });
}

export function nextOp(work: StepContext): number {
  work.durable = { ...work.durable, op: work.durable.op + 1 };
  return work.durable.op;
}

export function beginOperation(
  work: StepContext,
  op: number,
  kind: OperationRecord["kind"],
  byOperator: boolean,
): void {
  const record: OperationRecord = {
    op,
    kind,
    requestedBy: byOperator ? "operator" : "automatic",
    state: "running",
    code: "",
    startedWallMs: work.live.wallMs,
    endedWallMs: null,
  };
  work.durable = { ...work.durable, operation: record };
  work.effects.push({ kind: "operation", record });
}

/** Records an operation that is finished with the command that asked for it. */
export function tellOperation(work: StepContext, kind: OperationRecord["kind"]): number {
  const op = nextOp(work);
  const { wallMs } = work.live;
  work.effects.push({
    kind: "operation",
    record: {
      op,
      kind,
      requestedBy: "operator",
      state: "succeeded",
      code: "",
      startedWallMs: wallMs,
      endedWallMs: wallMs,
    },
  });
  return op;
}

/** Spec: SWITCH-8 */
export function setPlan(work: StepContext, plan: Plan): void {
  work.durable = { ...work.durable, plan };
  work.live = { ...work.live, planAt: work.live.at, stepAt: work.live.at, copyMark: 0 };
}

/** Begins the plan's next step, and its time. */
export function setStep(work: StepContext, plan: Plan): void {
  work.durable = { ...work.durable, plan };
  work.live = { ...work.live, stepAt: work.live.at, stepNonce: work.live.nonceCounter, copyMark: 0 };
}

/**
 * Ends the plan and its operation. Members have obeyed the plan's number, so later commands of this reign carry at
 * least that number. `serving` is the primary that was seen to serve after a switch had failed.
 */
export function endPlan(work: StepContext, code: OperationCode, serving: MemberName | null = null): void {
  const { plan, phase } = work.durable;
  if (!plan) return;
  if (plan.kind === "switch" && plan.step.kind === "undoing")
    emit(work, { kind: "switch-undone", op: plan.op, member: plan.primary, serving }, plan.op);
  work.durable = { ...work.durable, plan: null };
  if (phase.kind !== "founding" && phase.op < plan.op) {
    work.durable = { ...work.durable, phase: { ...phase, op: plan.op } };
  }
  endOperation(work, code);
}

type OperationCode = AbortCode | SwitchFailure | RecoverFailure | DurabilityFailure | "";

/** Ends the operation under way; `code` is empty if it succeeded. */
export function endOperation(work: StepContext, code: OperationCode): void {
  const running = work.durable.operation;
  if (!running) return;
  const record: OperationRecord = {
    ...running,
    state: code === "" ? "succeeded" : "failed",
    code,
    endedWallMs: work.live.wallMs,
  };
  work.durable = { ...work.durable, operation: null };
  work.effects.push({ kind: "operation", record });
}

// Events for steps that do not exist here. The console that operators know shows an operation in more steps than this
// coordinator takes, and their scripts wait for those lines (`shared/protocol/transcript.ts` words them).

/** There is no savepoint: an operation undoes its changes by steps of its own. */
export function emitSavepoint(work: StepContext, op: number, operation: "switch" | "failover"): void {
  emit(work, { kind: "savepoint-created", op, operation, wallMs: work.live.wallMs }, op);
}

/** Reports the steps of a failover that an operator asked for, once its winner is chosen. */
export function emitFailoverSteps(
  work: StepContext,
  { op, deposed }: { op: number; deposed: MemberName },
  { winner, candidates }: { winner: MemberName; candidates: readonly MemberName[] },
): void {
  for (const name of candidates) if (name !== winner) emit(work, { kind: "replicator-frozen", op, member: name }, op);
  emit(work, { kind: "most-advanced", op, member: winner }, op);
  emitSavepoint(work, op, "failover");
  emit(work, { kind: "sessions-purging", op, member: deposed }, op);
  emit(work, { kind: "replicator-awaited", op, member: deposed }, op);
  emit(work, { kind: "replicator-degraded", op, member: deposed }, op);
}
