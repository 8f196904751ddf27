/**
 * Decides which command each member gets. With every poll, the member's goal is derived again from the phase and from
 * its report. The command keeps its id until the member has answered, so that the member recognises a repetition.
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import {
  type Command,
  type Endpoint,
  type LogPoint,
  type MemberServerReport,
  type Peer,
  type Poll,
  type Upstream,
  isInRecovery,
  type AutomaticRebuild,
  type InPlace,
  type TransactionOrder,
} from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { computeMinPauseMs } from "../../../domain/pauses.ts";
import type { ProofKind } from "../../../domain/reign.ts";
import { buildStreamName } from "../../../domain/host-replacement.ts";
import { mustWaitForTail } from "../failover/salvage.ts";
import { budgetDelayMs } from "../failover/budget.ts";
import {
  buildCandidates,
  findCatchUpSource,
  eligibleMembers,
  freezeMode,
  whyIneligible,
} from "../failover/candidates.ts";
import { shouldFollowEarly } from "../failover/early-follow.ts";
import { hasCompleteLog } from "../failover/final-log.ts";
import { isReceivingRest, STOP_TIMEOUT_MS } from "../failover/handover.ts";
import { mustInquireEarly } from "../failover/inquiry.ts";
import { hasDiverged, isRejoinPlanned, isStoppedByHost, activePrimary, staysFrozen } from "../members/datasources.ts";
import { isRemovalConfirmed } from "../lease/electorate.ts";
import { mustStayStopped, mustWaitForOldRoutes } from "../failover/old-routes.ts";
import { isGrantedElsewhere } from "../lease/relocated-agents.ts";
import { isWaitingForDelay } from "../members/replication.ts";
import type { AbortCode } from "../state/events.ts";
import {
  UPSTREAM_CHECK_TIMEOUT_MS,
  type PhaseOf,
  type RecoverPlan,
  type Salvage,
  type SwitchPlan,
} from "../state/state.ts";
import { mustCancelCopy } from "../operations/auto-rebuild.ts";
import { withDemotion } from "../operations/demotion.ts";
import { withStallLimit } from "../operations/drain-rounds.ts";
import { getPreparingStage, transactionOrder } from "../operations/long-transactions.ts";
import { isSavingSessions } from "../operations/moving-sessions.ts";
import { hasCommandEnded, findCommandResult, blockForMs } from "../operations/switchover.ts";
import { mayBeBusyWithSwitch, mayBePreparing } from "../operations/undo-switch.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { findLogProblem } from "../identity/lost-log.ts";
import { missingQuorums } from "../durability/sync-sets.ts";
import { type StepContext, emit, emitOnce, member, setHost, setIdentity, identity } from "../state/context.ts";
import { mayWin } from "../members/sites.ts";
import { isAdopting } from "../operations/confirmations.ts";
import { isHeldByUpgrade } from "../state/upgrade-holds.ts";

/** A command is sent again after this long, if no poll has reported its receipt. */
const REPEAT_MS = 500;
/** If a command has ended and its goal is still not met, a new one is given after this long. */
const RETRY_MS = 2_000;
/** How long a member with less log than before gets to read its own log before it is told to stream. */
const READ_OWN_LOG_MS = 3_000;
/**
 * The first pause before a stopped server is started again. It doubles each time, up to `RESTART_MAX_MS`.
 * Spec: POLICY-1
 */
const RESTART_FIRST_MS = 1_000;
const RESTART_MAX_MS = 60_000;

const DEADLINES_MS = {
  adopt: 5_000,
  follow: 5_000,
  freeze: 2_000,
  fence: 2_000,
  start: 60_000,
  // This covers a clean shutdown and a start.
  restart: 120_000,
  cancel: 2_000,
  reopen: 2_000,
} as const;

type Goal =
  | { kind: "adopt" | "reopen" | "start" | "restart" | "cancel" }
  | { kind: "prepare"; transactions?: TransactionOrder }
  | { kind: "provision"; upstream: Upstream; fromBackup?: true; automatic?: AutomaticRebuild; inPlace?: InPlace }
  | { kind: "fence"; patienceMs: number }
  | { kind: "shut"; drainMs: number; heir: MemberName }
  | { kind: "ask-upstream"; upstream: Upstream }
  | { kind: "rebuild"; upstream: Upstream; fork: LogPoint; automatic?: AutomaticRebuild; inPlace?: InPlace }
  | { kind: "fetch-tail"; from: Peer; until: LogPoint }
  | { kind: "promote"; proof: ProofKind; timeline: number }
  | { kind: "freeze"; proof: ProofKind }
  | { kind: "follow"; upstream: Upstream };

