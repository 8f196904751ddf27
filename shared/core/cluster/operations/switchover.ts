/**
 * The switch: a planned change of the primary.
 *
 *   preparing -> holding -> settling -> draining -> flushing -> stopping -> returning
 *        `----------`-----------`-----------`-----------`-> undoing
 *
 * `settling` and `draining` return to `holding` if a transaction seems to wait for a held client (drain-rounds.ts).
 *
 * Up to `flushing`, undoing a switch only lifts the session block: the reign continues, and only the terminated sessions
 * notice. From `stopping` on, the old primary must be opened in a new epoch instead. The successor's epoch is started
 * only when the target has everything that the stopped server wrote.
 */
import {
  emitSavepoint,
  emit,
  emitOnce,
  endPlan,
  recordUnconfirmedHosts,
  setHost,
  setPhase,
  setPlan,
  setState,
  setStep,
  type StepContext,
} from "../state/context.ts";
import { coversPosition, isNearlyCaughtUp, parseLsn, type Position, positionNumber } from "../../../domain/position.ts";
import { type CommandResult, type ConnectorReport, isInRecovery } from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { parseBlockResult } from "../../../domain/session-block.ts";
import { LONG_TRANSACTION_MS } from "../../../domain/transactions.ts";
import {
  isReporting,
  isOnline,
  isPossibleSuccessor,
  isStoppedByHost,
  activePrimary,
  streamsFrom,
} from "../members/datasources.ts";
import { findDirectSessions } from "../members/direct-sessions.ts";
import type { SwitchFailure } from "../state/events.ts";
import { isBarred } from "../identity/barred-hosts.ts";
import { isMemberUnreachable, evaluateReach } from "../members/reach.ts";
import { isSlowToAnswer } from "../members/replication.ts";
import type { ClusterState, SwitchPlan, SwitchStep } from "../state/state.ts";
import { beginNextRound, findConnectorStallMs, isLettingClientsIn } from "./drain-rounds.ts";
import { emitLostSlots, warnOfSlots, warnOfUnloggedTables } from "./unreplicated.ts";
import {
  beginStage,
  extraWaitMs,
  emitOpenTransactions,
  getPreparingStage,
  handlePrepareResult,
} from "./long-transactions.ts";
import {
  areSessionsLeaving,
  areSessionsParked,
  emitSessionsMoved,
  isSavingSessions,
  extendWhileSaving,
  unpreparedHosts,
} from "./moving-sessions.ts";
import { mayBeBusyWithSwitch, mayBeBlocked, servingPrimary, wasProbedInStep } from "./undo-switch.ts";
import { nearestTargets, getSite } from "../members/sites.ts";
import { countUnlogged } from "../members/unlogged.ts";
import { requestProfiles } from "../members/profiles.ts";
import { hasTargetStopped, evaluateSwitchTarget, withMildestDefects } from "./alike-target.ts";

/**
 * How long to wait for the startup packets of connections that were admitted just before connectors began to make new
 * clients wait.
 */
const SETTLE_MS = 30;
/**
 * How long the target may be without a stream while it reconnects, for example to change to its own replication
 * account. It retries after a second. Spec: SWITCH-1
 */
const TARGET_RECONNECT_MS = 1_500;
/** How long the switch waits for the old primary to stream, before it completes without it. */
const RETURN_TIMEOUT_MS = 30_000;

/**
 * Advances a switch as far as the members' reports allow. The reign continues until the step `stopping`, so a failure
 * before that step only has to let clients in again. Spec: SWITCH-1
 */
export function advanceSwitch(ctx: StepContext, plan: SwitchPlan): void {
  const { step } = plan;
  if (step.kind === "settling") extendWhileSaving(ctx);
  const waited = ctx.live.at - ctx.live.stepAt;
  const isBeforeStop = isUndoable(step);
  if (isBeforeStop && ctx.live.at - ctx.live.planAt >= ctx.durable.settings.switchMs + extraWaitMs(step)) {
    return rollBack(ctx, plan, "switch-timed-out");
  }
  if (isBeforeStop && isTargetLost(ctx, plan)) return rollBack(ctx, plan, "target-lost");
  if (isBeforeStop && hasTargetStopped(ctx, plan)) return rollBack(ctx, plan, "target-not-applying");
  switch (step.kind) {
    case "preparing":
      return isSavingSessions(ctx) ? advanceSavingSessions(ctx, plan, waited) : prepare(ctx, plan, waited);
    case "holding":
      return hold(ctx, plan, waited);
    case "settling":
      return settle(ctx, plan, waited);
    case "draining":
      return drain(ctx, plan, waited);
    case "flushing":
      return flush(ctx, plan, { until: step.until, waited });
    case "stopping":
      return;
    case "returning":
      return advanceReturning(ctx, plan, waited);
    case "undoing":
      return advanceUndo(ctx, plan, { code: step.code, waited });
  }
}

