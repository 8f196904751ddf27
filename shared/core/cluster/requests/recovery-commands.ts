/** Operators' commands to recover members. */
import type { MemberName } from "../../../domain/names.ts";
import { type ClusterResponse, type CommandOptions, refused } from "../state/responses.ts";
import { isReporting, isReplicating, isStoppedByHost, activePrimary, streamsFrom } from "../members/datasources.ts";
import { removeFromElectorate } from "../lease/electorate.ts";
import { hasDuplicateAgent, refusedAsDuplicate, resolveDuplicate } from "../identity/duplicate-agents.ts";
import { hasReplayFailed } from "../members/replication.ts";
import type { MemberRecord, PhaseOf, RecoverPlan } from "../state/state.ts";
import { assertReignOver, retryElection, beginReopening } from "../failover/no-primary.ts";
import {
  type StepContext,
  emit,
  beginOperation,
  endOperation,
  nextOp,
  recordUnconfirmedHosts,
  setIdentity,
  setState,
} from "../state/context.ts";
import { beginRecoveryPlan } from "../operations/recovery-plan.ts";

/**
 * Handles `recover`: brings back every member that is out of service, one after the other. Without a primary it can
 * only promote a member that an operator has chosen with `datasource M welcome --force`. Spec: RECOVER-4
 */
export function recoverAll(ctx: StepContext, logRequest: () => void): ClusterResponse {
  const { members, phase, policy } = ctx.durable;
  logRequest();
  const op = nextOp(ctx);
  beginOperation(ctx, op, "recover", true);
  emit(ctx, { kind: "service-recovering", op }, op);
  emit(ctx, { kind: "operation-locked", op, policy }, op);
  const primary = activePrimary(ctx);
  if (primary === null) {
    emit(ctx, { kind: "operation-unlocked", op, policy }, op);
    if (phase.kind === "vacant" && phase.welcomed !== null) {
      const attempt = { kind: "recover", cause: "retry", byOperator: true, isForced: true } as const;
      retryElection(ctx, phase, { ...attempt, target: phase.welcomed });
      return { kind: "accepted", op };
    }
    emit(ctx, { kind: "no-active-primary", op }, op);
    endOperation(ctx, "no-active-primary");
    return { kind: "accepted", op };
  }
  const needsRecovery = ({ name, state }: MemberRecord) =>
    name !== primary &&
    (state === "failed" || state === "shunned" || isHalted(ctx, name) || isPartlyRecovered(ctx, name, primary));
  const all = Object.values(members).filter(needsRecovery);
  const recoverable = all.filter(({ name }) => !isStoppedByHost(ctx, name));
  recordUnconfirmedHosts(
    ctx,
    all.filter((record) => !recoverable.includes(record)).map(({ name }) => name),
    "start",
  );
  const onlyShunned = recoverable.filter((record) => isMerelyShunned(ctx, record, primary));
  for (const { name } of onlyShunned) endExclusion(ctx, name, op);
  const [first, ...waiting] = recoverable.filter((record) => !onlyShunned.includes(record)).map(({ name }) => name);
  if (first === undefined) {
    emit(ctx, { kind: "service-recovered", op, count: onlyShunned.length }, op);
    emit(ctx, { kind: "operation-unlocked", op, policy }, op);
    endOperation(ctx, "");
    return { kind: "accepted", op };
  }
  beginRecovery(ctx, { op, first, waiting, isWhole: true, recovered: onlyShunned.map(({ name }) => name) });
  return { kind: "accepted", op };
}

/** Refuses `--in-place` if the member's agent or engine cannot do that. Spec: RECOVER-6 */
export function refuseInPlace(
  ctx: StepContext,
  name: MemberName,
  how: "recover" | "provision",
): ClusterResponse | null {
  const poll = ctx.live.hosts[name]?.poll;
  if (!poll) return refused("not-supported", `--in-place needs a reporting agent on '${name}'`);
  if (how === "provision" || poll?.server?.engine === "postgres") return null;
  const remedy = `\`datasource ${name} provision --in-place\` deletes its data, and then clones`;
  return refused("not-supported", `only PostgreSQL can be rewound: ${remedy}`);
}

export function isDataMissing(ctx: StepContext, name: MemberName): boolean {
  const troubles = ctx.live.hosts[name]?.poll.server?.health.troubles ?? [];
  return isReporting(ctx, name) && troubles.some(({ code }) => code === "data-missing");
}

export function refuseMissingData(name: MemberName): ClusterResponse {
  const remedy = "mount its volume, or make it an empty directory of the server's account if the data is lost for good";
  return refused("wrong-state", `the data directory of '${name}' does not exist: ${remedy}`);
}

