/**
 * Recovery: brings members back as replicas.
 *
 *   verifying -> following
 *     | ^ `-----'
 *     v |
 *   rebuilding, provisioning, restarting
 *
 * `provision` begins with a copy of another member, and `restart` with a restart of the server. What follows is the
 * same.
 *
 * A member is back when it streams and has applied what the primary had when the member began to follow. If its log has
 * diverged from the primary's, only a rebuild discards the extra log. The rebuild first saves that log, and the host's
 * own configuration must allow it (Spec: G5). A member is also rebuilt if the primary has removed the log that it needs
 * next: it has no other way back.
 *
 * The repairs are tried in this order: follow, rebuild (a rewind, or a reset of GTIDs), clone. When one cannot work,
 * the next is tried, as far as the host allows (Spec: RECOVER-5).
 *
 * A member that makes progress is waited for, up to `recoverMs`. One that makes none is given up, with the reason.
 */
import { hasCode } from "../../../domain/task-codes.ts";
import { type CommandResult, isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { START_REFUSED } from "../../../domain/engines.ts";
import { hasDiverged, isReporting, isSilent, isStoppedByHost, activePrimary } from "../members/datasources.ts";
import { hasRegainedSpace, isOutOfSpace } from "../members/disk-space.ts";
import { isLastAcknowledger } from "../durability/too-few.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { isLogReset } from "../identity/lost-log.ts";
import { findErrantTransactions, isErrantReportPending, isOwnWriteUnknown } from "../members/errant.ts";
import { isWaitingForDelay } from "../members/replication.ts";
import type { ClusterState, RecoverPlan } from "../state/state.ts";
import { isAutoRebuilding } from "./auto-rebuild.ts";
import { findRunningCopy } from "../members/copies.ts";
import { hasCommandEnded, findCommandResult } from "./switchover.ts";
import {
  emit,
  isRecoveringAutomatically,
  recordUnconfirmedHosts,
  setStep,
  type StepContext,
} from "../state/context.ts";
import { abandonRecovery, failMember } from "./recovery-plan.ts";
import {
  TIMEOUT_MS,
  FORKED,
  NOT_REBUILT,
  NEEDS_OPERATOR,
  LOG_REMOVED,
  STOPPED_BY_HOST,
  SILENT,
  CANNOT_FOLLOW,
  CANCELLED,
  describeProblems,
} from "./recovery-errors.ts";
import {
  beginRebuild,
  tryClone,
  cloneOrFail,
  failIfAgentSilent,
  provision,
  rebuild,
  getLogEnd,
} from "./recovery-rebuild.ts";
import { beginFollowing, follow, skipDelayedReplica, mustBeRebuilt } from "./recovery-follow.ts";

/** A started server must be running within this time. */
const START_GRACE_MS = 2_000;

/** How long a recovery waits for an agent to name its server's errant transactions. */
const READ_ERRANT_MS = 5_000;

/**
 * How long a recovery waits to hear whether a server that was made writable by hand has written anything. Spec: FENCE-7
 */
const READ_OWN_WRITES_MS = 10_000;

/** How often the transcript shows the progress of a start. */
const PROGRESS_EVERY_MS = 10_000;

const SCRIPT_MS = 6_000;

/** A server that has failed to start in this many automatic recoveries in a row is replaced by a clone. */
const MAX_STARTS = 3;

/** Continues a recovery as far as the members' reports allow. */
export function advanceRecovery(ctx: StepContext, plan: RecoverPlan): void {
  const primary = activePrimary(ctx);
  // The silence of a primary that nobody can replace may last for ever. Spec: REBUILD-3
  if (primary === null || (isRecoveringAutomatically(ctx) && isSilent(ctx, primary))) return abandonRecovery(ctx, plan);
  extendWhileCopying(ctx, plan);
  extendWhileStarting(ctx, plan);
  extendAfterFullDisk(ctx, plan, primary);
  const waited = ctx.live.at - ctx.live.stepAt;
  if (waited >= ctx.durable.settings.recoverMs) return failMember(ctx, plan, { code: "not-in-time", detail: "" });
  switch (plan.step.kind) {
    case "verifying":
      return verify(ctx, plan, { primary, waited, isRebuilt: plan.step.isRebuilt });
    case "rebuilding":
      return rebuild(ctx, plan, waited);
    case "following":
      return follow(ctx, plan, { primary, waited, step: plan.step });
    case "provisioning":
      return provision(ctx, plan, waited);
    case "restarting":
      return restart(ctx, plan, waited);
    case "cancelling":
      return advanceCancel(ctx, plan, waited);
  }
}

/**
 * Restarts the step's timeout whenever a copy reports progress. Otherwise a large server could never be copied. The
 * output of `mariadb-backup --prepare` counts as progress. A clone command that reports nothing must end within the
 * timeout. Spec: PROVISION-2
 */
function extendWhileCopying(ctx: StepContext, { member: name }: RecoverPlan): void {
  const { copiedBytes = 0, forMs = 0 } = findRunningCopy(ctx, name)?.progress ?? {};
  // The mark adds the copy's elapsed time to its size, because a copy that is being prepared makes progress without
  // growing. That is safe, because agents report only when there is progress.
  const progressMark = copiedBytes + forMs;
  if (progressMark > ctx.live.progressMark) ctx.live = { ...ctx.live, progressMark, stepAt: ctx.live.at };
}

/**
 * Restarts the step's timeout while the agent waits for its server to start, or reports progress. Crash recovery can
 * take long. Spec: RECOVER-4
 */
function extendWhileStarting(ctx: StepContext, { op, member: name, step }: RecoverPlan): void {
  const server = ctx.live.hosts[name]?.poll.server;
  if (!server || !isReporting(ctx, name) || (step.kind !== "verifying" && step.kind !== "restarting")) return;
  const isAwaited =
    server.report.state === "starting" && findCommandResult(ctx, name, { kind: "start", op })?.outcome === "accepted";
  if (server.health.start || isAwaited) ctx.live = { ...ctx.live, stepAt: ctx.live.at };
  emitStartProgress(ctx, op, name);
}

/**
 * After a full disk, MariaDB and MySQL sleep for up to a minute before they retry a write. The step's timeout restarts
 * meanwhile, or the recovery would fail just before the server continues. Spec: FENCE-10
 */
function extendAfterFullDisk(ctx: StepContext, { member: name, step }: RecoverPlan, primary: MemberName): void {
  const server = ctx.live.hosts[name]?.poll.server;
  if (!server || server.engine === "postgres" || !isReporting(ctx, name)) return;
  // The primary's disk counts too, because a sleeping primary sends no log to its replicas.
  if (![name, primary].some((each) => hasRegainedSpace(ctx, each))) return;
  const { state } = server.report;
  const mayBeAsleep = step.kind === "following" ? state !== "stopped" : state === "unresponsive";
  if (mayBeAsleep) ctx.live = { ...ctx.live, stepAt: ctx.live.at };
}

export function emitStartProgress(ctx: StepContext, op: number, name: MemberName): void {
  const start = ctx.live.hosts[name]?.poll.server?.health.start;
  const progressMark = Math.floor((start?.forMs ?? 0) / PROGRESS_EVERY_MS);
  if (!start || progressMark === 0 || progressMark === ctx.live.progressMark) return;
  ctx.live = { ...ctx.live, progressMark };
  emit(ctx, { kind: "server-still-starting", op, member: name, ...start }, op);
}

/** When a recovery must be checked even if no poll arrives, on the coordinator's clock (`live.at`). */
export function recoveryDeadlines({ durable, live }: ClusterState): number[] {
  // A start or a copy that makes progress keeps moving `stepAt`, and a deadline so soon after it would keep hosts polling.
  const { plan, settings } = durable;
  const isVerifying = plan?.kind === "recover" && plan.step.kind === "verifying";
  const isStopped = isVerifying && live.hosts[plan.member]?.poll.server?.report.state === "stopped";
  return [...(isStopped ? [START_GRACE_MS] : []), TIMEOUT_MS, settings.recoverMs].map((ms) => live.stepAt + ms);
}

/**
 * The step `verifying`: gets the member's server running read-only, compares its log with the primary's, and chooses
 * the repair. A member that followed without this comparison could keep writes that the primary never had.
 * Spec: RECOVER-1
 */
function verify(
  ctx: StepContext,
  plan: RecoverPlan,
  { primary, waited, isRebuilt }: { primary: MemberName; waited: number; isRebuilt: boolean },
): void {
  const { op, member: name } = plan;
  if (hasDuplicateAgent(ctx, name)) return failMember(ctx, plan, FORKED);
  const server = ctx.live.hosts[name]?.poll.server;
  if (!server || !isReporting(ctx, name)) {
    return waited < TIMEOUT_MS ? undefined : failMember(ctx, plan, SILENT);
  }
  // A copy from an earlier operation is still running. It is awaited, because a new one would start from nothing.
  if (findRunningCopy(ctx, name)) return;
  if (isStoppedByHost(ctx, name)) return failMember(ctx, plan, STOPPED_BY_HOST);
  const started = findCommandResult(ctx, name, { kind: "start", op });
  // A server that was started and has stopped again is not started once more.
  const hasStoppedAgain = server.report.state === "stopped" && waited >= START_GRACE_MS;
  const hasStartFailed = hasCommandEnded(started) && (started.outcome !== "done" || hasStoppedAgain);
  const { state } = server.report;
  // A starting server may have much log to replay.
  const isReplaying = state === "starting" && !isStartStuck(ctx, name, started);
  if (state !== "running" && !isReplaying && hasStartFailed) {
    const isHopeless = (ctx.live.rejoins[name]?.attempts ?? 0) >= MAX_STARTS && started.code !== START_REFUSED;
    // A full disk also keeps an intact server from starting, and a clone would not fix that.
    const mayCopy = state === "stopped" && !isRebuilt && !isOutOfSpace(ctx, name);
    if (isHopeless && mayCopy && isAutoRebuilding(ctx) && tryClone(ctx, plan)) return;
    return failMember(ctx, plan, { code: "server-does-not-start", detail: `${started.code} ${started.detail}`.trim() });
  }
  if (state === "unresponsive" && waited >= TIMEOUT_MS) {
    return failMember(ctx, plan, {
      code: "server-does-not-start",
      detail: describeProblems(ctx, name) || "it does not answer",
    });
  }
  // All logs are compared with the primary's. A coordinator that was just started may not have heard the primary yet.
  if (getLogEnd(ctx, primary) === null) return failIfNoPosition(ctx, plan, { of: primary, waited });
  // A damaged member (an earlier rebuild is unfinished) is rebuilt without comparing logs: it has no server that could
  // report a position.
  if (server.isDamaged) return isRebuilt ? failMember(ctx, plan, NOT_REBUILT) : beginRebuild(ctx, plan, primary);
  // PostgreSQL knows where its WAL ends only after replaying it, so a delayed replica has no position until its delay
  // is over.
  if (plan.restart && !server.position && isWaitingForDelay(ctx, name)) return skipDelayedReplica(ctx, plan);
  if (!isInRecovery(server.report)) return;
  if (!server.position) return failIfNoPosition(ctx, plan, { of: name, waited });
  // The agent gets time to inspect the member's own transactions. Otherwise transactions that changed no data would be
  // reported as lost.
  if (isErrantReportPending(ctx, name) && waited < READ_ERRANT_MS) return;
  if (isOwnWriteUnknown(ctx, name) && waited < READ_OWN_WRITES_MS) return;
  if (!isRebuilt && waited < SCRIPT_MS && mayAwaitScript(ctx, name)) return;
  emit(ctx, { kind: "recovery-verified", op, member: name }, op);
  const isDiverged = hasDiverged(ctx, name);
  if (!isDiverged && !mustBeRebuilt(ctx, name)) return beginFollowing(ctx, plan, { primary, isRebuilt });
  // A restart never discards data, so it does not rebuild.
  if (plan.restart) return failMember(ctx, plan, CANNOT_FOLLOW);
  if (isDiverged && ctx.durable.operation?.requestedBy === "automatic" && !isAutoRebuilding(ctx))
    return failMember(ctx, plan, NEEDS_OPERATOR);
  if (isLogReset(ctx, name)) return cloneOrFail(ctx, plan, "its binary log was reset");
  if (!isRebuilt) return beginRebuild(ctx, plan, primary);
  if (!tryClone(ctx, plan)) failMember(ctx, plan, isDiverged ? NOT_REBUILT : LOG_REMOVED);
}

/**
 * A script that has run FLUSH on a replica often runs more, and one during the repair would make a clone necessary. So
 * an automatic repair lets a few seconds pass, unless commits would hang meanwhile.
 */
function mayAwaitScript(ctx: StepContext, name: MemberName): boolean {
  const isRepairable = findErrantTransactions(ctx, name)?.isRepairable === true;
  return isRepairable && isAutoRebuilding(ctx) && !isLastAcknowledger(ctx, name);
}

/**
 * Fails the recovery if a running MariaDB or MySQL server reports no position, because waiting does not fix that.
 * PostgreSQL is waited for, since it finds its position by replaying. Spec: RECOVER-5
 */
function failIfNoPosition(
  ctx: StepContext,
  plan: RecoverPlan,
  { of, waited }: { of: MemberName; waited: number },
): void {
  const server = ctx.live.hosts[of]?.poll.server;
  if (!server || server.engine === "postgres" || server.report.state !== "running" || waited < TIMEOUT_MS) return;
  const detail = `the log of '${of}' cannot be compared: ${describeProblems(ctx, of) || "its server reports no position"}`;
  failMember(ctx, plan, { code: "does-not-stream", detail });
}

/**
 * Whether a PostgreSQL server's start hangs. Its agent waits for as long as the replay advances, so the result
 * `not-ready` means that it has stopped advancing.
 */
function isStartStuck({ live }: StepContext, name: MemberName, started: CommandResult | null): boolean {
  const poll = live.hosts[name]?.poll;
  return hasCode(started, "not-ready") && poll?.server?.engine === "postgres";
}

/**
 * The step `restarting`: waits for the restart, and then verifies the member, which must catch up again.
 * Spec: RESTART-1
 */
function restart(ctx: StepContext, plan: RecoverPlan, waited: number): void {
  const result = findCommandResult(ctx, plan.member, { kind: "restart", op: plan.op });
  if (!hasCommandEnded(result)) return failIfAgentSilent(ctx, plan, waited);
  if (result.outcome === "done") return setStep(ctx, { ...plan, step: { kind: "verifying", isRebuilt: false } });
  failMember(ctx, plan, { code: "server-does-not-start", detail: `${result.code} ${result.detail}`.trim() });
}

/**
 * Cancels a recovery, a provision or a restart. A running copy is ended first, and a restart is waited for. Other steps
 * are not undone: the member is started, and follows, as its state and the policy say. Spec: CANCEL-1
 */
export function cancelRecovery(ctx: StepContext, plan: RecoverPlan): void {
  const { kind } = plan.step;
  if (kind === "cancelling") return;
  const rest: RecoverPlan = { ...plan, waiting: [] };
  const isCopying =
    kind === "rebuilding" || kind === "provisioning" || mayBeAtWork(ctx, plan.member, "rebuild", "provision");
  const isRestarting = kind === "restarting" || mayBeAtWork(ctx, plan.member, "restart");
  if (isCopying || isRestarting) return setStep(ctx, { ...rest, step: { kind: "cancelling" } });
  failMember(ctx, rest, CANCELLED);
}

/**
 * Whether the member may still be carrying out a command of these kinds. A restart or a copy can outlive its operation.
 * A later command is then queued behind it on the host.
 */
function mayBeAtWork(ctx: StepContext, name: MemberName, ...kinds: ("restart" | "rebuild" | "provision")[]): boolean {
  const command = ctx.durable.commands[name];
  if (command && kinds.some((kind) => kind === command.kind))
    return !hasCommandEnded(findCommandResult(ctx, name, command));
  const results = ctx.live.hosts[name]?.poll.results ?? [];
  return results.some(({ id, outcome }) => outcome === "accepted" && kinds.some((kind) => id.endsWith(`.${kind}`)));
}

/**
 * Waits for the agent to confirm the cancellation. `pg_rewind` cannot be interrupted, so after the timeout the member
 * is reported as unconfirmed and left to finish. Spec: CANCEL-1
 */
function advanceCancel(ctx: StepContext, plan: RecoverPlan, waited: number): void {
  const result = findCommandResult(ctx, plan.member, { kind: "cancel", op: plan.op });
  if (!hasCommandEnded(result) && waited < TIMEOUT_MS) return;
  if (!hasCommandEnded(result)) recordUnconfirmedHosts(ctx, [plan.member], "work");
  failMember(ctx, plan, CANCELLED);
}
