/** The transitions of a configuration change: from step to step, from member to member, on failure and at its end. */
import type { ConfigChange, ConfigEvent, ConfigFailure, ConfigStep } from "../../../domain/config-change.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isSameVersion } from "../../../domain/server-config.ts";
import type { StepContext } from "../state/context.ts";
import { isReporting, isOnline, isReplicating, isStoppedByHost, activePrimary } from "../members/datasources.ts";
import type { LogEvent } from "../state/events.ts";
import { isUndoable, rollBack } from "../operations/switchover.ts";
import type { ClusterState, OperationRecord } from "../state/state.ts";
import { getConfigState, setConfig } from "./orders.ts";

export interface ConfigFault {
  code: ConfigFailure;
  member: MemberName | null;
  detail: string;
}

/**
 * The timeout of each step. For `restarting` it limits only the wait until the restart can begin. The restart itself is
 * an operation with its own timeouts.
 */
export const STEP_TIMEOUTS_MS: Record<ConfigStep["kind"], number> = {
  trying: 180_000,
  applying: 60_000,
  restarting: 30_000,
  streaming: 30_000,
  verifying: 60_000,
  stopping: 150_000,
};

/**
 * When the current step times out, on the machine's clock. If another instance of the coordinator began the step, the
 * timeout counts from this instance's start.
 */
export function stepDeadline({ live }: ClusterState, { since, step }: ConfigChange): number {
  const isThisInstance = since.generation === live.generation && since.at <= live.originAt + live.at;
  return (isThisInstance ? since.at - live.originAt : 0) + STEP_TIMEOUTS_MS[step.kind];
}

export function configDeadline(state: ClusterState): number | null {
  const { change } = getConfigState(state);
  return change && stepDeadline(state, change);
}

export function currentMoment({ live }: ClusterState): ConfigChange["since"] {
  return { generation: live.generation, at: live.originAt + live.at, nonce: live.nonceCounter };
}

export function enterStep(ctx: StepContext, change: ConfigChange, step: ConfigStep): void {
  setConfig(ctx, { change: { ...change, step, serial: change.serial + 1, since: currentMoment(ctx) } });
}

/**
 * Logs an event, and adds it to the transcript of the configuration change. `emit` would add it to the transcript of a
 * restart or failover that runs at the same time.
 */
export function emitConfigEvent(ctx: StepContext, entry: Extract<ConfigEvent | LogEvent, { op: number }>): void {
  ctx.events.push(entry);
  ctx.effects.push({ kind: "transcript", op: entry.op, entry });
}

export function toOperationRecord({ op, kind, startedWallMs }: ConfigChange): OperationRecord {
  return { op, kind, requestedBy: "operator", state: "running", code: "", startedWallMs, endedWallMs: null };
}

/** Whether a replica is ONLINE and replicating, so that it can show whether a document works. */
export function canTestConfig(state: ClusterState, name: MemberName, primary: MemberName): boolean {
  const isAvailable = isOnline(state, name) && isReporting(state, name) && !isStoppedByHost(state, name);
  return isAvailable && state.durable.members[name]?.replicator === undefined && isReplicating(state, name, primary);
}

/** Whether the running operation is a restart or switch that this change has started. */
export function isOwnOperation({ durable: { operation } }: ClusterState, { step }: ConfigChange): boolean {
  return "op" in step && step.op !== null && step.op === operation?.op;
}

/** Whether the change's document has become the current one. From then on, a failure does not undo the change. */
export function isCommitted(state: ClusterState, { document }: ConfigChange): boolean {
  return isSameVersion(getConfigState(state).current, document);
}

export function commitConfig(ctx: StepContext, change: ConfigChange): void {
  if (!isCommitted(ctx, change)) setConfig(ctx, { current: change.document, previous: getConfigState(ctx).current });
}

/**
 * Fails a change and starts to undo it. From now on, every reply tells its member to apply the previous document. The
 * remaining steps only restart and verify the members. If the change is already being undone, a further fault only
 * skips the member whose turn it is.
 *
 * The primary is not switched for the undo. A replica that wins a failover meanwhile is told to apply the previous
 * document before its promotion. One whose server is being restarted is no candidate until it runs again.
 * Spec: CONFIG-4
 */
export function failConfigChange(ctx: StepContext, change: ConfigChange, { code, member, detail }: ConfigFault): void {
  const { op, step, reached } = change;
  const { number } = change.failure === null ? change.document : getConfigState(ctx).current;
  if (code !== "cancelled") emitConfigEvent(ctx, { kind: "config-failed", op, number, member, code, detail });
  if (change.failure !== null) return nextMember(ctx, change);
  if (isCommitted(ctx, change) || code === "coordinator-restored") return endChange(ctx, { ...change, failure: code });
  const { plan } = ctx.durable;
  if (isOwnOperation(ctx, change) && plan?.kind === "switch" && isUndoable(plan.step)) rollBack(ctx, plan, "cancelled");
  const undoing = { ...change, failure: code, waiting: reached.toReversed() };
  enterStep(ctx, undoing, { kind: "stopping", op: "op" in step ? step.op : null });
}

/**
 * Begins the next member's turn, or ends the change. A replica that can no longer test the document is skipped, and
 * gets it later.
 */
export function nextMember(ctx: StepContext, change: ConfigChange): void {
  const [member, ...waiting] = change.waiting;
  if (member === undefined) return endChange(ctx, change);
  const [rest, primary] = [{ ...change, waiting }, activePrimary(ctx)];
  const step = { kind: "applying", member, isRestarted: false } as const;
  if (change.failure !== null) return enterStep(ctx, rest, step);
  // The primary must never be the first server to run with a document.
  if (member === primary && change.proved.length === 0)
    return failConfigChange(ctx, change, {
      code: "config-failed",
      member: null,
      detail: "no replica is left to test the change on",
    });
  const hasNotPolledYet = member in ctx.durable.members && !ctx.live.hosts[member];
  if (member !== primary && !hasNotPolledYet && (primary === null || !canTestConfig(ctx, member, primary)))
    return nextMember(ctx, rest);
  enterStep(ctx, { ...rest, reached: [...change.reached, member] }, step);
}

function endChange(ctx: StepContext, change: ConfigChange): void {
  const { op, failure, reached, proved, restored } = change;
  const isInForce = isCommitted(ctx, change) && reached.length > 0;
  const outcome = failure === null ? "completed" : isInForce ? "kept" : reached.length > 0 ? "undone" : "unchanged";
  const unconfirmed = Object.keys(ctx.durable.members).filter((name) =>
    isInForce ? !proved.includes(name) : reached.includes(name) && !restored.includes(name),
  );
  setConfig(ctx, { change: null });
  // A coordinator with an outdated state does not know which document the members have, so it reports no outcome.
  if (failure !== "coordinator-restored")
    emitConfigEvent(ctx, {
      kind: "config-ended",
      op,
      number: getConfigState(ctx).current.number,
      outcome,
      unconfirmed,
    });
  const record: OperationRecord = {
    ...toOperationRecord(change),
    state: failure === null ? "succeeded" : "failed",
    code: failure ?? "",
    endedWallMs: ctx.live.wallMs,
    ...(unconfirmed.length > 0 && { unconfirmed }),
  };
  ctx.effects.push({ kind: "operation", record });
}