/** Recovers one member. With force, this also lets an agent back in that has lost its state. Spec: RECOVER-4 */
export function recoverOne(
  ctx: StepContext,
  record: MemberRecord,
  { force, logRequest }: CommandOptions,
  isInPlace = false,
): ClusterResponse {
  const { name, state } = record;
  const unable = isInPlace && refuseInPlace(ctx, name, "recover");
  if (unable) return unable;
  if (isDataMissing(ctx, name)) return refuseMissingData(name);
  const primary = activePrimary(ctx);
  if (primary === name && force) {
    return refused(
      "primary-is-live",
      `'${name}@${ctx.durable.dataservice}' is still the primary as far as the coordinator knows: wait until its lease has ended or, if its host is dead, run \`failover --force\``,
    );
  }
  const hasTwoAgents = hasDuplicateAgent(ctx, name);
  if (hasTwoAgents && !force) return refusedAsDuplicate(ctx, name);
  // An ONLINE member has nothing to recover. Force overrides that if its agent is not reporting, because ONLINE may
  // then be outdated.
  if (
    state === "online" &&
    record.replicator === undefined &&
    !isHalted(ctx, name) &&
    !(force && !isReporting(ctx, name))
  )
    return refused("wrong-state", `'${name}@${ctx.durable.dataservice}' is ONLINE: there is nothing to recover`);
  logRequest();
  const { phase } = ctx.durable;
  if (hasTwoAgents) resolveDuplicate(ctx, name);
  // Of two agents for one member, the remaining one may be the copy, which does not know the promises that the original
  // gave. So the member is removed from the electable ones. That is unnecessary for the last primary, which has given
  // no promises.
  const isLast = phase.kind === "vacant" && phase.deposed === name;
  if (hasTwoAgents && !isLast) removeFromElectorate(ctx, name);
  if (phase.kind === "vacant" && phase.deposed === name) return reopenLastPrimary(ctx, phase, force);
  const op = nextOp(ctx);
  beginOperation(ctx, op, "datasource-recover", true);
  if (primary === null) {
    emit(ctx, { kind: "no-active-primary", op }, op);
    endOperation(ctx, "no-active-primary");
  } else if (isMerelyShunned(ctx, record, primary)) {
    endExclusion(ctx, name, op);
    endOperation(ctx, "");
  } else {
    beginRecovery(ctx, {
      op,
      first: name,
      waiting: [],
      isWhole: false,
      recovered: [],
      ...(isInPlace && { isInPlace }),
    });
    if (force) setIdentity(ctx, name, { readmitOp: op });
  }
  return { kind: "accepted", op };
}

/**
 * Whether an automatic recovery has left this member OFFLINE because it was interrupted, for example by the `recover`
 * command that is being handled.
 */
function isPartlyRecovered(ctx: StepContext, name: MemberName, primary: MemberName): boolean {
  return ctx.durable.members[name]?.state === "offline" && name in ctx.live.rejoins && !streamsFrom(ctx, name, primary);
}

/**
 * Whether a member's server or replay has stopped. The member can still be ONLINE then: after a replay error, or in
 * MAINTENANCE.
 */
function isHalted(ctx: StepContext, name: MemberName): boolean {
  return ctx.live.hosts[name]?.poll.server?.report.state === "stopped" || hasReplayFailed(ctx, name);
}

/**
 * Starts the last primary, which has no successor, and opens it again in a new epoch. The operation waits while the
 * start makes progress. `cancel` ends that wait, and the server continues to start. Spec: RECOVER-4
 */
function reopenLastPrimary(ctx: StepContext, phase: PhaseOf<"vacant">, force: boolean): ClusterResponse {
  const { deposed } = phase;
  setState(ctx, deposed, "offline", { kind: "none" });
  const attempt = { kind: "datasource-recover", cause: "operator-restart", byOperator: true, isForced: false } as const;
  // With `force`, the operator asserts that the old reign is over. That matters because `force` also readmits an agent
  // that has lost its state (`readmitOp` below). Readmission removes the member from the electable ones, and it can
  // then be elected at once only with this assertion.
  const proof = force ? assertReignOver(ctx, phase) : phase.proof;
  const op = beginReopening(ctx, { ...phase, proof }, { ...attempt, target: deposed });
  emit(ctx, { kind: "recovery-started", op, member: deposed }, op);
  if (force) setIdentity(ctx, deposed, { readmitOp: op });
  return { kind: "accepted", op };
}

/**
 * Whether the member is a replica that an operator has shunned, and that still replicates. Such a member needs no
 * repair. Spec: RECOVER-4
 */
function isMerelyShunned(
  ctx: StepContext,
  { name, role, reason, replicator }: MemberRecord,
  primary: MemberName,
): boolean {
  if (replicator !== undefined || !isReporting(ctx, name)) return false;
  return role === "replica" && reason.kind === "manually-shunned" && isReplicating(ctx, name, primary);
}

/** Ends an operator's `shun` or `fail` of a member. The member becomes OFFLINE, not yet ONLINE. */
export function endExclusion(ctx: StepContext, name: MemberName, op: number): void {
  setState(ctx, name, "offline", { kind: "none" });
  emit(ctx, { kind: "datasource-set", op, member: name, to: "offline" }, op);
}

function beginRecovery(
  ctx: StepContext,
  {
    first,
    ...plan
  }: Pick<RecoverPlan, "op" | "waiting" | "isWhole" | "recovered" | "isInPlace"> & { first: MemberName },
): void {
  beginRecoveryPlan(ctx, { ...plan, member: first, step: { kind: "verifying", isRebuilt: false } });
}
