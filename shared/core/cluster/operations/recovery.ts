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
import { buildRepairCommands } from "../../../domain/problems/servers.ts";
import { hasCode } from "../../../domain/task-codes.ts";
import {
  type CommandResult,
  type LogPoint,
  type MemberServerReport,
  isInRecovery,
  type InPlace,
} from "../../../domain/messages.ts";
import { toLogAmount, commonPoint, logBeyond, parseLsn, formatLsn, type Position } from "../../../domain/position.ts";
import type { StateReason } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { POSITION_REFUSED, START_REFUSED } from "../../../domain/engines.ts";
import { isLackOfRoom } from "../../../domain/auto-rebuild.ts";
import { NEEDS_CLONE, NEEDS_REWIND, NEEDS_ROOM, describeRebuildBlocker } from "../../../domain/problems/members.ts";
import {
  hasDiverged,
  hasEmptyDataDirectory,
  isReporting,
  isReplicating,
  isSilent,
  isStoppedByHost,
  activePrimary,
} from "../members/datasources.ts";
import { hasRegainedSpace, isOutOfSpace } from "../members/disk-space.ts";
import { isLastAcknowledger, repairFacts } from "../durability/too-few.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { hasLostLog, isLogReset } from "../identity/lost-log.ts";
import { findErrantTransactions, isErrantReportPending, isOwnWriteUnknown } from "../members/errant.ts";
import type { RecoverFailure } from "../state/events.ts";
import {
  isWaitingForDelay,
  hasCaughtUp,
  hasReplayFailed,
  replayIdleMs,
  lacksRemovedLog,
} from "../members/replication.ts";
import type { ClusterState, RecoverPlan, RecoverStep } from "../state/state.ts";
import {
  buildAutomaticRebuild,
  isAutoRebuilding,
  mustFailForReplay,
  rebuildNeeded,
  findRebuildBlocker,
  hasThirdCopy,
} from "./auto-rebuild.ts";
import { mayHoldOnlyCopy, recordLostWrites, recordRebuildReport, divergedLog } from "./lost-writes.ts";
import { findRunningCopy } from "../members/copies.ts";
import { beginSwitchTo, bestTarget, hasCommandEnded, findCommandResult } from "./switchover.ts";
import {
  emit,
  endPlan,
  isRecoveringAutomatically,
  recordUnconfirmedHosts,
  member,
  setMember,
  setPlan,
  setState,
  setStep,
  type StepContext,
} from "../state/context.ts";
import { isInActiveSite } from "../members/sites.ts";

/**
 * How long an agent may be silent, or a following server may apply nothing, before the member's recovery fails.
 * Spec: RECOVER-4
 */
const TIMEOUT_MS = 30_000;

/** A started server must be running within this time. */
const START_GRACE_MS = 2_000;

/** How long a recovery waits for an agent to name its server's errant transactions. */
const READ_ERRANT_MS = 5_000;

/**
 * How long a recovery waits to hear whether a server that was made writable by hand has written anything. Spec: FENCE-7
 */
const READ_OWN_WRITES_MS = 10_000;

/** How long a member tries to follow before an error in its own data or log counts as lasting. */
const TRY_FOLLOWING_MS = 4_000;

/** How often the transcript shows the progress of a start. */
const PROGRESS_EVERY_MS = 10_000;

const SCRIPT_MS = 6_000;

/** A server that has failed to start in this many automatic recoveries in a row is replaced by a clone. */
const MAX_STARTS = 3;

/** This step also records whether the member was rebuilt, because that is done only once per recovery. */
type Following = Extract<RecoverStep, { kind: "following" }>;

interface RecoveryError {
  code: RecoverFailure;
  detail: string;
}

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

/** Reports that the recovery of a member begins. */
export function emitRecoveryBegun(ctx: StepContext, plan: RecoverPlan): void {
  const { op, member: name, isWhole } = plan;
  if (plan.restart) return emit(ctx, { kind: "server-restarting", op, member: name }, op);
  emit(
    ctx,
    isWhole ? { kind: "recovery-found", op, member: name } : { kind: "recovery-started", op, member: name },
    op,
  );
  emit(ctx, { kind: "recovery-verifying", op, member: name }, op);
}

