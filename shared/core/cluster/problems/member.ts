/** Detects why a member is not ONLINE, why its recovery has failed, and which agents are refused. */
import { estimateCopyRemainingMs, formatCopyProgress } from "../../../domain/copy-progress.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import { ENGINES } from "../../../domain/engines.ts";
import type { Loss } from "../../../domain/loss.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import {
  MEMBER_PROBLEMS,
  type MemberFacts,
  NEEDS_REWIND,
  NEEDS_ROOM,
  REFUSAL_PROBLEMS,
  STATE_PROBLEMS,
} from "../../../domain/problems/members.ts";
import { formatUtcIso } from "../../../domain/utc.ts";
import {
  hasDiverged,
  hasReported,
  isRejoinPlanned,
  isReporting,
  isSilent,
  activePrimary,
  streamsFrom,
  hasEmptyDataDirectory,
} from "../members/datasources.ts";
import { getMemberEngine, getEngineFacts } from "../members/engines.ts";
import { findErrantTransactions, isOwnWriteUnknown } from "../members/errant.ts";
import type { RecoverFailure } from "../state/events.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { isLogReset } from "../identity/lost-log.ts";
import { describeInstall } from "../identity/other-engine.ts";
import { listRefusedAgents } from "../identity/refused-polls.ts";
import { findRunningCopy } from "../members/copies.ts";
import { isKeptOut, knownRebuildBlocker, pauseLeftMs } from "../operations/rejoin.ts";
import { hasReplayFailed } from "../members/replication.ts";
import type { ClusterState, MemberRecord } from "../state/state.ts";

/** After this many failed starts, the operator is told that the server does not stay up. */
const FAILED_STARTS_TO_REPORT = 2;
/** A host that was shut down may take this long to come back. */
const REBOOT_MS = 600_000;
const START_PLANNED = "The operation under way starts it again. Do not start it by hand.";

/**
 * Returns the problem of a member that is not ONLINE. Returns null if there is none, or if a problem of the whole
 * dataservice covers it.
 */
export function stateProblem(state: ClusterState, record: MemberRecord): Problem | null {
  if (isErrantUnmarked(state, record)) return buildProblem(STATE_PROBLEMS, "diverged", memberFacts(state, record));
  if (record.state === "online") return null;
  const { name, reason } = record;
  const { plan, policy } = state.durable;
  const copied = copyProblem(state, name);
  if (copied || reason.kind === "failover-aborted") return copied;
  if (reason.kind === "none" && record.replicator !== undefined) return null;
  const facts = memberFacts(state, record);
  // Report nothing for an OFFLINE member that only has to wait: while there is no primary, during a switch, or if it
  // replicates and AUTOMATIC will bring it ONLINE with its next poll.
  const isJoining = policy === "automatic" && facts.isReplicating && facts.agent !== "new";
  if (reason.kind === "none" && (facts.primary === null || plan?.kind === "switch" || isJoining)) return null;
  const problem = buildProblem(STATE_PROBLEMS, reason.kind === "none" ? "offline" : reason.kind, facts);
  const isBeingRecovered = plan?.kind === "recover" && (plan.member === name || plan.waiting.includes(name));
  return isBeingRecovered ? { ...problem, remedy: "It is being recovered now.", commands: [] } : problem;
}

/**
 * Whether someone has written directly to this replica, and it is not marked as diverged because there is no primary.
 * It still cannot be elected, so the operator must be told.
 */
function isErrantUnmarked(state: ClusterState, { name, role, reason }: MemberRecord): boolean {
  if (state.durable.phase.kind !== "vacant" || role !== "replica" || reason.kind !== "none") return false;
  return state.live.hosts[name]?.poll.server?.position?.own !== undefined && hasDiverged(state, name);
}

