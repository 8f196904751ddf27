/** The steps of a recovery that rewind or clone a member. */
import { buildRepairCommands } from "../../../domain/problems/servers.ts";
import { hasCode } from "../../../domain/task-codes.ts";
import type { LogPoint, MemberServerReport, InPlace } from "../../../domain/messages.ts";
import { toLogAmount, commonPoint, logBeyond, parseLsn, formatLsn, type Position } from "../../../domain/position.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isLackOfRoom } from "../../../domain/auto-rebuild.ts";
import { NEEDS_CLONE, NEEDS_REWIND, NEEDS_ROOM, describeRebuildBlocker } from "../../../domain/problems/members.ts";
import { hasDiverged, hasEmptyDataDirectory, activePrimary } from "../members/datasources.ts";
import { isLastAcknowledger, repairFacts } from "../durability/too-few.ts";
import { findErrantTransactions } from "../members/errant.ts";
import { hasReplayFailed } from "../members/replication.ts";
import type { RecoverPlan } from "../state/state.ts";
import {
  buildAutomaticRebuild,
  isAutoRebuilding,
  rebuildNeeded,
  findRebuildBlocker,
  hasThirdCopy,
} from "./auto-rebuild.ts";
import { mayHoldOnlyCopy, recordLostWrites, recordRebuildReport, divergedLog } from "./lost-writes.ts";
import { hasCommandEnded, findCommandResult } from "./switchover.ts";
import { emit, setStep, type StepContext } from "../state/context.ts";
import { failMember } from "./recovery-plan.ts";
import { TIMEOUT_MS, NO_DATA, SILENT, CANNOT_RESTORE } from "./recovery-errors.ts";

/**
 * Begins to rebuild a member from the point where its log forks from the primary's. The writes beyond the fork are
 * recorded as lost first, so that they are never discarded silently. Spec: RECOVER-1
 */
export function beginRebuild(ctx: StepContext, plan: RecoverPlan, primary: MemberName): void {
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
export function tryClone(ctx: StepContext, plan: RecoverPlan): boolean {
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
export function cloneOrFail(ctx: StepContext, plan: RecoverPlan, why: string): void {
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
export function failIfAgentSilent(ctx: StepContext, plan: RecoverPlan, waited: number): void {
  const silentMs = Math.min(waited, ctx.live.at - (ctx.live.hosts[plan.member]?.handledAt ?? 0));
  if (silentMs >= TIMEOUT_MS) failMember(ctx, plan, SILENT);
}

/** The step `provisioning`: waits for the copy or the restore, and then verifies the member again. Spec: PROVISION-1 */
export function provision(ctx: StepContext, plan: RecoverPlan, waited: number): void {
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

export function rebuild(ctx: StepContext, plan: RecoverPlan, waited: number): void {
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

export function getLogEnd(ctx: StepContext, primary: MemberName) {
  return ctx.live.hosts[primary]?.poll.server?.position ?? null;
}