/** Begins a switch as part of operation `op`, which is under way. */
export function beginSwitchTo(ctx: StepContext, switching: Omit<SwitchPlan, "kind" | "step">): void {
  const { op, primary: member, target } = switching;
  emitChosen(ctx, op, target);
  const sessions = findDirectSessions(ctx);
  if (sessions.length > 0) emit(ctx, { kind: "direct-sessions", op, member, sessions }, op);
  requestProfiles(ctx, "forSwitch");
  setPlan(ctx, { kind: "switch", ...switching, step: { kind: "preparing" } });
}

function emitChosen(ctx: StepContext, op: number, member: MemberName): void {
  const position = ctx.live.hosts[member]?.poll.server?.position;
  if (!position) return;
  const { lsn, timeline } = position;
  emit(ctx, { kind: "candidate-chosen", op, member, lsn, timeline }, op);
}

/** Whether a replica can be the target of a switch. */
export function canSwitchTo(state: ClusterState, name: MemberName, primary: MemberName): boolean {
  if (isMemberUnreachable(state, name) || isBarred(state, name)) return false;
  return isPossibleSuccessor(state, name) && streamsFrom(state, name, primary) && !isStoppedByHost(state, name);
}

/**
 * Picks the replica that can take over soonest: of those with the mildest defects, the one that has applied most.
 * Returns null if none can take over.
 */
export function bestTarget(state: ClusterState, names: readonly MemberName[], primary: MemberName): MemberName | null {
  const eligible = names.filter((name) => canSwitchTo(state, name, primary) && countUnlogged(state, name) === 0);
  return mostApplied(state, withMildestDefects(state, nearestTargets(state, eligible), primary));
}

function mostApplied(state: ClusterState, names: readonly MemberName[]): MemberName | null {
  const { members } = state.durable;
  const appliedBy = (name: MemberName): number => state.live.hosts[name]?.poll.server?.applied ?? -1;
  const [best = null] = names.toSorted(
    (a, b) => appliedBy(b) - appliedBy(a) || (members[b]?.priority ?? 0) - (members[a]?.priority ?? 0),
  );
  return best;
}

/** When a switch must be checked even if no poll arrives, on the coordinator's clock (`live.at`). */
export function switchDeadlines(state: ClusterState, { step, noKill }: SwitchPlan): number[] {
  const { durable, live } = state;
  const { catchUpMs, drainMs, flushMs, switchMs } = durable.settings;
  const switchDeadline = live.planAt + switchMs;
  switch (step.kind) {
    case "preparing":
      if (isSavingSessions(state)) return [live.stepAt + extraWaitMs(step)];
      return [switchDeadline, live.stepAt + catchUpMs].map((at) => at + extraWaitMs(step));
    case "holding":
      return [switchDeadline, live.stepAt + holdLimitMs(durable.settings)];
    case "settling":
      return [live.stepAt + SETTLE_MS + (areSessionsLeaving(state) ? drainMs : 0)];
    case "draining":
      return [switchDeadline, live.stepAt + drainLimitMs(durable.settings, noKill)];
    case "flushing":
      return [switchDeadline, live.stepAt + flushMs];
    case "returning":
      return [live.stepAt + RETURN_TIMEOUT_MS];
    case "undoing":
      return [live.stepAt + blockForMs(durable.settings)];
    case "stopping":
      return [];
  }
}

/** Whether connectors make new connections wait at this step. */
export function isHolding(step: SwitchStep): boolean {
  if (step.kind === "undoing") return step.isOpen !== true;
  return step.kind !== "preparing" && step.kind !== "returning";
}

/**
 * How long the primary's session block lasts before it ends by itself. All steps up to the stop must fit into it.
 * Without an end, a coordinator that vanishes during a switch would lock clients out. The agent also ends the block at
 * once when it can no longer watch it. Spec: SWITCH-1
 */
export function blockForMs({ drainMs, flushMs }: ClusterState["durable"]["settings"]): number {
  return drainMs + 2 * flushMs;
}

