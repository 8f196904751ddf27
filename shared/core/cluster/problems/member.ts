/** Detects why a member is not ONLINE, why its recovery has failed, and which agents are refused. */
import { copyLeftMs, copyText } from "../../../domain/copy-progress.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import { ENGINES } from "../../../domain/engines.ts";
import type { Loss } from "../../../domain/loss.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Problem, problemOf } from "../../../domain/problems/declare.ts";
import { MEMBER_PROBLEMS, type MemberFacts, REFUSALS, STATES } from "../../../domain/problems/members.ts";
import { utcSecond } from "../../../domain/utc.ts";
import { hasDiverged, hasReported, isHeard, livingPrimary, streamsFrom } from "../datasources.ts";
import { engineOf, factsOfEngine } from "../engines.ts";
import { errantOf, isOwnWriteUnknown } from "../errant.ts";
import type { RecoverFailure } from "../events.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { isLogReset } from "../identity/lost-log.ts";
import { installing } from "../identity/other-engine.ts";
import { refusedNow } from "../identity/refused-polls.ts";
import { copyInto, isOldAgent } from "../operations/copies.ts";
import { isKeptOut, knownObstacle, pauseLeftMs } from "../operations/rejoin.ts";
import type { ClusterState, MemberRecord } from "../state.ts";

/** After this many failed starts, the operator is told that the server does not stay up. */
const STARTS_IN_VAIN = 2;

/**
 * Returns the problem of a member that is not ONLINE. Returns null if there is none, or if a problem of the whole
 * dataservice covers it.
 */
export function stateProblem(state: ClusterState, record: MemberRecord): Problem | null {
  if (isErrantUnmarked(state, record)) return problemOf(STATES, "diverged", memberFacts(state, record));
  if (record.state === "online") return null;
  const { name, reason } = record;
  const { plan, policy } = state.durable;
  const copied = copyProblem(state, name);
  if (copied || reason.kind === "failover-aborted") return copied;
  if (reason.kind === "none" && record.replicator !== undefined) return null;
  const facts = memberFacts(state, record);
  // Without a primary an OFFLINE member can only wait. In AUTOMATIC one that replicates is ONLINE with its next poll.
  const isJoining = policy === "automatic" && facts.isReplicating && facts.agent !== "new";
  if (reason.kind === "none" && (facts.primary === null || plan?.kind === "switch" || isJoining)) return null;
  const problem = problemOf(STATES, reason.kind === "none" ? "offline" : reason.kind, facts);
  const isRecovered = plan?.kind === "recover" && (plan.member === name || plan.waiting.includes(name));
  return isRecovered ? { ...problem, remedy: "It is being recovered now.", commands: [] } : problem;
}

/**
 * Without a primary, a replica that someone has written to is not marked as diverged. It still cannot be elected, so
 * the operator must be told.
 */
function isErrantUnmarked(state: ClusterState, { name, role, reason }: MemberRecord): boolean {
  if (state.durable.phase.kind !== "vacant" || role !== "replica" || reason.kind !== "none") return false;
  return state.live.hosts[name]?.poll.server?.position?.own !== undefined && hasDiverged(state, name);
}

function memberFacts(state: ClusterState, record: MemberRecord): MemberFacts {
  const { name: member, reason } = record;
  const primary = livingPrimary(state);
  const { log, rebuildSetting } = factsOfEngine(state, member);
  const recovery = recoveryOf(state, record);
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
    ...(autoRebuild && recovery === "automatic" && { autoRebuild: knownObstacle(state, member) ?? "due" }),
    ...(autoRebuild && isWaitingForPrimary && { autoRebuild: knownObstacle(state, member) ?? "primary-unwell" }),
    ...(isAutomatic && recovery === "needs-agent" && { onReturn: autoRebuild ? "auto_rebuild" : "auto_rejoin" }),
    server: serverOf(state, record),
    agent: isHeard(state, member) ? "reporting" : hasReported(state, member) ? "silent" : "new",
    isReplicating: primary !== null && streamsFrom(state, member, primary),
    hasDiverged: hasDiverged(state, member),
    ...(errantOf(state, member)?.isRepairable === true && { isRepairable: true }),
    ...(isOwnWriteUnknown(state, member) && { isInDoubt: true }),
    ...(isLogReset(state, member) && { isLogReset: true }),
    ...foundByAgent(state, record),
    log,
    rebuildSetting,
  };
}

/**
 * Polls repeat the last release cause forever. It explains a member's state only until the member becomes a replica or
 * reigns again.
 */
function foundByAgent({ live }: ClusterState, { name, role }: MemberRecord): Pick<MemberFacts, "found"> {
  const poll = live.hosts[name]?.poll;
  if (poll?.server?.wroteOutsideReign) return { found: "writable" };
  const isOfLastReign = role === "primary" && poll !== undefined && poll.released >= poll.attempted;
  return isOfLastReign && poll.releaseCause === "found-in-recovery" ? { found: "read-only" } : {};
}

function recoveryOf(state: ClusterState, record: MemberRecord): MemberFacts["recovery"] {
  if (livingPrimary(state) === null || hasDuplicateAgent(state, record.name)) return "impossible";
  if (!isHeard(state, record.name)) return "needs-agent";
  return returnsByItself(state, record) ? "automatic" : "manual";
}