function memberFacts(state: ClusterState, record: MemberRecord): MemberFacts {
  const { name: member, reason } = record;
  const primary = activePrimary(state);
  const { log, rebuildSetting } = getEngineFacts(state, member);
  const recovery = classifyRecovery(state, record);
  const nextAttemptMs = Math.ceil(pauseLeftMs(state, member));
  const { autoRebuild } = state.durable.settings;
  const isAutomatic = returnsByItself(state, record);
  const isWaitingForPrimary = isAutomatic && primary === null && !hasDuplicateAgent(state, member);
  return {
    member,
    primary,
    successor: reason.kind === "failed-over-to" ? reason.to : null,
    recovery,
    ...(recovery === "automatic" && nextAttemptMs > 0 && { nextAttemptMs }),
    ...(autoRebuild && recovery === "automatic" && { autoRebuild: knownRebuildBlocker(state, member) ?? "due" }),
    ...(autoRebuild && isWaitingForPrimary && { autoRebuild: knownRebuildBlocker(state, member) ?? "primary-unwell" }),
    ...(isAutomatic && recovery === "needs-agent" && { onReturn: autoRebuild ? "auto_rebuild" : "auto_rejoin" }),
    server: classifyServer(state, record),
    agent: isReporting(state, member) ? "reporting" : hasReported(state, member) ? "silent" : "new",
    ...(isShutDown(state, record) && { mayBeBooting: true }),
    isReplicating: primary !== null && streamsFrom(state, member, primary),
    hasDiverged: hasDiverged(state, member),
    ...(findErrantTransactions(state, member)?.isRepairable === true && { isRepairable: true }),
    ...(isOwnWriteUnknown(state, member) && { isInDoubt: true }),
    ...(isLogReset(state, member) && { isLogReset: true }),
    ...(recovery !== "impossible" &&
      recovery !== "needs-agent" &&
      hasEmptyDataDirectory(state, member) && { isEmpty: true }),
    ...agentFinding(state, record),
    log,
    rebuildSetting,
  };
}

/** Whether the member's host has stopped its server in good order, and has fallen silent only recently. */
function isShutDown(state: ClusterState, { name, sinceWallMs }: MemberRecord): boolean {
  const hasStopped = state.live.hosts[name]?.poll.hostOrder === "stop" && !isReporting(state, name);
  return hasStopped && state.live.wallMs - sinceWallMs < REBOOT_MS;
}

/**
 * Returns the unexpected state, writable or read-only, in which the agent found its server before it fenced it. Polls
 * repeat the cause of the last release forever, so that cause is used only until the member becomes a replica or reigns
 * again.
 */
function agentFinding({ live }: ClusterState, { name, role }: MemberRecord): Pick<MemberFacts, "found"> {
  const poll = live.hosts[name]?.poll;
  if (poll?.server?.wroteOutsideReign) return { found: "writable" };
  const isFromLastReign = role === "primary" && poll !== undefined && poll.released >= poll.attempted;
  return isFromLastReign && poll.releaseCause === "found-in-recovery" ? { found: "read-only" } : {};
}

function classifyRecovery(state: ClusterState, record: MemberRecord): MemberFacts["recovery"] {
  const primary = activePrimary(state);
  if (primary === null || isSilent(state, primary) || hasDuplicateAgent(state, record.name)) return "impossible";
  if (!isReporting(state, record.name)) return "needs-agent";
  return returnsByItself(state, record) ? "automatic" : "manual";
}

/**
 * Whether a member will be recovered automatically. That is not so if an operator has failed or shunned it, or if a
 * recovery has left it OFFLINE with an undamaged data directory.
 */
function returnsByItself({ durable: { settings, policy }, live }: ClusterState, record: MemberRecord): boolean {
  if (policy !== "automatic" || isKeptOut(record)) return false;
  if (record.state !== "offline") return settings.autoRejoin || settings.autoRebuild;
  return settings.autoRebuild && live.hosts[record.name]?.poll.server?.isDamaged === true;
}

/** Whether `auto_rebuild` will repair a member, so that no operator has to. */
export function isRebuildDue(state: ClusterState, name: MemberName): boolean {
  const record = state.durable.members[name];
  return record !== undefined && memberFacts(state, record).autoRebuild === "due";
}

