/** Turns what agents report about their servers into problems. */
import type { Poll, ProblemReport } from "../../../domain/messages.ts";
import { isAllowed } from "../../../domain/differences.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Problem, problemOf } from "../../../domain/problems/declare.ts";
import { PRIMARY_PROBLEMS } from "../../../domain/problems/primary.ts";
import { ERRANT_PROBLEMS, UNLOGGED_PROBLEMS } from "../../../domain/problems/servers.ts";
import { emit, type StepContext } from "../context.ts";
import { hasDiverged, isHeard, livingPrimary } from "../datasources.ts";
import { hasRegainedSpace, lacksSpace } from "../disk-space.ts";
import { isOnlyOfDurability } from "../durability/observed.ts";
import { askedFor } from "../durability/sync-sets.ts";
import { repairFacts } from "../durability/too-few.ts";
import { factsOfEngine } from "../engines.ts";
import { errantOf } from "../errant.ts";
import { hasSeveralDomains } from "../gtid-domains.ts";
import { lastGood } from "../jobs/records.ts";
import { isOwnDurability, waitsForNobody } from "../own-durability.ts";
import { isMemoryTableLost, reportedProblem } from "../reported-problem.ts";
import type { ClusterState } from "../state.ts";
import { membersLackingUnlogged, unloggedOf } from "../unlogged.ts";
import { isRebuildDue } from "./member.ts";

/** A commit that takes longer is reported as stalled. It normally takes milliseconds. */
const COMMIT_MS = 2_000;
/**
 * A new connection that is unanswered for longer is reported. The time counts from the first probe that got no answer.
 */
const ACCEPT_MS = 500;

/**
 * Returns the problems that a member's agent reports. For the primary it adds stalled commits and unanswered
 * connections. Spec: FENCE-8
 */
export function serverProblems(state: ClusterState, member: MemberName): Problem[] {
  const health = state.live.hosts[member]?.poll.server?.health;
  if (!health || !isHeard(state, member)) return [];
  const reported = health.troubles
    .filter((trouble) => matters(state, member, trouble))
    .map((trouble) => reportedProblem(state, member, trouble));
  if (livingPrimary(state) !== member) return [...errantProblems(state, member), ...reported];
  reported.push(...unloggedProblems(state, member));
  const { policy, settings } = state.durable;
  const facts = { member, policy, stallMs: settings.stallMs, logDirectory: factsOfEngine(state, member).logDirectory };
  const isStalled = (health.commitWaitMs ?? 0) >= COMMIT_MS;
  if (isStalled && lacksSpace(state, member)) {
    const disk = hasRegainedSpace(state, member) ? "freed" : "full";
    return [...reported, problemOf(PRIMARY_PROBLEMS, "commit-stalled", { ...facts, disk } as const)];
  }
  if (isStalled) return [problemOf(PRIMARY_PROBLEMS, "commit-stalled", facts), ...reported];
  if ((health.acceptWaitMs ?? 0) >= ACCEPT_MS)
    return [problemOf(PRIMARY_PROBLEMS, "not-accepting", facts), ...reported];
  return reported;
}

/**
 * Whether the primary's server answers no login, or nothing at all. It then cannot apply a change of durability either.
 */
export function isHanging({ live }: ClusterState, primary: MemberName): boolean {
  const server = live.hosts[primary]?.poll.server;
  if (!server) return false;
  const { commitWaitMs, acceptWaitMs = 0 } = server.health;
  return acceptWaitMs >= ACCEPT_MS || (server.report.state === "unresponsive" && (commitWaitMs ?? 0) >= COMMIT_MS);
}

function unloggedProblems(state: ClusterState, member: MemberName): Problem[] {
  const lacking = membersLackingUnlogged(state).filter((name) => name !== member && !hasDiverged(state, name));
  if (lacking.length === 0) return [];
  const count = Math.max(...lacking.map((name) => unloggedOf(state, name)));
  const facts = { member, count, lacking, ...repairFacts(state, lacking[0] ?? "", "provision") };
  return [problemOf(UNLOGGED_PROBLEMS, "unlogged-transactions", facts)];
}

/**
 * Whether replay has stopped at a row that a MEMORY table has lost. Only the remedy of that `replay-failed` problem
 * works, so others are hidden.
 */
export function lacksMemoryRows(state: ClusterState, member: MemberName): boolean {
  return (
    isHeard(state, member) && state.live.hosts[member]?.poll.server?.health.troubles.some(isMemoryTableLost) === true
  );
}

/**
 * Reports the errant transactions that a replica's agent has found, and whether they can be repaired without a clone.
 * Spec: RECOVER-1
 */
function errantProblems(state: ClusterState, member: MemberName): Problem[] {
  const errant = errantOf(state, member);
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
  return [problemOf(ERRANT_PROBLEMS, "errant-transactions", facts)];
}

function matters(state: ClusterState, member: MemberName, trouble: ProblemReport): boolean {
  const { code } = trouble;
  if (isOnlyOfDurability(trouble)) return askedFor(state.durable) !== null;
  if (isOwnDurability(trouble)) return waitsForNobody(state, member);
  if (code === "config-overridden")
    return (trouble.names ?? []).some((name) => !isAllowed(state.durable.settings.allowedDifferences, name, [member]));
  if (code === "archive-lacks-wal") return !hasBackupSince(state, Number(trouble.names?.[0]));
  // MariaDB stops replicating at an errant transaction, which has its own remedy.
  if (code === "replay-failed") return isMemoryTableLost(trouble) || errantOf(state, member)?.isRepairable !== true;
  // Before the bootstrap, the bootstrap's own problem reports this, with another remedy.
  if (code === "server-id-reset") return state.durable.phase.kind !== "founding";
  const primary = livingPrimary(state);
  // Replicas get the extra domain from the primary, whose remedy covers all members.
  if (code === "several-domains") return primary === null || primary === member || !hasSeveralDomains(state, primary);
  // Without a primary no replica can stream, and its server is not to blame.
  return code !== "not-streaming" || primary !== null;
}

function hasBackupSince(state: ClusterState, wallMs: number): boolean {
  return (lastGood(state, "backup")?.startedWallMs ?? -Infinity) > wallMs;
}

/**
 * Logs that a server has begun to refuse its agent's login. This changes no state, so no other event would record it.
 */
export function emitRefusedLogin(ctx: StepContext, poll: Poll, before: Poll | undefined): void {
  const refusalIn = (sent?: Poll) => sent?.server?.health.troubles.find(({ code }) => code === "login-refused");
  const trouble = refusalIn(poll);
  if (!trouble || refusalIn(before)) return;
  const { detail, remedy } = reportedProblem(ctx, poll.host, trouble);
  emit(ctx, { kind: "login-refused", member: poll.host, detail, remedy });
}