/** Returns the commands for the reply to `poll`, and marks them as sent. */
export function commandsFor(ctx: StepContext, poll: Poll): Command[] {
  const { server, host: name } = poll;
  if (!server) return [];
  recordResults(ctx, poll);
  const goal = isHeldByUpgrade(ctx, name)
    ? upgradeGoal(ctx, name, server)
    : (deriveGoal(ctx, name, server) ?? hostStartGoal(ctx, poll));
  if (!goal) return [];
  if ((goal.kind === "start" || goal.kind === "restart") && isStoppedByHost(ctx, name)) return [];
  // A rebuild or a restart starts the server too.
  if (goal.kind !== "fence" && goal.kind !== "cancel" && mustStayStopped(ctx, name)) return [];
  const command = findOrIssueCommand(ctx, name, goal);
  if (!command || !isDue(ctx, poll, command)) return [];
  setHost(ctx, name, { sent: { id: command.id, at: ctx.live.at } });
  if (command.kind === "start") recordStartAttempt(ctx, name);
  // `rebuildOp` allows the agent to report a new data directory id. It is set again each time the command is sent: an
  // agent that died after its rebuild runs the repeated command too, and its second new id would otherwise be refused.
  if (command.kind === "rebuild" || command.kind === "provision") setIdentity(ctx, name, { rebuildOp: command.op });
  ctx.confirm = true;
  return [withStallLimit(ctx, withDemotion(ctx, poll, command))];
}

/** Whether a command tells a member to open in the current epoch. */
export function isPromotion(command: Command): boolean {
  return command.kind === "promote" || command.kind === "adopt";
}

/**
 * Derives what a member should do next; null if nothing. A plan takes precedence over the phase. Only the fence of a
 * switch gets time for a clean shutdown; any other fence is immediate. Spec: SWITCH-5
 */
function deriveGoal(ctx: StepContext, name: MemberName, server: MemberServerReport): Goal | null {
  const { phase } = ctx.durable;
  const planned = plannedGoal(ctx, name, server);
  if (planned !== "defer-to-phase") return planned === "wait" ? null : planned;
  if (mustCancelCopy(ctx, name)) return fenceIfWritable(ctx, name, server) ?? { kind: "cancel" };
  switch (phase.kind) {
    case "founding":
      return null;
    case "reigning":
      if (phase.primary === name) return openingGoal(ctx, phase, server) ?? cancelPreparationGoal(ctx, name);
      return replicaGoal(ctx, phase, name, server) ?? earlyUpstreamCheckGoal(ctx, phase, name, server);
    case "deposing":
      if (phase.primary !== name) return fenceIfWritable(ctx, name, server);
      return { kind: "fence", patienceMs: phase.cause === "switch" ? STOP_TIMEOUT_MS : 0 };
    case "collecting":
      return fenceIfWritable(ctx, name, server) ?? electingGoal(ctx, phase, name, server);
    case "vacant":
      return fenceIfWritable(ctx, name, server) ?? startingGoal(ctx, phase, name, server);
  }
}

/** A host that is between two major versions gets jobs instead of commands, except to start the converted server. */
function upgradeGoal(ctx: StepContext, name: MemberName, server: MemberServerReport): Goal | null {
  const { upgrade } = ctx.durable;
  // The agent refuses to start a directory that it has last seen empty.
  const isConverted = upgrade?.step.kind === "starting" && upgrade.step.isSeen;
  const mustStart = isConverted && server.report.state === "stopped";
  return fenceIfWritable(ctx, name, server) ?? (mustStart ? { kind: "start" } : null);
}

/**
 * Returns `reopen` if the primary is still preparing for a switch that has ended, which can happen while the primary is
 * silent. Otherwise it would go on waiting for transactions or terminating them. Spec: CANCEL-1
 */
function cancelPreparationGoal(ctx: StepContext, primary: MemberName): Goal | null {
  return ctx.durable.plan?.kind !== "switch" && mayBePreparing(ctx, primary) ? { kind: "reopen" } : null;
}

/**
 * Returns `start` if somebody has run `systemctl start` on the host. That starts the server read-only in every policy
 * and state, as a person could by hand. It waits only for a failover, or the member's own recovery, to end.
 * Spec: SERVICE-3
 */