/**
 * Whether a member will be recovered automatically. That excludes a member that an operator keeps out, and an undamaged
 * one that a recovery has left OFFLINE.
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

function serverOf({ durable, live }: ClusterState, { name, role, state, reason }: MemberRecord): MemberFacts["server"] {
  if (live.hosts[name]?.poll.server?.report.state === "running") return "running";
  if ((live.restarts[name]?.attempts ?? 0) >= STARTS_IN_VAIN) return "failing";
  const isLeftAlone = state === "shunned" || isSetByOperator(reason);
  return durable.policy === "automatic" && role === "replica" && !isLeftAlone ? "restarting" : "stopped";
}

function copyProblem(state: ClusterState, member: MemberName): Problem | null {
  const { plan, operation } = state.durable;
  const isPlanned = plan?.kind === "recover" && plan.member === member;
  const planned = isPlanned && plan.step.kind === "provisioning" ? { source: plan.step.source, progress: null } : null;
  const copy = copyInto(state, member) ?? planned;
  if (copy === null) return null;
  const progress = copy.progress && copyText({ ...copy.progress, leftMs: copyLeftMs(copy.progress) });
  const cancel = isOldAgent(state.live.hosts[member]?.poll)
    ? "never"
    : isPlanned || operation === null
      ? "now"
      : "later";
  const isRewind = state.durable.commands[member]?.kind === "rebuild" && allowsOnlyRewind(state, member);
  const facts = { member, source: copy.source, progress, cancel, ...(isRewind && { isRewind }) } as const;
  return problemOf(MEMBER_PROBLEMS, "provisioning", facts);
}

function allowsOnlyRewind({ live }: ClusterState, member: MemberName): boolean {
  return live.hosts[member]?.poll.rebuild?.method === "rewind";
}

/** Returns the problem of a replica that is still marked ONLINE although its agent or server is down, or null. */
export function unseenProblem(state: ClusterState, { name: member, role }: MemberRecord): Problem | null {
  if (role === "primary" || state.durable.phase.kind !== "reigning") return null;
  if (!isHeard(state, member)) return problemOf(MEMBER_PROBLEMS, "agent-silent", { member });
  const server = state.live.hosts[member]?.poll.server?.report.state;
  if (server === "stopped") return problemOf(MEMBER_PROBLEMS, "dataserver-stopped", { member });
  return server === "unresponsive" ? problemOf(MEMBER_PROBLEMS, "no-answer", { member }) : null;
}

/** A failed recovery, from the records of operations. */
export interface FailedRecovery {
  member: MemberName;
  code: RecoverFailure;
  detail: string;
  agentCode?: string | undefined;
  endedWallMs: number;
}

/** Reports why the last recovery failed, as long as the member's state has not changed since. */
export function recoveryProblem(
  state: ClusterState,
  record: MemberRecord,
  failures: readonly FailedRecovery[],
): Problem | null {
  const { name: member, sinceWallMs } = record;
  const last = failures.find((failure) => failure.member === member);
  if (record.state === "online" || !last || last.endedWallMs < sinceWallMs || last.code === "cancelled") return null;
  const { code: cause, detail: said, agentCode = null } = last;
  const { rebuildSetting } = factsOfEngine(state, member);
  const host = { rebuildSetting, ...(allowsOnlyRewind(state, member) && { mayRewind: true }) };
  return problemOf(MEMBER_PROBLEMS, "recovery-failed", { member, cause, agentCode, said, ...host });
}

/**
 * Reports the writes that were lost with a member's log. The problem stays until an operator acknowledges it, or the
 * loss is disproved. Spec: LOSS-1, REBUILD-4
 */
export function lostWritesProblem({ live }: ClusterState, { name: member, lostWrites }: MemberRecord): Problem | null {
  if (!lostWrites) return null;
  const held = live.hosts[member]?.poll.rebuild?.losses ?? [];
  const pathsOf = (incarnation: string) => held.find((loss) => loss.incarnation === incarnation)?.paths ?? [];
  return problemOf(MEMBER_PROBLEMS, "writes-lost", {
    member,
    writers: [...new Set(lostWrites.map(({ of }) => of ?? member))],
    losses: lostWrites.map(lossText),
    causes: [...new Set(lostWrites.flatMap(({ cause }) => cause ?? []))],
    reports: lostWrites.flatMap(({ report }) => report ?? []),
    saved: lostWrites.flatMap(({ incarnation }) => pathsOf(incarnation)),
    isCertain: lostWrites.some(({ amount }) => (amount?.bytes ?? 0) > 0),
    isHeld: lostWrites.some(({ foundBy }) => foundBy === undefined),
    isRebuilt: lostWrites.every(({ foundBy }) => foundBy !== "failover"),
  });
}

function lossText({ amount, wallMs, foundBy, cause }: Loss): string {
  const time = utcSecond(wallMs);
  // The size of an incomplete log says nothing about the commits that it lacks.
  if (!amount?.bytes || cause !== undefined) return `an unknown amount before ${time}`;
  const unit = (amount.unit ?? "bytes").slice(0, amount.bytes === 1 ? -1 : undefined);
  return `${foundBy === "failover" ? "at least " : ""}${amount.bytes} ${unit} at ${time}`;
}

export function refusedProblems(state: ClusterState): Problem[] {
  return refusedNow(state).flatMap(({ host, code, needed }) => {
    if (!Object.hasOwn(REFUSALS, code)) return [];
    return problemOf(REFUSALS, code as keyof typeof REFUSALS, {
      member: Object.hasOwn(state.durable.members, host) ? host : null,
      host,
      engine: ENGINES[needed ?? engineOf(state, host)].title,
      setup: needed ? installing(needed) : null,
    });
  });
}