/** Whether a switch at this step can be undone without a new epoch, and is not being undone yet. */
export function isUndoable({ kind }: SwitchStep): boolean {
  return kind !== "stopping" && kind !== "returning" && kind !== "undoing";
}

/**
 * Begins to undo a switch. Only called before the stop, while the reign continues and nothing can be lost.
 * Spec: SWITCH-1
 */
export function rollBack(ctx: StepContext, plan: SwitchPlan, code: SwitchFailure): void {
  const { op, primary, step } = plan;
  emit(ctx, { kind: "switch-rolled-back", op, member: primary, step: step.kind, code }, op);
  const isOpen = !mayBeBlocked(ctx, plan);
  setStep(ctx, { ...plan, step: { kind: "undoing", code, ...(isOpen && { isOpen }) } });
}

/**
 * Ends an undone switch once the session block is lifted and the primary has been probed again. Without such a report
 * it waits until the block has expired, and then does not tell the operator that a primary serves. Spec: SWITCH-9
 */
function advanceUndo(
  ctx: StepContext,
  plan: SwitchPlan,
  { code, waited }: { code: SwitchFailure; waited: number },
): void {
  const primary = activePrimary(ctx);
  // After a stop, the switch ends only when the next reign has opened.
  if (primary === null) return;
  const isBusy = primary === plan.primary && mayBeBusyWithSwitch(ctx, plan);
  const isConfirmed = wasProbedInStep(ctx, primary) && !isBusy;
  if (!isConfirmed && waited < blockForMs(ctx.durable.settings)) return;
  if (isBusy) recordUnconfirmedHosts(ctx, [primary], "work");
  emit(ctx, { kind: "operation-unlocked", op: plan.op, policy: ctx.durable.policy }, plan.op);
  endPlan(ctx, code, isConfirmed ? servingPrimary(ctx, plan, code) : null);
}

/**
 * Whether the target cannot take over. A target that a new coordinator instance has not heard yet is not lost. One
 * whose server misses a probe, as on a busy host, is waited for: for two poll intervals and their timeouts.
 * Spec: SWITCH-1
 */
function isTargetLost(ctx: StepContext, { primary, target }: SwitchPlan): boolean {
  const host = ctx.live.hosts[target];
  if (!isOnline(ctx, target) || isStoppedByHost(ctx, target)) return true;
  if (host === undefined) return false;
  if (!isReporting(ctx, target)) return true;
  // A missed probe is tolerated. That is safe, because the primary is not stopped until the target is seen to stream
  // again.
  if (isSlowToAnswer(ctx, target)) return false;
  const receiver = host.poll.server?.receiver;
  // MariaDB and MySQL have no receiver while their agent changes the replication account.
  const isTrying = receiver?.state === "none" || (receiver?.state === "ended" && receiver.upstream === primary);
  const isReconnecting = isTrying && isInRecovery(host.poll.server?.report) && host.stalledAt !== null;
  if (isReconnecting) return ctx.live.at - (host.stalledAt ?? 0) >= TARGET_RECONNECT_MS;
  return !streamsFrom(ctx, target, primary);
}

function prepare(ctx: StepContext, plan: SwitchPlan, waited: number): void {
  // If no member can connect to the target, no replica could follow it after its promotion. Spec: REACH-3
  const reach = evaluateReach(ctx, plan.target);
  if (reach === "unreached") return rollBack(ctx, plan, "target-unreachable");
  if (!checkTarget(ctx, plan)) return;
  const result = findCommandResult(ctx, plan.primary, { kind: "prepare", op: plan.op });
  const decision = hasCommandEnded(result) ? handlePrepareResult(ctx, plan, result) : null;
  if (decision === "staged") return;
  if (decision !== null && decision !== "ready") return rollBack(ctx, plan, decision);
  const stage = getPreparingStage(plan.step);
  // If lag is counted in transactions, a target looks nearly caught up even with one long transaction left to apply. So
  // if the switch has waited for long transactions, the target must have applied all of them.
  const isReady = stage?.kind === "applying" ? hasTargetAll(ctx, plan, stage.until) : decision === "ready";
  if (isReady && reach === "reached" && isTargetNear(ctx, plan)) {
    if (plan.savesIdleSessions || unpreparedHosts(ctx).length === 0) return beginHold(ctx, plan);
    // If the primary's host is stopping its server, it waits only a limited time for the switch, so connectors get less
    // time to save sessions.
    const forMs = ctx.durable.settings.switchMs / (isStoppedByHost(ctx, plan.primary) ? 4 : 1);
    return void beginStage(ctx, { ...plan, savesIdleSessions: true }, { kind: "saving-sessions", forMs });
  }
  if (waited >= ctx.durable.settings.catchUpMs + extraWaitMs(plan.step)) rollBack(ctx, plan, "catch-up-timed-out");
}