function classifyServer(
  { durable, live }: ClusterState,
  { name, role, state, reason }: MemberRecord,
): MemberFacts["server"] {
  if (live.hosts[name]?.poll.server?.report.state === "running") return "running";
  if ((live.restarts[name]?.attempts ?? 0) >= FAILED_STARTS_TO_REPORT) return "failing";
  const isLeftAlone = state === "shunned" || isSetByOperator(reason);
  return durable.policy === "automatic" && role === "replica" && !isLeftAlone ? "restarting" : "stopped";
}

function copyProblem(state: ClusterState, member: MemberName): Problem | null {
  const { plan, operation } = state.durable;
  const isPlanned = plan?.kind === "recover" && plan.member === member;
  const planned = isPlanned && plan.step.kind === "provisioning" ? { source: plan.step.source, progress: null } : null;
  const copy = findRunningCopy(state, member) ?? planned;
  if (copy === null) return null;
  const progress =
    copy.progress && formatCopyProgress({ ...copy.progress, leftMs: estimateCopyRemainingMs(copy.progress) });
  const cancel = isPlanned || operation === null ? "now" : "later";
  const isRewind = state.durable.commands[member]?.kind === "rebuild" && allowsOnlyRewind(state, member);
  const facts = { member, source: copy.source, progress, cancel, ...(isRewind && { isRewind }) } as const;
  return buildProblem(MEMBER_PROBLEMS, "provisioning", facts);
}

function allowsOnlyRewind({ live }: ClusterState, member: MemberName): boolean {
  return live.hosts[member]?.poll.rebuild?.method === "rewind";
}

/** Returns the problem of a replica that is still marked ONLINE although its agent or server is down, or null. */
export function unmarkedProblem(state: ClusterState, { name: member, role }: MemberRecord): Problem | null {
  if (role === "primary" || state.durable.phase.kind !== "reigning") return null;
  if (!isReporting(state, member)) return buildProblem(MEMBER_PROBLEMS, "agent-silent", { member });
  const server = state.live.hosts[member]?.poll.server?.report.state;
  if (server === "unresponsive") return buildProblem(MEMBER_PROBLEMS, "no-answer", { member });
  if (server !== "stopped") return null;
  const problem = buildProblem(MEMBER_PROBLEMS, "dataserver-stopped", { member });
  // The old primary of a switch may be kept stopped on purpose, because it could answer stale reads. Spec: READ-5
  return isRejoinPlanned(state, member) ? { ...problem, remedy: START_PLANNED, commands: [] } : problem;
}

export function otherVersionProblem({ durable: { upgrade, phase } }: ClusterState, member: MemberName): Problem {
  const isGivenUp = upgrade?.operation === null && member in upgrade.failures;
  const next = phase.kind === "vacant" && upgrade?.isBack === false ? "undo" : isGivenUp ? "repeat" : "wait";
  return buildProblem(MEMBER_PROBLEMS, "other-version", { member, to: upgrade?.to ?? null, next } as const);
}

/** A failed recovery, from the records of operations. */
export interface FailedRecovery {
  member: MemberName;
  code: RecoverFailure;
  detail: string;
  agentCode?: string | undefined;
  endedWallMs: number;
}

/** A replica whose replay has failed stays ONLINE while it still receives, so its state alone does not tell. */
export function isRecovered(state: ClusterState, record: MemberRecord): boolean {
  return record.state === "online" && !hasReplayFailed(state, record.name);
}

/** Reports why the last recovery failed, as long as the member's state has not changed since. */
export function recoveryProblem(
  state: ClusterState,
  record: MemberRecord,
  failures: readonly FailedRecovery[],
): Problem | null {
  const { name: member, sinceWallMs } = record;
  const last = chooseFailure(failures.filter((each) => each.member === member && each.endedWallMs >= sinceWallMs));
  if (isRecovered(state, record) || !last || last.code === "cancelled") return null;
  const { code: cause, detail: said, agentCode = null } = last;
  const { rebuildSetting } = getEngineFacts(state, member);
  const host = { rebuildSetting, ...(allowsOnlyRewind(state, member) && { mayRewind: true }) };
  return buildProblem(MEMBER_PROBLEMS, "recovery-failed", { member, cause, agentCode, said, ...host });
}

/**
 * Returns the newest failure, unless that is only a failed start after a copy that did not fit. Starts are retried
 * automatically, and their remedy would lead the operator back to the same copy. Spec: RECOVER-6
 */