function hostStartGoal(ctx: StepContext, { host, hostOrder, server }: Poll): Goal | null {
  const { phase, plan } = ctx.durable;
  if (hostOrder !== "start" || server?.report.state !== "stopped" || server.isDamaged) return null;
  const isSettled = phase.kind === "vacant" || (phase.kind === "reigning" && phase.opened && phase.primary !== host);
  return isSettled && !(plan?.kind === "recover" && plan.member === host) ? restartGoal(ctx, host, true) : null;
}

/** What the plan (a switch or a recovery) requires of a member. */
function plannedGoal(ctx: StepContext, name: MemberName, server: MemberServerReport): Goal | "wait" | "defer-to-phase" {
  const { plan, phase } = ctx.durable;
  // No plan gives commands while the replicas are frozen because the primary is silent (`isSuspected`). A command could
  // make a frozen replica follow again, and it would then acknowledge commits while it counts as frozen.
  if (phase.kind !== "reigning" || !phase.opened || phase.isSuspected || !plan) return "defer-to-phase";
  if (plan.kind === "recover")
    return plan.member === name ? (recoveryGoal(ctx, plan, name, server) ?? "wait") : "defer-to-phase";
  if (plan.primary !== name) return "defer-to-phase";
  return switchGoal(ctx, plan) ?? "defer-to-phase";
}

function switchGoal(ctx: StepContext, plan: SwitchPlan): Goal | null {
  const { step, op, primary, target } = plan;
  const { settings } = ctx.durable;
  const heir = buildStreamName(target, identity(ctx, target).streamTag);
  switch (step.kind) {
    case "preparing":
      if (
        isSavingSessions(ctx) ||
        getPreparingStage(step)?.kind === "applying" ||
        hasCommandEnded(findCommandResult(ctx, primary, { kind: "prepare", op }))
      )
        return null;
      return { kind: "prepare", ...transactionOrder(step, settings) };
    case "draining":
      if (hasCommandEnded(findCommandResult(ctx, primary, { kind: "shut", op }))) return null;
      // With `noKill`, `drainMs` is set longer than the session block lasts, so that the agent never reaches the point
      // of terminating transactions. This works with agents of every version.
      if (plan.noKill) return { kind: "shut", drainMs: 2 * blockForMs(settings), heir };
      return { kind: "shut", drainMs: Math.max(0, settings.drainMs - (step.usedMs ?? 0)), heir };
    case "undoing":
      return mayBeBusyWithSwitch(ctx, plan) ? { kind: "reopen" } : null;
    case "holding":
    case "settling":
    case "flushing":
    case "stopping":
    case "returning":
      return null;
  }
}

function recoveryGoal(ctx: StepContext, plan: RecoverPlan, name: MemberName, server: MemberServerReport): Goal | null {
  const fence = fenceIfWritable(ctx, name, server);
  if (fence) return fence;
  const upstream = primaryUpstream(ctx);
  const automatic = "automatic" in plan.step && { automatic: plan.step.automatic };
  const inPlace = "inPlace" in plan.step && { inPlace: plan.step.inPlace };
  switch (plan.step.kind) {
    case "verifying": {
      const isStarted = hasCommandEnded(findCommandResult(ctx, name, { kind: "start", op: plan.op }));
      return server.report.state === "stopped" && !server.isDamaged && !isStarted ? { kind: "start" } : null;
    }
    case "rebuilding": {
      const isAnswered = hasCommandEnded(findCommandResult(ctx, name, { kind: "rebuild", op: plan.op }));
      return upstream && !isAnswered
        ? { kind: "rebuild", upstream, fork: plan.step.fork, ...automatic, ...inPlace }
        : null;
    }
    case "following": {
      if (!upstream) return null;
      const isTried = findCommandResult(ctx, name, { kind: "follow", op: plan.op })?.outcome === "done";
      const mustFollow = !followsAlready(ctx, name, { server, upstream }) || (!isTried && hasStoppedThread(server));
      return mustFollow ? { kind: "follow", upstream } : null;
    }
    case "provisioning": {
      const source = getUpstream(ctx, plan.step.source);
      const isAnswered = hasCommandEnded(findCommandResult(ctx, name, { kind: "provision", op: plan.op }));
      const { fromBackup } = plan.step;
      return source && !isAnswered
        ? { kind: "provision", upstream: source, ...automatic, ...inPlace, ...(fromBackup && { fromBackup }) }
        : null;
    }
    case "restarting":
      return hasCommandEnded(findCommandResult(ctx, name, { kind: "restart", op: plan.op }))
        ? null
        : { kind: "restart" };
    case "cancelling":
      return hasCommandEnded(findCommandResult(ctx, name, { kind: "cancel", op: plan.op })) ? null : { kind: "cancel" };
  }
}