/**
 * Waits for connectors to save their idle sessions. Sessions that are not saved in time are saved during the hold.
 * Spec: KEEP-7
 */
function advanceSavingSessions(ctx: StepContext, plan: SwitchPlan, waited: number): void {
  if (unpreparedHosts(ctx).length > 0 && waited < extraWaitMs(plan.step)) return;
  // After a longer wait the primary must prepare again, because a transaction may have become long and the checkpoint
  // old. Spec: KEEP-7
  if ((waited < LONG_TRANSACTION_MS || isStoppedByHost(ctx, plan.primary)) && isTargetNear(ctx, plan))
    beginHold(ctx, plan);
  else beginStage(ctx, plan);
}

function beginHold(ctx: StepContext, plan: SwitchPlan): void {
  emitSavepoint(ctx, plan.op, "switch");
  if (!plan.isUpgrade) warnOfReaders(ctx, plan);
  warnOfUnloggedTables(ctx, plan);
  setStep(ctx, { ...plan, ...warnOfSlots(ctx, plan), step: { kind: "holding" } });
}

/**
 * Warns how many read-only sessions on the target will be cut. A primary serves no readers, so connectors cut those
 * that they cannot move.
 */
function warnOfReaders(ctx: StepContext, { op, target: member }: SwitchPlan): void {
  const count = Object.values(ctx.live.hosts)
    .flatMap(({ poll }) => (isReporting(ctx, poll.host) ? (poll.connector?.forecast?.wouldCut ?? []) : []))
    .reduce((sum, cut) => sum + (cut.target === member ? cut.count : 0), 0);
  if (count > 0) emit(ctx, { kind: "readers-cut", op, member, count }, op);
}

/**
 * Checks the target's defects, and returns true if the switch may continue with it. Returns false while profiles are
 * awaited, and if this check has undone the switch or chosen another target. Spec: ALIKE-3
 */
function checkTarget(ctx: StepContext, plan: SwitchPlan): boolean {
  const { op, primary, target } = plan;
  // Only replicas in the target's site can replace it, because the operator may have named that site.
  const others = Object.keys(ctx.durable.members)
    .filter((name) => name !== primary && getSite(ctx, name) === getSite(ctx, target))
    .filter((name) => canSwitchTo(ctx, name, primary) && countUnlogged(ctx, name) === 0);
  const best = (names: MemberName[]) => mostApplied(ctx, withMildestDefects(ctx, names, primary));
  const decision = evaluateSwitchTarget(ctx, plan, { others, best });
  if (decision.kind === "refuse") rollBack(ctx, plan, decision.code);
  if (decision.kind === "retarget") {
    emitChosen(ctx, op, decision.target);
    setStep(ctx, { ...plan, target: decision.target });
  }
  return decision.kind === "continue";
}

/**
 * Whether the target can catch up within moments. Only then do connectors make new clients wait, because that wait
 * lasts until the target has caught up. Spec: SWITCH-3
 */
function isTargetNear(ctx: StepContext, { primary, target }: SwitchPlan): boolean {
  const source = ctx.live.hosts[primary]?.poll.server;
  const server = ctx.live.hosts[target]?.poll.server;
  if (!source?.position || !server?.position || !streamsFrom(ctx, target, primary)) return false;
  const reached = Math.min(positionNumber(server.position), server.applied ?? -Infinity);
  return isNearlyCaughtUp(source.position, reached);
}

/**
 * Waits until every reporting connector makes new connections wait, so that clients get no errors when the primary
 * blocks sessions. A connector that is not reporting admits nobody once its route to the primary expires.
 * Spec: SWITCH-2
 */
function hold(ctx: StepContext, plan: SwitchPlan, waited: number): void {
  const admitting = Object.entries(ctx.live.hosts)
    .filter(([name, { poll }]) => isReporting(ctx, name) && mayAdmitClients(ctx, name, poll.connector?.state))
    .map(([name]) => name);
  const isOverdue = waited >= holdLimitMs(ctx.durable.settings);
  const isEntering = Object.keys(ctx.live.hosts).some(
    (name) => isReporting(ctx, name) && isLettingClientsIn(ctx, name, plan),
  );
  if (isEntering && !isOverdue) return;
  if (admitting.length === 0) return setStep(ctx, { ...plan, step: { kind: "settling" } });
  if (!isOverdue) return;
  emit(ctx, { kind: "connectors-holding", op: plan.op, waitedFor: admitting }, plan.op);
  rollBack(ctx, plan, "hold-timed-out");
}

