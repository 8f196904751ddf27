/** Turns what agents report about their servers into problems. */
import type { Poll, ProblemReport } from "../../../domain/messages.ts";
import { isDifferenceAllowed } from "../../../domain/differences.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { PRIMARY_PROBLEMS } from "../../../domain/problems/primary.ts";
import { ERRANT_PROBLEMS, UNLOGGED_PROBLEMS } from "../../../domain/problems/servers.ts";
import { emit, type StepContext } from "../state/context.ts";
import { hasDiverged, isReporting, activePrimary } from "../members/datasources.ts";
import { hasRegainedSpace, isOutOfSpace } from "../members/disk-space.ts";
import { affectsOnlyDurability } from "../durability/observed.ts";
import { requestedSyncPolicy } from "../durability/sync-sets.ts";
import { repairFacts } from "../durability/too-few.ts";
import { getEngineFacts } from "../members/engines.ts";
import { findErrantTransactions } from "../members/errant.ts";
import { hasSeveralDomains } from "../members/gtid-domains.ts";
import { lastGoodJob } from "../jobs/records.ts";
import { isOwnDurability, waitsForNobody } from "../members/own-durability.ts";
import { isMemoryTableLost, listReports, reportedProblem } from "../defects/reported-problem.ts";
import type { ClusterState } from "../state/state.ts";
import { membersLackingUnlogged, countUnlogged } from "../members/unlogged.ts";
import { isRebuildDue } from "./member.ts";

/** A commit that takes longer is reported as stalled. It normally takes milliseconds. */
const STALLED_COMMIT_MS = 2_000;
/**
 * A new connection that is unanswered for longer is reported. The time counts from the first probe that got no answer.
 */
const STALLED_ACCEPT_MS = 500;

/**
 * Returns the problems that a member's agent reports. For the primary it adds stalled commits and unanswered
 * connections. Spec: FENCE-8
 */
export function serverProblems(state: ClusterState, member: MemberName): Problem[] {
  const health = state.live.hosts[member]?.poll.server?.health;
  if (!health || !isReporting(state, member)) return [];
  const reported = listReports(state, member)
    .filter((report) => isRelevant(state, member, report))
    .map((report) => reportedProblem(state, member, report));
  if (activePrimary(state) !== member) return [...errantProblems(state, member), ...reported];
  reported.push(...unloggedProblems(state, member));
  const { policy, settings } = state.durable;
  const facts = { member, policy, stallMs: settings.stallMs, logDirectory: getEngineFacts(state, member).logDirectory };
  const isStalled = (health.commitWaitMs ?? 0) >= STALLED_COMMIT_MS;
  if (isStalled && isOutOfSpace(state, member)) {
    const disk = hasRegainedSpace(state, member) ? "freed" : "full";
    return [...reported, buildProblem(PRIMARY_PROBLEMS, "commit-stalled", { ...facts, disk } as const)];
  }
  const silence = state.live.hosts[member]?.poll.server?.report.state === "unresponsive" && { isSilent: true as const };
  if (isStalled) return [buildProblem(PRIMARY_PROBLEMS, "commit-stalled", { ...facts, ...silence }), ...reported];
  if ((health.acceptWaitMs ?? 0) >= STALLED_ACCEPT_MS)
    return [buildProblem(PRIMARY_PROBLEMS, "not-accepting", facts), ...reported];
  return reported;
}

/**
 * Whether the primary's server answers no login, or nothing at all. It then cannot apply a change of durability either.
 */
export function isHanging({ live }: ClusterState, primary: MemberName): boolean {
  const server = live.hosts[primary]?.poll.server;
  if (!server) return false;
  const { commitWaitMs, acceptWaitMs = 0 } = server.health;
  return (
    acceptWaitMs >= STALLED_ACCEPT_MS ||
    (server.report.state === "unresponsive" && (commitWaitMs ?? 0) >= STALLED_COMMIT_MS)
  );
}