/**
 * Whether a replication thread of MariaDB or MySQL has stopped. A `follow` starts both threads again, and undoes any
 * manual change of the source. Spec: RECOVER-5
 */
function hasStoppedThread({ engine, receiver, health }: MemberServerReport): boolean {
  const isApplying = !health.troubles.some(({ code }) => code === "replay-failed" || code === "replay-paused");
  return engine !== "postgres" && (receiver.state !== "streaming" || !isApplying);
}

/** The address from which replicas stream the running primary's log. */
function primaryUpstream(ctx: StepContext): Upstream | null {
  const primary = activePrimary(ctx);
  return primary === null ? null : getUpstream(ctx, primary);
}

/** The address of a member's server; null until its agent has reported it. */
function getUpstream(ctx: StepContext, name: MemberName): Upstream | null {
  const { endpoint } = member(ctx, name);
  return endpoint && { member: name, ...endpoint };
}

function openingGoal(ctx: StepContext, phase: PhaseOf<"reigning">, { report }: MemberServerReport): Goal | null {
  const place = ctx.live.hosts[phase.primary]?.poll.place ?? null;
  if (phase.opened || isGrantedElsewhere(ctx, phase.epoch, place)) return null;
  if (phase.how === "adopt") return { kind: "adopt" };
  // No election has chosen the member for a local epoch, so only the member itself may open in it.
  if (ctx.durable.reigns.at(-1)?.isLocal) return null;
  // A restarted server may have less log than it was elected with, and that is known only once it has started
  // (Spec: OPEN-11).
  if (report.state === "starting" || mustWaitForOldRoutes(ctx, phase)) return null;
  return { kind: "promote", proof: phase.proof, timeline: phase.timeline };
}

/**
 * Fences a writable server, because only the primary may write. A server whose agent only observes it is left alone,
 * unless this member had a reign that was ended without its release. Until that fence, the operator who asserted the
 * end of the reign is responsible for there being only one writer.
 *
 * That includes a first primary that was never taken over: its server must be kept down until then.
 * Spec: POLICY-3, FENCE-3
 */
function fenceIfWritable(ctx: StepContext, name: MemberName, server: MemberServerReport): Goal | null {
  if (server.report.state !== "running" || !server.report.writable) return null;
  if (server.phase === "observing" && !owesRelease(ctx, name)) return null;
  return { kind: "fence", patienceMs: 0 };
}

function owesRelease(ctx: StepContext, name: MemberName): boolean {
  // While a watched dataservice is being adopted, its former cluster manager may have just promoted this server.
  // Spec: TRIAL-5
  if (isAdopting(ctx)) return true;
  const { reigns, phase } = ctx.durable;
  const last = reigns.findLast((reign) => reign.member === name)?.epoch ?? 0;
  const hasEnded = phase.kind === "collecting" || phase.kind === "vacant" || ctx.durable.epoch > last;
  return last > 0 && hasEnded && identity(ctx, name).released < last;
}

/**
 * The goal of a member that is not the primary, during a reign: normally to run and to follow the primary. An old
 * primary, a diverged member and one that an operator has excluded are not told to follow, because they may have writes
 * that the primary lacks or must stay out. Spec: CHOOSE-9, STATE-4
 */
function replicaGoal(
  ctx: StepContext,
  phase: PhaseOf<"reigning">,
  name: MemberName,
  server: MemberServerReport,
): Goal | null {
  const fence = fenceIfWritable(ctx, name, server);
  if (fence) return fence;
  // While a rebuild is under way, or after a failed one, there is no server to start or to repoint.
  if (server.isDamaged) return null;
  const record = member(ctx, name);
  if (record.replicator !== undefined && isInRecovery(server.report) && phase.opened && !phase.isSuspected)
    return replicatorGoal(ctx, phase, name);
  if (!phase.opened && !shouldFollowEarly(ctx, name)) return null;
  // A shunned replica keeps replicating, but is not repointed to a primary that it never followed.
  if ((record.role === "primary" && phase.opened) || record.state === "shunned" || isSetByOperator(record.reason))
    return null;
  if (server.report.state === "stopped") return mayRestart(ctx, name) ? restartGoal(ctx, name) : null;
  if (!isInRecovery(server.report)) return null;
  if (phase.isSuspected) {
    const { receiver } = server;
    const isFrozen = receiver.state === "frozen" && receiver.op === phase.op;
    return isFrozen ? null : { kind: "freeze", proof: "revoked" };
  }
  const upstream = getUpstream(ctx, phase.primary);
  if (!upstream || followsAlready(ctx, name, { server, upstream }) || hasDiverged(ctx, name)) return null;
  if (isStillReading(ctx, name)) return null;
  return wasRepointedInMaintenance(ctx, name, upstream) ? null : { kind: "follow", upstream };
}

