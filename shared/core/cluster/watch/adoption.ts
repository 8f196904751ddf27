/**
 * The `adopt` command, which turns a watched dataservice into a managed one.
 *
 *   requested -> (every agent has probed again) -> offered -> (the primary's agent has begun) -> managed
 *
 * "Offered" means that the primary's agent is told to take its server over. No server is touched until the last step,
 * and the adoption is withdrawn if the other manager moves anything. After that step the operation waits for the lease
 * and for the replicas (operations/confirmations.ts). Spec: TRIAL-4, TRIAL-5
 */
import type { Problem } from "../../../domain/problems/declare.ts";
import { startWaitingForHosts, confirmationTimeoutMs } from "../operations/confirmations.ts";
import {
  beginOperation,
  emit,
  endOperation,
  nextOp,
  setIdentity,
  setPhase,
  setState,
  type StepContext,
} from "../state/context.ts";
import { startEpoch } from "../failover/new-epoch.ts";
import { parseNonceCounter } from "../identity/duplicate-agents.ts";
import {
  type ClusterResponse,
  type CommandOptions,
  refused,
  setAtOnce,
  refuseOperationUnderWay,
} from "../state/responses.ts";
import type { ClusterState, PhaseOf, SyncPolicy } from "../state/state.ts";
import { trackMembers, setWatch } from "./losses.ts";
import { isWatched, observedPrimary } from "../members/watched.ts";
import { adoptionBlockers, unseenManagers } from "./blockers.ts";
import { wasProbedInStep } from "../operations/undo-switch.ts";

export function adopt(ctx: StepContext, { force, logRequest }: CommandOptions): ClusterResponse {
  const { dataservice, operation } = ctx.durable;
  if (!isWatched(ctx)) return refused("wrong-state", `'${dataservice}' is not watched, so there is nothing to adopt`);
  if (operation !== null) return refuseOperationUnderWay(ctx);
  const [blockers, member] = [adoptionBlockers(ctx), observedPrimary(ctx)];
  if (blockers.length > 0 || member === null)
    return refused(
      "not-adoptable",
      `'${dataservice}' cannot be adopted now. ${blockers.map(describeProblem).join(" ")}`,
    );
  const vouched = unseenManagers(ctx).flatMap((problem) => problem.member ?? []);
  if (vouched.length > 0 && !force) {
    return refused(
      "needs-force",
      `Interrex cannot tell whether another manager acts on ${vouched.join(", ")}: stop every other manager, wherever it runs, and vouch for that with \`adopt --force\``,
    );
  }
  logRequest();
  const op = nextOp(ctx);
  beginOperation(ctx, op, "adopt", true);
  setWatch(ctx, { isVouched: force });
  emit(ctx, { kind: "adoption-begun", member, vouched }, op);
  const { at, nonceCounter } = ctx.live;
  ctx.live = { ...ctx.live, phaseAt: at, stepAt: at, stepNonce: nonceCounter };
  return { kind: "accepted", op };
}

/** Sets the durability that takes effect with the adoption or the bootstrap, as `create --sync` does. */
export function planDurability(ctx: StepContext, sync: SyncPolicy | null, logRequest: () => void): ClusterResponse {
  const { members, operation, syncPolicy } = ctx.durable;
  if (operation !== null) return refuseOperationUnderWay(ctx);
  const replicas = Object.values(members).filter(({ neverPrimary }) => !neverPrimary).length - 1;
  if (sync !== null && !sync.isDefault && sync.k > replicas)
    return refused("wrong-state", `${sync.k} of ${replicas} replicas cannot acknowledge: use a smaller number`);
  logRequest();
  return setAtOnce(ctx, "set-durability", (op) => {
    ctx.durable = { ...ctx.durable, durability: sync ? "sync" : "async", syncPolicy: sync ?? syncPolicy };
    emit(ctx, { kind: "durability-planned", k: sync?.k ?? 0 }, op);
  });
}

function describeProblem({ detail, remedy }: Problem): string {
  return `${detail} ${remedy}`.trim();
}

/**
 * Does all the work of a step for a watched dataservice. Returns false if the dataservice is managed, or has just
 * become so.
 */
export function advanceWatch(ctx: StepContext): boolean {
  const { watch, phase, operation } = ctx.durable;
  if (watch === undefined) return false;
  const hasBegun = phase.kind === "reigning" && (ctx.live.hosts[phase.primary]?.poll.attempted ?? 0) >= phase.epoch;
  if (hasBegun || !isWatched(ctx)) {
    endWatch(ctx);
    return false;
  }
  if (phase.kind === "reigning") withdrawIfOvertaken(ctx, phase);
  if (ctx.durable.phase.kind === "founding") trackMembers(ctx);
  if (phase.kind === "founding" && operation !== null) offerIfReady(ctx, phase, operation.op);
  return true;
}