/** Begins to restart servers as part of operation `op`, which is under way. */
export function beginRestart(
  ctx: StepContext,
  { op, first, waiting, thenSwitch }: Pick<RecoverPlan, "op" | "waiting"> & { first: MemberName; thenSwitch: boolean },
): void {
  const plan: RecoverPlan = {
    kind: "recover",
    op,
    member: first,
    step: { kind: "restarting" },
    isWhole: false,
    waiting,
    recovered: [],
    failed: [],
    restart: { thenSwitch },
  };
  setPlan(ctx, plan);
  emitRecoveryBegun(ctx, plan);
}

/**
 * Ends a recovery whose primary was lost, because a successor must be elected first. The member stays as it is. A copy
 * continues, and its member joins the next primary. Spec: RECOVER-1, PROVISION-1
 */
export function abandonRecovery(ctx: StepContext, plan: RecoverPlan): void {
  const { op } = plan;
  emit(ctx, { kind: "no-active-primary", op }, op);
  unlock(ctx, plan);
  endPlan(ctx, "no-active-primary");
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

const FORKED = {
  code: "identity-forked",
  detail: "two agents report as this member: shut one of them down, then recover it with --force",
} as const;
const NOT_REBUILT = { code: "rebuild-failed", detail: "its log still differs from the primary's" } as const;
/** Without `autoRebuild`, an automatic recovery discards no writes. Only an operator may decide that. */
const NEEDS_OPERATOR = {
  code: "rebuild-refused",
  detail:
    "it has writes that the primary does not have: an operator's `recover` saves them in a directory and rebuilds it",
} as const;
const NO_DATA = {
  code: "rebuild-refused",
  detail: "its data directory is empty: mount its disk, or provision it",
} as const;
const LOG_REMOVED = {
  code: "does-not-stream",
  detail:
    "the primary has again removed log that this member needs since its rebuild: keep more log on the primary (wal_keep_size, or binlog_expire_logs_seconds), then recover it again",
} as const;
const STOPPED_BY_HOST = { code: "server-does-not-start", detail: "its host has stopped its service" } as const;
const SILENT = { code: "manager-stopped", detail: "its agent is silent" } as const;
const CANNOT_FOLLOW = {
  code: "does-not-stream",
  detail: "its server runs again and cannot follow the primary: recover it",
} as const;
export const CANNOT_RESTORE =
  "its `agent.toml` names no tool that restores a backup: docs/operate/backups.md shows how";
const CANCELLED = { code: "cancelled", detail: "" } as const;

/**
 * Begins to rebuild a member from the point where its log forks from the primary's. The writes beyond the fork are
 * recorded as lost first, so that they are never discarded silently. Spec: RECOVER-1
 */
function beginRebuild(ctx: StepContext, plan: RecoverPlan, primary: MemberName): void {
  const { op, member: name } = plan;
  const server = ctx.live.hosts[name]?.poll.server;
  const own = server?.position;
  const primaryEnd = getLogEnd(ctx, primary);
  const fork = own && primaryEnd && findFork(server, own, primaryEnd);
  const isAutomatic = isAutoRebuilding(ctx);
  const blocker = isAutomatic ? findRebuildBlocker(ctx, name, rebuildNeeded(ctx, name) ?? "clone") : null;
  if (blocker !== null)
    return failMember(ctx, plan, { code: "rebuild-refused", detail: describeRebuildBlocker(blocker) });
  if (hasEmptyDataDirectory(ctx, name)) return failMember(ctx, plan, NO_DATA);
  if ((!fork || server.isDamaged) && tryClone(ctx, plan)) return;
  if (!own || !fork) {
    const detail =
      "its log has nothing in common with the primary's: provision it, which replaces its data directory with a clone";
    return failMember(ctx, plan, { code: "rebuild-refused", detail, agentCode: NEEDS_CLONE });
  }
  // Errant transactions that somebody wrote on a replica are not part of its position, so they are counted separately.
  const amount = toLogAmount(own, findErrantTransactions(ctx, name)?.count ?? logBeyond(own, fork));
  recordLostWrites(ctx, name, amount);
  emit(ctx, { kind: "recovery-rebuilding", op, member: name, fork, end: own.lsn, ...amount }, op);
  setStep(ctx, {
    ...plan,
    step: {
      kind: "rebuilding",
      fork: own.engine === "postgres" ? withinLog(fork, own) : fork,
      ...(isAutomatic && { automatic: buildAutomaticRebuild(ctx, name) }),
      ...allowRewind(ctx, plan),
    },
  });
}

/**
 * A clone that does not fit gives way to a rewind, unless that would overwrite the last other copy of the data, or the
 * only copy of a row. Spec: RECOVER-6
 */
function allowRewind(ctx: StepContext, { member: name, isInPlace }: RecoverPlan): { inPlace?: InPlace } {
  if (!canRewind(ctx, name)) return {};
  if (isInPlace) return { inPlace: "always" };
  return hasThirdCopy(ctx, name) && !mayHoldOnlyCopy(ctx, name) ? { inPlace: "if-no-room" } : {};
}

function canRewind(ctx: StepContext, name: MemberName): boolean {
  const poll = ctx.live.hosts[name]?.poll;
  return poll?.server?.engine === "postgres" && hasDiverged(ctx, name);
}

/**
 * Continues a recovery with a clone of the primary, as `provision` would. The whole old data directory is saved, so its
 * log need not be readable. Returns false if a clone is not allowed. Spec: RECOVER-5, REBUILD-1
 */
function tryClone(ctx: StepContext, plan: RecoverPlan): boolean {
  const { op, member: name } = plan;
  const source = activePrimary(ctx);
  if (source === null || !mayClone(ctx, plan)) return false;
  const own = divergedLog(ctx, name, source);
  recordLostWrites(ctx, name, own);
  emit(ctx, { kind: "provision-started", op, member: name, source, own }, op);
  const automatic = isAutoRebuilding(ctx) && { automatic: buildAutomaticRebuild(ctx, name) };
  setStep(ctx, { ...plan, step: { kind: "provisioning", source, ...automatic } });
  return true;
}

/**
 * Whether this recovery may clone the member. It never clones twice, because a second clone would end like the first.
 * It does not clone into an empty data directory, which may only be a disk that is not mounted. It does not clone the
 * last replica that acknowledges, because commits would hang. Spec: RECOVER-5
 */
function mayClone(ctx: StepContext, { member: name, restart: isRestart, cloned, isInPlace }: RecoverPlan): boolean {
  if (isRestart || isInPlace || cloned === name) return false;
  if (hasReplayFailed(ctx, name) && isLastAcknowledger(ctx, name)) return false;
  if (ctx.durable.operation?.requestedBy === "automatic")
    return isAutoRebuilding(ctx) && findRebuildBlocker(ctx, name, "clone") === null;
  const host = ctx.live.hosts[name]?.poll.rebuild;
  return host?.method === "clone" && host.hasData && !isLastAcknowledger(ctx, name);
}

/**
 * Tries the last possible repair, a clone. If the host forbids that, the recovery fails with advice on how to allow it.
 * A clone is the next repair for a member that is damaged, whose log was reset or has nothing in common with the
 * primary's, or whose rebuild has failed or has left it unable to follow. Spec: RECOVER-5
 */
function cloneOrFail(ctx: StepContext, plan: RecoverPlan, why: string): void {
  if (tryClone(ctx, plan)) return;
  const isForbidden = plan.cloned !== plan.member && ctx.live.hosts[plan.member]?.poll.rebuild?.method !== "clone";
  const facts = repairFacts(ctx, plan.member, "recover");
  const isAwaited = facts.syncK !== undefined && plan.cloned !== plan.member;
  const advice = isAwaited
    ? `; to allow its clone, run ${buildRepairCommands(plan.member, "recover", facts).text}`
    : "";
  if (!isForbidden) return failMember(ctx, plan, { code: "does-not-stream", detail: why + advice });
  failMember(ctx, plan, { code: "rebuild-refused", detail: `${why}: ${CLONE_ADVICE}`, agentCode: NEEDS_CLONE });
}

/**
 * The position after which a member's log differs from the primary's. A server that was promoted by hand may have a
 * last timeline that shares only its number with the primary's. The start of that timeline is then returned, provided
 * that the member still has the log from there.
 */
function findFork(
  { wroteOutsideReign, health: { logStart } }: MemberServerReport,
  own: Position,
  primaryEnd: Position,
): LogPoint | null {
  const common = commonPoint(own, primaryEnd);
  const last = own.history.at(-1);
  if (!common || !last || !wroteOutsideReign || logStart === null) return common;
  const began = parseLsn(last.endLsn);
  const isKept = began >= parseLsn(logStart) && began < parseLsn(common.lsn);
  return isKept ? { timeline: last.timeline, lsn: last.endLsn } : common;
}

const SMALLEST_SEGMENT = 1_048_576n;

/**
 * Returns the fork, or the byte before it if the log ends at the fork and that is a segment boundary. Agents save the
 * log starting with the segment that contains the fork, and in that case no such segment exists.
 */
function withinLog(fork: LogPoint, end: LogPoint): LogPoint {
  const bytes = parseLsn(fork.lsn);
  const isEnd = fork.timeline === end.timeline && bytes === parseLsn(end.lsn);
  return isEnd && bytes % SMALLEST_SEGMENT === 0n ? { ...fork, lsn: formatLsn(bytes - 1n) } : fork;
}

/** Fails the recovery of a member whose agent has been silent for too long during a command. */
function failIfAgentSilent(ctx: StepContext, plan: RecoverPlan, waited: number): void {
  const silentMs = Math.min(waited, ctx.live.at - (ctx.live.hosts[plan.member]?.handledAt ?? 0));
  if (silentMs >= TIMEOUT_MS) failMember(ctx, plan, SILENT);
}

/** The step `provisioning`: waits for the copy or the restore, and then verifies the member again. Spec: PROVISION-1 */
function provision(ctx: StepContext, plan: RecoverPlan, waited: number): void {
  const { op, member: name } = plan;
  const poll = ctx.live.hosts[name]?.poll;
  if (poll && "fromBackup" in plan.step && !poll.backup?.canRestore)
    return failMember(ctx, plan, { code: "provision-failed", detail: CANNOT_RESTORE });
  const result = findCommandResult(ctx, name, { kind: "provision", op });
  if (!hasCommandEnded(result)) return failIfAgentSilent(ctx, plan, waited);
  if (result.outcome === "done") {
    recordRebuildReport(ctx, name, result.detail, result.value);
    emit(ctx, { kind: "recovery-rebuilt", op, member: name, how: result.detail }, op);
    return setStep(ctx, { ...plan, cloned: name, step: { kind: "verifying", isRebuilt: true } });
  }
  const isDamaged = poll?.server?.isDamaged === true;
  const detail = `${result.code} ${result.detail}`.trim();
  failMember(ctx, plan, {
    code: isDamaged ? "rebuild-failed" : "provision-failed",
    detail,
    ...explainNoRoom(ctx, plan, detail),
  });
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

function rebuild(ctx: StepContext, plan: RecoverPlan, waited: number): void {
  const { op, member: name } = plan;
  const result = findCommandResult(ctx, name, { kind: "rebuild", op });
  if (!hasCommandEnded(result)) return failIfAgentSilent(ctx, plan, waited);
  if (result.outcome === "done") {
    recordRebuildReport(ctx, name, result.detail, result.value);
    emit(ctx, { kind: "recovery-rebuilt", op, member: name, how: result.detail }, op);
    return setStep(ctx, { ...plan, step: { kind: "verifying", isRebuilt: true } });
  }
  if (hasCode(result, "log-not-kept", "rewind-not-possible", "rewind-failed") && tryClone(ctx, plan)) return;
  const isDamaged = ctx.live.hosts[name]?.poll.server?.isDamaged === true;
  const isTooOld = !isDamaged && !hasDiverged(ctx, name);
  const needsClone = isTooOld && hasCode(result, ...NEEDS_CLONE_CODES);
  const cause = needsClone ? CLONE_ADVICE : `${result.code} ${result.detail}`.trim();
  const detail = isTooOld ? `the primary has removed the log that it needs next: ${cause}` : cause;
  failMember(ctx, plan, {
    code: isDamaged ? "rebuild-failed" : "rebuild-refused",
    detail,
    agentCode: needsClone ? NEEDS_CLONE : result.code,
    ...explainNoRoom(ctx, plan, result.detail),
  });
}

/** Says which repair is left for a member whose disk cannot hold a second copy of its data. Spec: RECOVER-6 */
function explainNoRoom(
  ctx: StepContext,
  { member: name, step, isInPlace }: RecoverPlan,
  detail: string,
): { agentCode?: string } {
  const poll = ctx.live.hosts[name]?.poll;
  if (!poll || !(isInPlace || isLackOfRoom(detail))) return {};
  const wasInPlace = isInPlace || "inPlace" in step;
  if (step.kind === "provisioning" && wasInPlace) return {};
  return { agentCode: !wasInPlace && canRewind(ctx, name) ? NEEDS_REWIND : NEEDS_ROOM };
}

/**
 * The refusals of an agent that is not allowed to clone. Only a clone helps, because `pg_rewind` cannot bring back log
 * that the primary has removed.
 */
const NEEDS_CLONE_CODES = ["rebuild-not-allowed", "rewind-not-possible"] as const;
const CLONE_ADVICE = `set rebuild = "clone" in /etc/interrex/agent.toml there and restart its agent, or clone the primary into its data directory; then recover it again`;

function beginFollowing(
  ctx: StepContext,
  plan: RecoverPlan,
  { primary, isRebuilt }: { primary: MemberName; isRebuilt: boolean },
): void {
  const { op, member: name } = plan;
  if (!plan.restart) emit(ctx, { kind: "recovery-using", op, member: name, primary }, op);
  const { role, replicator } = member(ctx, name);
  if (replicator !== undefined) setMember(ctx, name, { replicator: undefined });
  if (role === "primary") {
    emit(ctx, { kind: "role-changed", op, member: name, from: "primary", to: "replica" }, op);
    setMember(ctx, name, { role: "replica", sinceWallMs: ctx.live.wallMs });
  }
  setState(ctx, name, "offline", { kind: "none" });
  const step: Following = { kind: "following", until: getLogEnd(ctx, primary), isRebuilt };
  setStep(ctx, { ...plan, step });
}

function getLogEnd(ctx: StepContext, primary: MemberName) {
  return ctx.live.hosts[primary]?.poll.server?.position ?? null;
}

function follow(
  ctx: StepContext,
  plan: RecoverPlan,
  { primary, waited, step }: { primary: MemberName; waited: number; step: Following },
): void {
  const { op, member: name } = plan;
  const until = step.until ?? getLogEnd(ctx, primary);
  if (until === null) return;
  if (step.until === null) return setStep(ctx, { ...plan, step: { ...step, until } });
  // `until` comes from the primary's last poll, which can be older than the transaction at which replay has stopped.
  const isStuck = plan.restart ? mustFailForReplay(ctx, name) : hasReplayFailed(ctx, name);
  if (isReplicating(ctx, name, primary) && hasCaughtUp(ctx, name, until) && !isStuck) {
    setState(ctx, name, "online", { kind: "none" });
    emit(ctx, { kind: "recovery-completed", op, member: name }, op);
    return continueWithNextMember(ctx, { ...plan, recovered: [...plan.recovered, name] }, "");
  }
  // The member needs a rebuild after all. The step `verifying` decides whether that is possible.
  if (mustBeRebuilt(ctx, name)) {
    return setStep(ctx, { ...plan, step: { kind: "verifying", isRebuilt: step.isRebuilt } });
  }
  if (plan.restart && isWaitingForDelay(ctx, name)) return skipDelayedReplica(ctx, plan);
  const defect = plan.restart || waited < TRY_FOLLOWING_MS ? null : defectFoundByFollowing(ctx, plan);
  if (defect !== null) return cloneOrFail(ctx, plan, defect);
  if (Math.min(waited, replayIdleMs(ctx, name) ?? waited) < TIMEOUT_MS) return;
  if (isStalledByOwnData(ctx, name) && tryClone(ctx, plan)) return;
  failMember(ctx, plan, isReporting(ctx, name) ? whyNotFollowing(ctx, plan, primary) : SILENT);
}

/**
 * In a rolling restart, stops waiting for a delayed replica after the timeout, and continues with the next member. Its
 * delay can last for hours, and no switch could begin meanwhile. The replica is left FAILED. Spec: RESTART-1
 */
function skipDelayedReplica(ctx: StepContext, plan: RecoverPlan): void {
  const { op, member: name } = plan;
  if (ctx.live.at - ctx.live.stepAt < TIMEOUT_MS) return;
  if (!isReporting(ctx, name)) return failMember(ctx, plan, SILENT);
  setState(ctx, name, "failed", { kind: "not-replicating" });
  emit(ctx, { kind: "delay-awaited", op, member: name }, op);
  continueWithNextMember(ctx, plan, "");
}

/**
 * Whether a member is stalled by its own data, which a clone would fix, and not by the network, a login or its disk.
 * Spec: RECOVER-5
 */
function isStalledByOwnData(ctx: StepContext, name: MemberName): boolean {
  if (!isReporting(ctx, name) || isShortOfSpace(ctx, name)) return false;
  return hasLostLog(ctx, name) || hasReplayFailed(ctx, name);
}

function isShortOfSpace(state: ClusterState, name: MemberName): boolean {
  return isOutOfSpace(state, name) || hasProblem(state, name, "disk-full");
}

function hasProblem({ live }: ClusterState, name: MemberName, sought: string): boolean {
  return live.hosts[name]?.poll.server?.health.troubles.some(({ code }) => code === sought) ?? false;
}

/**
 * Returns the error that this recovery's own `follow` has hit, if only a new copy can fix it; otherwise null. An error
 * from before that command does not count, because an operator may have removed its cause. Spec: RECOVER-5
 */
function defectFoundByFollowing(ctx: StepContext, { op, member: name }: RecoverPlan): string | null {
  const result = findCommandResult(ctx, name, { kind: "follow", op });
  const problems = ctx.live.hosts[name]?.poll.server?.health.troubles ?? [];
  if (!hasCommandEnded(result) || isShortOfSpace(ctx, name)) return null;
  const problem = problems.find(({ code, names }) => code === "replay-failed" || names?.includes(POSITION_REFUSED));
  if (problem && (result.outcome === "done" || hasCode(result, "not-applied"))) return problem.detail;
  return hasCode(result, "relay-log-not-found") ? result.detail : null;
}

/** Whether streaming cannot bring a member back. A slow archive first gets time to deliver the missing log. */
function mustBeRebuilt(ctx: StepContext, name: MemberName): boolean {
  const stillMs = Math.min(ctx.durable.settings.silentMs, TIMEOUT_MS / 2);
  return hasDiverged(ctx, name) || lacksRemovedLog(ctx, name, stillMs);
}

/** Explains why a member has not caught up, preferably with what its agent has reported. Spec: RECOVER-4 */
function whyNotFollowing(ctx: StepContext, { op, member: name }: RecoverPlan, primary: MemberName): RecoveryError {
  const result = findCommandResult(ctx, name, { kind: "follow", op });
  const reported = describeProblems(ctx, name) || (result?.outcome === "failed" ? result.detail : "");
  if (isReplicating(ctx, name, primary)) {
    const cause = reported || "its replay is delayed by its configuration, or waits for a session that reads there";
    return {
      code: "not-in-time",
      detail: `it streams, and has applied nothing for ${TIMEOUT_MS / 1_000} s: ${cause}`,
    };
  }
  return {
    code: "does-not-stream",
    detail: reported || `it gets nothing from '${primary}': its server's error log says why`,
  };
}

/**
 * Describes the problems that a member's agent reports. A pending restart and a failed hook are left out, because they
 * cannot cause a recovery to fail.
 */
function describeProblems(ctx: StepContext, name: MemberName): string {
  const problems = ctx.live.hosts[name]?.poll.server?.health.troubles ?? [];
  const harmful = problems.filter(({ code }) => code !== "restart-pending" && code !== "hook-failed");
  return harmful.flatMap(({ detail }) => detail || []).join("; ");
}

/** Fails the recovery of one member, sets its state to say why, and continues with the next member. */
function failMember(ctx: StepContext, plan: RecoverPlan, failure: RecoveryError & { agentCode?: string }): void {
  const { op, member: name } = plan;
  emit(ctx, { kind: "recovery-failed", op, member: name, ...failure }, op);
  const { code } = failure;
  const { state } = member(ctx, name);
  const primary = activePrimary(ctx);
  // A replica that is only slow has not failed. It replicates, and serves readers when its data is fresh enough.
  const isDamaged = ctx.live.hosts[name]?.poll.server?.isDamaged === true;
  const isServing = primary !== null && isReplicating(ctx, name, primary) && !mustFailForReplay(ctx, name);
  if (state === "offline" && !isDamaged && isServing) {
    setState(ctx, name, "online", { kind: "none" });
  } else {
    const reason = reasonToStayOut(ctx, name);
    if (reason !== null) setState(ctx, name, "failed", reason);
  }
  // A rolling restart stops here, because whatever keeps this server from coming back may affect the next one too.
  const waiting = plan.restart ? [] : plan.waiting;
  continueWithNextMember(ctx, { ...plan, waiting, failed: [...plan.failed, name] }, code);
}

/** The reason for marking a member FAILED; null if its present state already explains it. */
function reasonToStayOut(ctx: StepContext, name: MemberName): StateReason | null {
  const { state } = member(ctx, name);
  if (ctx.live.hosts[name]?.poll.server?.isDamaged === true) return { kind: "needs-provision" };
  if (state === "shunned") return null;
  if (isLogReset(ctx, name)) return { kind: "log-lost" };
  if (hasDiverged(ctx, name)) return { kind: "diverged" };
  if (lacksRemovedLog(ctx, name)) return { kind: "log-removed" };
  return state === "offline" && isReporting(ctx, name) ? { kind: "not-replicating" } : null;
}

function continueWithNextMember(ctx: StepContext, plan: RecoverPlan, code: RecoverFailure | ""): void {
  const [name, ...waiting] = plan.waiting;
  if (name !== undefined) {
    const step = plan.restart ? ({ kind: "restarting" } as const) : ({ kind: "verifying", isRebuilt: false } as const);
    const nextPlan: RecoverPlan = { ...plan, member: name, waiting, step };
    setStep(ctx, nextPlan);
    return emitRecoveryBegun(ctx, nextPlan);
  }
  const { op, recovered, failed, isWhole } = plan;
  if (plan.restart?.thenSwitch === true && failed.length === 0) return restartPrimary(ctx, plan);
  if (isWhole) emit(ctx, { kind: "service-recovered", op, count: recovered.length }, op);
  unlock(ctx, plan);
  endPlan(ctx, failed.length === 0 ? "" : code === "" ? "some-not-recovered" : code);
}

/**
 * Restarts the primary by a switch, which shuts its server down cleanly and starts it again as a replica. The target is
 * chosen by the profiles that are known now, and fresh ones do not change it. Spec: RESTART-2, ALIKE-3
 */
function restartPrimary(ctx: StepContext, { op, recovered }: RecoverPlan): void {
  const primary = activePrimary(ctx);
  // With `--pending` only replicas in other sites may have been restarted.
  const names = recovered.some((name) => isInActiveSite(ctx, name)) ? recovered : Object.keys(ctx.durable.members);
  const target = primary === null ? null : bestTarget(ctx, names, primary);
  if (primary === null || target === null) return endPlan(ctx, "target-lost");
  beginSwitchTo(ctx, { op, primary, target });
}

function unlock(ctx: StepContext, { op, isWhole }: RecoverPlan): void {
  if (isWhole) emit(ctx, { kind: "operation-unlocked", op, policy: ctx.durable.policy }, op);
}