/**
 * Whether a connector may still admit clients. Its report can be outdated: since then an operator may have put it
 * online, or a reply may have told it to stop making clients wait. Spec: SWITCH-2
 */
function mayAdmitClients(
  { durable, live }: StepContext,
  host: HostName,
  state: ConnectorReport["state"] | undefined,
): boolean {
  if (state === "on-hold") return live.hosts[host]?.writersRoute?.hold === false;
  return state === "online" || (state === "offline" && durable.identities[host]?.connectorOrder === "online");
}

function holdLimitMs({ pollMs, pollTimeoutMs }: ClusterState["durable"]["settings"]): number {
  return 3 * (pollMs + pollTimeoutMs);
}

/**
 * The step `settling`: waits for connectors with `keep_sessions` to save their sessions, which they do as each
 * transaction ends. That wait is deducted from `drainMs`, so that clients do not wait for the same transactions twice.
 * Spec: KEEP-2
 */
function settle(ctx: StepContext, plan: SwitchPlan, waited: number): void {
  const { drainMs } = ctx.durable.settings;
  const stalledMs = findConnectorStallMs(ctx, plan, waited);
  if (stalledMs !== null) return beginNextRound(ctx, plan, { stalledMs });
  if (waited < SETTLE_MS + (areSessionsLeaving(ctx) ? drainMs : 0)) return;
  if (plan.noKill && areSessionsLeaving(ctx)) return rollBack(ctx, plan, "open-transactions");
  const isKeeping = Object.values(ctx.live.hosts).some(({ poll }) => poll.connector?.sessions !== undefined);
  const usedMs = Math.min(drainMs, Math.floor(waited - SETTLE_MS));
  emitOnce(ctx, { kind: "sessions-purging", op: plan.op, member: plan.primary }, plan.op);
  setStep(ctx, { ...plan, step: { kind: "draining", ...(isKeeping && { usedMs }) } });
}

/**
 * The step `draining`: waits until the primary has ended all client sessions. Only then is the position final that the
 * target must reach. Spec: SWITCH-3
 */
function drain(ctx: StepContext, plan: SwitchPlan, waited: number): void {
  const { op, primary } = plan;
  const result = findCommandResult(ctx, primary, { kind: "shut", op });
  const position = ctx.live.hosts[primary]?.poll.server?.position;
  if (hasCommandEnded(result) && result.outcome === "done" && position) {
    const { ended, hasSuccessorAll, stalledMs } = parseBlockResult(result.value);
    emitOpenTransactions(ctx, plan, result, { fate: "terminated" });
    if (stalledMs !== undefined) return beginNextRound(ctx, plan, { stalledMs, ended });
    emit(ctx, { kind: "sessions-purged", op, member: primary, count: ended + (plan.rounds?.ended ?? 0) }, op);
    emit(ctx, { kind: "transactions-flushing", op, member: primary }, op);
    // The target has confirmed over its replication stream that it has all the log, so there is no need to wait for the
    // target's next poll.
    if (hasSuccessorAll && isTargetNear(ctx, plan)) return stop(ctx, plan);
    return setStep(ctx, { ...plan, step: { kind: "flushing", until: position } });
  }
  if (hasCommandEnded(result) && result.outcome !== "done") {
    emitOpenTransactions(ctx, plan, result, { fate: "terminated" });
    return rollBack(ctx, plan, "drain-failed");
  }
  if (waited >= drainLimitMs(ctx.durable.settings, plan.noKill))
    rollBack(ctx, plan, plan.noKill ? "open-transactions" : "drain-failed");
}

/** The timeout of the step `draining`. With `noKill` no transaction is terminated, so none needs time to roll back. */
function drainLimitMs({ drainMs, flushMs }: ClusterState["durable"]["settings"], noKill = false): number {
  return noKill ? Math.max(drainMs, flushMs) : drainMs + flushMs;
}

/**
 * The step `flushing`: waits until the target has flushed and applied everything. Up to here, a slow target only means
 * that the switch is undone. After the stop, undoing it would need a new epoch. Spec: SWITCH-3
 */