/**
 * Carries out an operator's `replicator offline` or `online`. A frozen member gives no promise, so the freeze waits
 * until the primary no longer needs one from it. Otherwise an outage of the coordinator could stop the primary.
 * Spec: REPLICATOR-1, REPLICATOR-2
 */
function replicatorGoal(ctx: StepContext, { primary }: PhaseOf<"reigning">, name: MemberName): Goal | null {
  if (member(ctx, name).replicator === "offline")
    return staysFrozen(ctx, name) || !isRemovalConfirmed(ctx, name, primary)
      ? null
      : { kind: "freeze", proof: "asserted" };
  const upstream = isStillReading(ctx, name) ? null : getUpstream(ctx, primary);
  return upstream && { kind: "follow", upstream };
}

/**
 * Whether a member has less log than before, and may still find the rest in its own files. It must not stream yet: it
 * would receive the rest within milliseconds, and nobody would notice that its data directory is an older copy
 * (Spec: ID-14).
 */
function isStillReading(ctx: StepContext, name: MemberName): boolean {
  if (findLogProblem(ctx, name) !== "log-unread") return false;
  const stalledAt = ctx.live.hosts[name]?.stalledAt ?? ctx.live.at;
  return ctx.live.at - stalledAt < READ_OWN_LOG_MS;
}

/**
 * Whether a replica was already repointed to this primary in MAINTENANCE. That is done only once per reign, so that
 * later changes by its operator are not undone. Spec: CHOOSE-9
 */
function wasRepointedInMaintenance(ctx: StepContext, name: MemberName, upstream: Upstream): boolean {
  if (ctx.durable.policy !== "maintenance") return false;
  const last = ctx.durable.commands[name];
  const isSame = last?.kind === "follow" && sameUpstream(last.upstream, upstream);
  return isSame && hasCommandEnded(findCommandResult(ctx, name, { kind: "follow", op: getCommandOp(ctx, name) }));
}

/** Whether a member streams from `upstream`, or keeps trying to at its present address. */
function followsAlready(
  ctx: StepContext,
  name: MemberName,
  { server, upstream }: { server: MemberServerReport; upstream: Upstream },
): boolean {
  const { receiver, health } = server;
  // A server keeps reporting a stream from a vanished address until its own timeout, so the agent's connection test
  // takes precedence over that report. Spec: CHOOSE-9
  if (health.unreached && !sameEndpoint(health.unreached, upstream)) return false;
  if (server.phase === "observing" || (receiver.state !== "streaming" && receiver.state !== "ended")) return false;
  if (receiver.upstream !== upstream.member) return false;
  return receiver.state === "streaming" || !triesOldAddress(ctx, name, upstream);
}

/**
 * Whether a member without a stream is trying an old address of its upstream. If its last command was `follow`, that
 * command shows the address. Otherwise this is assumed once the stream has been missing for `silentMs`. Spec: CHOOSE-9
 */
function triesOldAddress(ctx: StepContext, name: MemberName, upstream: Upstream): boolean {
  const last = ctx.durable.commands[name];
  if (last?.kind === "follow")
    return last.upstream.member === upstream.member && !sameEndpoint(last.upstream, upstream);
  const stalledAt = ctx.live.hosts[name]?.stalledAt ?? null;
  return stalledAt !== null && ctx.live.at - stalledAt >= ctx.durable.settings.silentMs;
}

function electingGoal(
  ctx: StepContext,
  phase: PhaseOf<"collecting">,
  name: MemberName,
  server: MemberServerReport,
): Goal | null {
  const isFrozen = server.receiver.state === "frozen" && server.receiver.op === phase.op;
  if (whyIneligible(ctx, phase, name) !== null) {
    if (promisesToDuplicate(ctx, phase, { name, server }) && !isFrozen) return { kind: "freeze", proof: phase.proof };
    return startingGoal(ctx, phase, name, server);
  }
  if (phase.inquiry.kind === "asking") return upstreamCheckGoal(ctx, phase, name);
  if (phase.salvage.kind === "fetching") return fetchingGoal(ctx, phase, phase.salvage, name);
  const source = findCatchUpSource(ctx, phase, name);
  if (source !== null) return catchUpGoal(ctx, source, { name, server });
  if (isReceivingRest(ctx, phase, server)) return null;
  const mayReceive = server.receiver.state === "streaming" && !hasCompleteLog(ctx, phase, name);
  const mustFreeze = freezeMode(phase) === "explicit" || mayReceive;
  return mustFreeze && !isFrozen ? { kind: "freeze", proof: phase.proof } : null;
}