function chooseFailure(newestFirst: readonly FailedRecovery[]): FailedRecovery | undefined {
  const other = newestFirst.find(({ code }) => code !== "server-does-not-start");
  return other?.agentCode === NEEDS_ROOM || other?.agentCode === NEEDS_REWIND ? other : newestFirst[0];
}

/**
 * Reports writes that this member had, and that the primary lacks. The problem stays until an operator acknowledges the
 * loss, or until it turns out that nothing was lost. It is critical once an amount is known, and a warning before.
 * Spec: LOSS-1, REBUILD-4
 */
export function lostWritesProblem(
  { durable, live }: ClusterState,
  { name: member, state, lostWrites }: MemberRecord,
  windows: readonly string[] = [],
): Problem | null {
  if (!lostWrites) return null;
  const held = live.hosts[member]?.poll.rebuild?.losses ?? [];
  const savedPaths = (incarnation: string) => held.find((loss) => loss.incarnation === incarnation)?.paths ?? [];
  const isPostgres = live.hosts[member]?.poll.server?.engine === "postgres";
  const directories = lostWrites.flatMap((loss) => (isPostgres ? [] : listOldData(loss, savedPaths(loss.incarnation))));
  return buildProblem(MEMBER_PROBLEMS, "writes-lost", {
    member,
    writers: [...new Set(lostWrites.map(({ of }) => of ?? member))],
    windows,
    losses: lostWrites.map(describeLoss),
    causes: [...new Set(lostWrites.flatMap(({ cause }) => cause ?? []))],
    conflicts: [...new Set(lostWrites.flatMap(({ conflict }) => conflict ?? []))],
    directories: [...new Set(directories)],
    reports: lostWrites.flatMap(({ report }) => report ?? []),
    saved: lostWrites.flatMap(({ incarnation }) => savedPaths(incarnation)),
    isCertain: lostWrites.some(({ amount }) => (amount?.bytes ?? 0) > 0),
    isHeld: lostWrites.some(({ foundBy }) => foundBy === undefined),
    isRebuilt: lostWrites.every(({ foundBy }) => foundBy !== "failover"),
    isRetrievable:
      state !== "online" &&
      !hasEmptyDataDirectory({ live }, member) &&
      lostWrites.some(
        (loss) => loss.foundBy === "failover" && loss.incarnation === durable.identities[member]?.incarnation,
      ),
  });
}

/** The data directories that rebuilds have kept of a loss, unless its binary log shows all of it. */
function listOldData({ amount, conflict, cause, report = "" }: Loss, saved: readonly string[]): string[] {
  if (amount !== null && (conflict ?? cause) === undefined) return [];
  const [, named] = /the data directory before it is (\/.*?-\d{8}T\d{9}Z)/.exec(report) ?? [];
  return named === undefined ? saved.filter((path) => /\.(?:diverged|replaced)-\w+$/.test(path)) : [named];
}

function describeLoss({ amount, wallMs, foundBy, cause }: Loss): string {
  const time = formatUtcIso(wallMs);
  // If `cause` is set, the member's own log was incomplete. Its size then says nothing about how many commits were
  // lost.
  if (!amount?.bytes || cause !== undefined) return `an unknown amount before ${time}`;
  const unit = (amount.unit ?? "bytes").slice(0, amount.bytes === 1 ? -1 : undefined);
  return `${foundBy === "failover" ? "at least " : ""}${amount.bytes} ${unit}, found at ${time}`;
}

export function refusedProblems(state: ClusterState): Problem[] {
  return listRefusedAgents(state).flatMap(({ host, code, needed }) => {
    if (!Object.hasOwn(REFUSAL_PROBLEMS, code)) return [];
    return buildProblem(REFUSAL_PROBLEMS, code as keyof typeof REFUSAL_PROBLEMS, {
      member: Object.hasOwn(state.durable.members, host) ? host : null,
      host,
      engine: ENGINES[needed ?? getMemberEngine(state, host)].title,
      setup: needed ? describeInstall(needed) : null,
    });
  });
}