function flush(ctx: StepContext, plan: SwitchPlan, { until, waited }: { until: Position; waited: number }): void {
  if (hasTargetAll(ctx, plan, until) && streamsFrom(ctx, plan.target, plan.primary)) return stop(ctx, plan);
  if (waited >= ctx.durable.settings.flushMs) rollBack(ctx, plan, "flush-timed-out");
}

function hasTargetAll(ctx: StepContext, { target }: SwitchPlan, until: Position): boolean {
  const server = ctx.live.hosts[target]?.poll.server;
  const isApplied = (server?.applied ?? -1) >= Number(parseLsn(until.lsn));
  return !!server?.position && coversPosition(server.position, until) && isApplied;
}

/** Stops the primary. From here on, the switch can be undone only by opening the old primary in a new epoch. */
function stop(ctx: StepContext, plan: SwitchPlan): void {
  const { phase } = ctx.durable;
  if (phase.kind !== "reigning") return;
  setStep(ctx, { ...plan, step: { kind: "stopping" } });
  setPhase(ctx, { kind: "deposing", epoch: phase.epoch, primary: plan.primary, op: plan.op, cause: "switch" });
}

/**
 * The step `returning`: waits until the old primary streams, connectors have restored their saved sessions, and clients
 * can commit. After `RETURN_TIMEOUT_MS` the switch ends anyway, and fails only if the new primary does not serve.
 * Spec: SWITCH-7
 */
function advanceReturning(ctx: StepContext, plan: SwitchPlan, waited: number): void {
  const { op, primary, target } = plan;
  const isBack = streamsFrom(ctx, primary, target);
  if (isBack) markOldPrimaryOnline(ctx, primary);
  else if (!isStoppedByHost(ctx, primary)) {
    if (waited < RETURN_TIMEOUT_MS) return;
    emit(ctx, { kind: "prior-primary-not-back", op, member: primary }, op);
  }
  const isOpen = isReporting(ctx, target) && ctx.live.hosts[target]?.poll.server?.phase === "open";
  const isServing = isOpen && (isStoppedByHost(ctx, primary) || canServe(ctx, target));
  if ((areSessionsParked(ctx) || !isServing) && waited < RETURN_TIMEOUT_MS) return;
  emitSessionsMoved(ctx, op);
  emitLostSlots(ctx, plan);
  if (!isServing) return endPlan(ctx, "target-not-serving");
  emit(ctx, { kind: "switch-completed", op, member: target }, op);
  endPlan(ctx, "");
}

/** Marks the old primary ONLINE. The time that its server took to start must not count as stalled replication. */
function markOldPrimaryOnline(ctx: StepContext, name: MemberName): void {
  const replay = ctx.live.hosts[name]?.replay;
  if (replay) setHost(ctx, name, { replay: { ...replay, stillMs: 0 } });
  setState(ctx, name, "online", { kind: "none" });
}

/**
 * Whether clients can commit on the new primary, judging by its replicas. Returns false if too few stream to
 * acknowledge, or if replicas try to connect and none succeeds. Spec: REACH-3
 */
function canServe(state: ClusterState, target: MemberName): boolean {
  const { members, durability, syncPolicy, syncTold } = state.durable;
  const reporting = Object.keys(members).filter((name) => name !== target && isReporting(state, name));
  const streaming = reporting.filter((name) => streamsFrom(state, name, target));
  const isTrying = (name: MemberName): boolean => {
    const { report, receiver } = state.live.hosts[name]?.poll.server ?? {};
    return isInRecovery(report) && receiver?.state === "ended" && receiver.upstream === target;
  };
  if (streaming.length === 0 && reporting.some((name) => isTrying(name))) return false;
  // With `degrade` the sync set shrinks to the replicas that stream, so commits do not hang.
  if (durability !== "sync" || syncPolicy.onLoss === "degrade") return true;
  const { k = 0, members: set = [] } = syncTold[target] ?? {};
  return streaming.filter((name) => set.includes(name)).length >= k;
}

/** A member's result for its newest command, if that is of this kind and operation. */
export function findCommandResult(
  { durable, live }: ClusterState,
  name: MemberName,
  { kind, op }: { kind: string; op: number },
): CommandResult | null {
  const command = durable.commands[name];
  if (command?.kind !== kind || command.op !== op) return null;
  return live.hosts[name]?.poll.results.find((result) => result.id === command.id) ?? null;
}

/** Whether a command has ended, successfully or not. */
export function hasCommandEnded(result: CommandResult | null): result is CommandResult {
  return result !== null && result.outcome !== "accepted";
}