/**
 * Whether this member's promise may keep one of the old primary's duplicate agents writing. The member is then frozen
 * although it cannot be elected, because a freeze ends its promises. Spec: ID-10
 */
function promisesToDuplicate(
  ctx: StepContext,
  { deposed }: PhaseOf<"collecting">,
  { name, server }: { name: MemberName; server: MemberServerReport },
): boolean {
  const isPromising = (ctx.live.hosts[name]?.poll.promises ?? []).some(({ holder }) => holder === deposed);
  return isPromising && hasDuplicateAgent(ctx, deposed) && isInRecovery(server.report);
}

/**
 * Before any replica is frozen, each asks the old primary's server whether it accepts writes. A copy of the coordinator
 * may still be extending that lease, and a promotion would then create two writers. Spec: UPSTREAM-1
 */
function upstreamCheckGoal(ctx: StepContext, { deposed, op }: PhaseOf<"collecting">, name: MemberName): Goal | null {
  const upstream = getUpstream(ctx, deposed);
  if (!upstream || name === deposed || hasCommandEnded(findCommandResult(ctx, name, { kind: "ask-upstream", op })))
    return null;
  return { kind: "ask-upstream", upstream };
}

/**
 * If a firewall closes the primary's port at the end of its lease, replicas ask its server whether it accepts writes as
 * soon as the lease is over. That check then runs during the safety margin, and does not delay the failover.
 * Spec: KERNEL-4
 */
function earlyUpstreamCheckGoal(
  ctx: StepContext,
  { primary }: PhaseOf<"reigning">,
  name: MemberName,
  server: MemberServerReport,
): Goal | null {
  const upstream = mustInquireEarly(ctx, name) && server.phase === "closed" ? getUpstream(ctx, primary) : null;
  return upstream && { kind: "ask-upstream", upstream };
}

/** Only the likely winner fetches the end of the dead primary's log. The others get it when they follow the winner. */
function fetchingGoal(
  ctx: StepContext,
  { op }: PhaseOf<"collecting">,
  { winner, from, until }: Extract<Salvage, { kind: "fetching" }>,
  name: MemberName,
): Goal | null {
  if (name !== winner || hasCommandEnded(findCommandResult(ctx, name, { kind: "fetch-tail", op }))) return null;
  return { kind: "fetch-tail", from, until };
}

function catchUpGoal(
  ctx: StepContext,
  source: MemberName,
  { name, server }: { name: MemberName; server: MemberServerReport },
): Goal | null {
  const upstream = getUpstream(ctx, source);
  return upstream && !followsAlready(ctx, name, { server, upstream }) ? { kind: "follow", upstream } : null;
}

/**
 * Starts stopped servers while there is no primary. Replicas are always started, but a crashed primary only if the
 * failover needs it. Spec: SYNC-1, STATE-4
 */
function startingGoal(
  ctx: StepContext,
  phase: PhaseOf<"collecting" | "vacant">,
  name: MemberName,
  server: MemberServerReport,
): Goal | null {
  const record = member(ctx, name);
  if (server.report.state !== "stopped" || server.isDamaged || isSetByOperator(record.reason)) return null;
  if (mustStartAtOnce(ctx, phase, name)) return { kind: "start" };
  if (record.reason.kind === "failed-over-to" || !mayRestart(ctx, name)) return null;
  const isOldPrimary = name === phase.deposed || record.role === "primary";
  if (isOldPrimary && !isOldPrimaryNeeded(ctx, phase)) return null;
  return restartGoal(ctx, name, isOldPrimary && waitsForOldPrimary(ctx, phase));
}

/**
 * Whether an old primary must be started in addition to the replicas. It may have log that they lack, or be able to
 * open where they have failed.
 */
function isOldPrimaryNeeded(ctx: StepContext, phase: PhaseOf<"collecting" | "vacant">): boolean {
  if (waitsForOldPrimary(ctx, phase)) return true;
  const eligible = eligibleMembers(ctx, phase);
  const winners = eligible.filter((name) => mayWin(ctx, name, phase.kind === "collecting" ? phase : {}));
  // This election is a retry: the members that may win have failed to catch up from another site within a whole
  // `failoverMs`.
  if (
    phase.kind === "collecting" &&
    phase.cause === "retry" &&
    phase.target === null &&
    winners.some((name) => findCatchUpSource(ctx, phase, name))
  )
    return true;
  if (buildCandidates(ctx, winners, null).every(({ hasFailed }) => hasFailed)) return true;
  // The old primary's own log also replaces a missing read quorum. While that is fetched, its server must stay stopped.
  return missingQuorums(ctx, eligible).length > 0 && !(phase.kind === "collecting" && mustWaitForTail(ctx, phase));
}