/** When an adoption stops waiting for the agents' next reports, on the machine's clock. */
export function adoptionDeadline(state: ClusterState): number | null {
  const { watch, phase, operation } = state.durable;
  return watch && phase.kind === "founding" && operation !== null
    ? state.live.stepAt + 2 * confirmationTimeoutMs(state)
    : null;
}

function describeBlockers(state: ClusterState): string[] {
  return [...adoptionBlockers(state), ...(state.durable.watch?.isVouched ? [] : unseenManagers(state))].map(
    describeProblem,
  );
}

/** Whether the reply to the primary's poll may tell its agent to take the server over. */
export function isOfferedTo(state: ClusterState, host: string): boolean {
  const { phase } = state.durable;
  if (phase.kind !== "reigning" || phase.primary !== host) return false;
  return observedPrimary(state) === host && describeBlockers(state).length === 0;
}

/**
 * Starts the first epoch, and so offers it to the primary's agent, once every agent has probed its server again and
 * nothing blocks the adoption. That happens only during a poll of the primary, so that the `adopt` command goes out
 * with this reply. `primary` is the primary from before this step.
 */
function offerIfReady(ctx: StepContext, { primary }: PhaseOf<"founding">, op: number): void {
  const late = Object.keys(ctx.durable.members).filter((name) => !wasProbedInStep(ctx, name));
  const isTimedOut = ctx.live.at >= (adoptionDeadline(ctx) ?? 0);
  const current = observedPrimary(ctx);
  if (current !== null && current !== primary)
    return withdraw(ctx, [`The primary has moved from ${primary} to ${current}.`]);
  if (late.length > 0 && !isTimedOut) return;
  const reasons = describeBlockers(ctx);
  if (reasons.length > 0) return withdraw(ctx, reasons);
  if (isTimedOut) return withdraw(ctx, [`No new report of ${late.join(", ") || primary} has come in time.`]);
  if (ctx.live.hosts[primary]?.handledAt !== ctx.live.at) return;
  emit(ctx, { kind: "founded", primary, how: "adopt" }, op);
  startEpoch(ctx, { member: primary, parent: 0, op, how: "adopt", proof: "founded" });
}

/**
 * Withdraws the adoption if the primary's agent was told to take its server over, but the conditions for that no longer
 * hold. The epoch then stays unopened.
 *
 * This is safe only during a poll of the primary, because an agent has one poll in flight at a time. If this poll shows
 * that the agent has had a reply from this instance and has not begun to open, it will never obey an earlier reply.
 * Spec: TRIAL-5
 */
function withdrawIfOvertaken(ctx: StepContext, { primary }: PhaseOf<"reigning">): void {
  const host = ctx.live.hosts[primary];
  if (
    host?.handledAt !== ctx.live.at ||
    parseNonceCounter(ctx.live, host.poll.nonce) === null ||
    isOfferedTo(ctx, primary)
  )
    return;
  const reasons = describeBlockers(ctx);
  withdraw(ctx, reasons.length > 0 ? reasons : [`${primary} is no longer the primary.`]);
  ctx.durable = { ...ctx.durable, commands: {}, syncSets: [] };
  setPhase(ctx, { kind: "founding", primary, isForced: false });
}

function withdraw(ctx: StepContext, reasons: string[]): void {
  emit(ctx, { kind: "adoption-withdrawn", reasons }, ctx.durable.op);
  endOperation(ctx, "not-adoptable");
}

/** Makes the dataservice managed. From now on each member must keep the system identifier that it has reported. */
function endWatch(ctx: StepContext): void {
  const { watch: _, ...durable } = ctx.durable;
  const { operation, phase, policy } = durable;
  ctx.durable = durable;
  for (const name of Object.keys(durable.members))
    setIdentity(ctx, name, { systemId: ctx.live.hosts[name]?.poll.server?.systemId ?? null });
  if (operation?.kind !== "adopt" || phase.kind !== "reigning") return;
  ctx.durable = { ...ctx.durable, operation: null };
  startWaitingForHosts(ctx, { kind: "adoption", primary: phase.primary }, operation);
  // Only AUTOMATIC brings a replica ONLINE by itself, so in the other policies it is done here.
  if (policy === "automatic") return;
  for (const name of Object.keys(durable.members))
    if (name !== phase.primary) setState(ctx, name, "online", { kind: "none" });
}