function unloggedProblems(state: ClusterState, member: MemberName): Problem[] {
  const lacking = membersLackingUnlogged(state).filter((name) => name !== member && !hasDiverged(state, name));
  if (lacking.length === 0) return [];
  const count = Math.max(...lacking.map((name) => countUnlogged(state, name)));
  const isMariadb = state.live.hosts[member]?.poll.server?.position?.engine === "mariadb";
  const facts = {
    member,
    count,
    lacking,
    ...(isMariadb && { hadLogStopped: true as const }),
    ...repairFacts(state, lacking[0] ?? "", "provision"),
  };
  return [buildProblem(UNLOGGED_PROBLEMS, "unlogged-transactions", facts)];
}

/**
 * Whether replay has stopped at a row that is missing from a MEMORY table, which a restart has emptied. Only the remedy
 * of that `replay-failed` problem works, so callers hide the member's other problems.
 */
export function lacksMemoryRows(state: ClusterState, member: MemberName): boolean {
  return (
    isReporting(state, member) &&
    state.live.hosts[member]?.poll.server?.health.troubles.some(isMemoryTableLost) === true
  );
}

/**
 * Reports the errant transactions that a replica's agent has found, and whether they can be repaired without a clone.
 * Spec: RECOVER-1
 */
function errantProblems(state: ClusterState, member: MemberName): Problem[] {
  const errant = findErrantTransactions(state, member);
  if (errant === null || (errant.isHarmless && lacksMemoryRows(state, member))) return [];
  const { listed, gtids: range, ...rest } = errant;
  const [gtids, statements] = [listed.map(({ gtid }) => gtid), listed.map(({ statement }) => statement)];
  const facts = {
    member,
    ...rest,
    range,
    gtids,
    statements,
    ...(isRebuildDue(state, member) && { isAutomatic: true }),
  };
  return [buildProblem(ERRANT_PROBLEMS, "errant-transactions", facts)];
}

function isRelevant(state: ClusterState, member: MemberName, report: ProblemReport): boolean {
  const { code } = report;
  if (affectsOnlyDurability(report)) return requestedSyncPolicy(state.durable) !== null;
  if (isOwnDurability(report)) return waitsForNobody(state, member);
  if (code === "config-overridden")
    return (report.names ?? []).some(
      (name) => !isDifferenceAllowed(state.durable.settings.allowedDifferences, name, [member]),
    );
  if (code === "archive-lacks-wal") return !hasBackupSince(state, Number(report.names?.[0]));
  // MariaDB stops replicating at an errant transaction. If that can be repaired, only the problem `errant-transactions`
  // is shown, with its own remedy.
  if (code === "replay-failed")
    return isMemoryTableLost(report) || findErrantTransactions(state, member)?.isRepairable !== true;
  // Before the bootstrap, the bootstrap's own problem reports this, with another remedy.
  if (code === "server-id-reset") return state.durable.phase.kind !== "founding";
  const primary = activePrimary(state);
  // If the primary has several GTID domains, the replicas got theirs from it. Only the primary's problem is shown then,
  // because its remedy covers all members.
  if (code === "several-domains") return primary === null || primary === member || !hasSeveralDomains(state, primary);
  // Without a primary no replica can stream, and its server is not to blame.
  return code !== "not-streaming" || primary !== null;
}

function hasBackupSince(state: ClusterState, wallMs: number): boolean {
  return (lastGoodJob(state, "backup")?.startedWallMs ?? -Infinity) > wallMs;
}

/**
 * Logs that a server has begun to refuse its agent's login. This changes no state, so no other event would record it.
 */
export function emitRefusedLogin(ctx: StepContext, poll: Poll, before: Poll | undefined): void {
  const findRefusal = (sent?: Poll) => sent?.server?.health.troubles.find(({ code }) => code === "login-refused");
  const report = findRefusal(poll);
  if (!report || findRefusal(before)) return;
  const { detail, remedy } = reportedProblem(ctx, poll.host, report);
  emit(ctx, { kind: "login-refused", member: poll.host, detail, remedy });
}