/** Whether the failover waits for an old primary, or for log that only an old primary has. */
function waitsForOldPrimary(ctx: StepContext, phase: PhaseOf<"collecting" | "vacant">): boolean {
  return phase.kind === "collecting" ? budgetDelayMs(ctx, phase) > 0 : CODES_NEEDING_OLD_PRIMARY.has(phase.code);
}

const CODES_NEEDING_OLD_PRIMARY: ReadonlySet<AbortCode> = new Set([
  "commits-missing",
  "loss-exceeds-limit",
  "members-awaited",
  "promotion-failed",
]);

/** Whether a member's server is started at once: an operator has chosen it, or an undone switch opens it again. */
function mustStartAtOnce(ctx: StepContext, phase: PhaseOf<"collecting" | "vacant">, name: MemberName): boolean {
  const { plan, policy } = ctx.durable;
  if (phase.kind === "vacant") return phase.welcomed === name && policy === "automatic";
  // A server that its operator restarts by hand is left alone. It is started here only if an operator's command has
  // asked for it.
  const isRequested = phase.cause === "operator-restart" && phase.byOperator;
  if (phase.isForced || isRequested) return phase.target === name;
  return phase.cause === "switch-undone" && plan?.kind === "switch" && plan.primary === name;
}

/**
 * Whether the coordinator may start a member's stopped server. In MANUAL and MAINTENANCE that is left to the operator,
 * unless a switch has stopped it.
 * Spec: POLICY-1
 */
function mayRestart({ durable: { policy, plan } }: StepContext, name: MemberName): boolean {
  return policy === "automatic" || (plan?.kind === "switch" && plan.primary === name);
}

/**
 * Returns `start` once the pause before the next start has passed. A server that does not start is retried after
 * growing pauses, even if a failover waits for it. Spec: SWITCH-7
 */
function restartGoal(ctx: StepContext, name: MemberName, isUrgent = false): Goal | null {
  const { plan } = ctx.durable;
  const restart = ctx.live.restarts[name];
  // A server that a switch has shut down cleanly needs no pause before its start.
  const isStoppedByUs = plan?.kind === "switch" && plan.primary === name;
  const firstWaitMs = isStoppedByUs || isUrgent ? 0 : RESTART_FIRST_MS;
  const first = restart ?? { attempts: 0, notBefore: ctx.live.at + firstWaitMs };
  if (!restart) setRestart(ctx, name, first);
  return ctx.live.at >= first.notBefore ? { kind: "start" } : null;
}

function recordStartAttempt(ctx: StepContext, name: MemberName): void {
  const attempts = (ctx.live.restarts[name]?.attempts ?? 0) + 1;
  const wait = Math.min(RESTART_FIRST_MS * 2 ** attempts, RESTART_MAX_MS);
  setRestart(ctx, name, { attempts, notBefore: ctx.live.at + wait });
}

function setRestart(ctx: StepContext, name: MemberName, restart: { attempts: number; notBefore: number }): void {
  ctx.live = { ...ctx.live, restarts: { ...ctx.live.restarts, [name]: restart } };
}

/**
 * Returns the member's present command if it matches this goal, and otherwise issues a new one. Returns null while a
 * retry must wait.
 */
function findOrIssueCommand(ctx: StepContext, name: MemberName, goal: Goal): Command | null {
  const known = ctx.durable.commands[name];
  const host = ctx.live.hosts[name];
  if (known && matchesGoal(known, goal, ctx, name)) {
    const isEnded = hasCommandEnded(findCommandResult(ctx, name, known));
    const sentAt = host?.sent?.id === known.id ? host.sent.at : ctx.live.phaseAt;
    // A `promote` is never issued twice: once a promotion was attempted, another attempt needs a new epoch. An `adopt`
    // can be issued again, because a member that has refused it has attempted nothing.
    if (!isEnded || known.kind === "promote") return known;
    const hasOwnBackoff = goal.kind === "start" && findCommandResult(ctx, name, known)?.outcome !== "refused";
    if (!hasOwnBackoff && ctx.live.at - sentAt < RETRY_MS) return null;
  }
  return issue(ctx, name, goal);
}

function matchesGoal(command: Command, goal: Goal, ctx: StepContext, name: MemberName): boolean {
  const op = getCommandOp(ctx, name);
  if (command.kind !== goal.kind || command.op !== op || command.epoch !== ctx.durable.epoch) return false;
  if ("upstream" in command && "upstream" in goal) return sameUpstream(command.upstream, goal.upstream);
  return true;
}

function sameUpstream(a: Upstream, b: Upstream): boolean {
  return a.member === b.member && sameEndpoint(a, b);
}

function sameEndpoint(a: Endpoint, b: Endpoint): boolean {
  return a.host === b.host && a.port === b.port;
}

/** The operation that a member's command belongs to: the plan's if the member is part of it, otherwise the phase's. */
function getCommandOp(ctx: StepContext, name: MemberName): number {
  const { phase, plan, commands } = ctx.durable;
  const phaseOp = phase.kind === "founding" ? 0 : phase.op;
  const isPlanned = isRejoinPlanned(ctx, name);
  // A member that has already had a command of this plan refuses lower operation numbers.
  return plan && (isPlanned || commands[name]?.op === plan.op) ? Math.max(plan.op, phaseOp) : phaseOp;
}

function issue(ctx: StepContext, name: MemberName, goal: Goal): Command {
  const op = getCommandOp(ctx, name);
  const deadlineMs = computeDeadlineMs(ctx, goal);
  // Each durable change raises the version, this one included. So no two commands of a dataservice share an id.
  const id = `${ctx.durable.version + 1}.${name}.${goal.kind}`;
  const command: Command = { ...goal, id, op, epoch: ctx.durable.epoch, deadlineMs };
  ctx.durable = { ...ctx.durable, commands: { ...ctx.durable.commands, [name]: command } };
  if (goal.kind === "fence" && ctx.durable.phase.kind !== "deposing") {
    emit(ctx, { kind: "unexpectedly-writable", member: name, epoch: ctx.durable.epoch });
  }
  emit(ctx, { kind: "command-issued", member: name, command: goal.kind, id, op });
  return command;
}

function computeDeadlineMs(ctx: StepContext, goal: Goal): number {
  const { settings } = ctx.durable;
  switch (goal.kind) {
    case "promote":
      return settings.promoteMs;
    case "prepare":
      return settings.catchUpMs + (goal.transactions && "forMs" in goal.transactions ? goal.transactions.forMs : 0);
    case "shut":
      return blockForMs(settings);
    case "ask-upstream":
      return UPSTREAM_CHECK_TIMEOUT_MS;
    case "rebuild":
    case "provision":
      return settings.recoverMs;
    case "fetch-tail":
      return settings.salvageMs;
    case "fence":
      return DEADLINES_MS.fence + goal.patienceMs;
    case "adopt":
    case "follow":
    case "freeze":
    case "reopen":
    case "start":
    case "restart":
    case "cancel":
      return DEADLINES_MS[goal.kind];
  }
}

/**
 * Whether to send the command in this reply. A reply can be lost, so the command is repeated until a poll lists its id.
 * Spec: POLL-6
 */
function isDue(ctx: StepContext, poll: Poll, command: Command): boolean {
  if (poll.results.some((result) => result.id === command.id)) return false;
  const sent = ctx.live.hosts[poll.host]?.sent;
  return !sent || sent.id !== command.id || ctx.live.at - sent.at >= REPEAT_MS;
}

/** Reports each failed or refused command once, and resets the restart backoff of a server that is running. */
function recordResults(ctx: StepContext, poll: Poll): void {
  const known = ctx.durable.commands[poll.host];
  for (const result of poll.results) {
    if (result.id !== known?.id || (result.outcome !== "failed" && result.outcome !== "refused")) continue;
    // A delayed replica's `follow` fails every few seconds for as long as the delay lasts, and a problem already
    // reports that.
    if (known.kind === "follow" && result.code === "not-in-time" && isWaitingForDelay(ctx, poll.host)) continue;
    const { id, op, outcome, code, detail } = result;
    emitOnce(ctx, { kind: "command-result", member: poll.host, id, outcome, code, detail }, op);
  }
  if (poll.server?.report.state !== "running" || !(poll.host in ctx.live.restarts)) return;
  // A server that crashes after every start keeps its backoff once it has used up the host's polls. Spec: POLL-7
  if (computeMinPauseMs(ctx.live.extraPolls?.hosts[poll.host]) > 0) return;
  const { [poll.host]: _, ...restarts } = ctx.live.restarts;
  ctx.live = { ...ctx.live, restarts };
}
