/** Turns what an agent reports about its server into a problem, with a description and a remedy. */
import type { ProblemReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Problem, buildFromRow } from "../../../domain/problems/declare.ts";
import { AS_REPORTED, SERVER_PROBLEMS, type ServerProblemCode } from "../../../domain/problems/servers.ts";
import { activePrimary } from "../members/datasources.ts";
import { repairFacts } from "../durability/too-few.ts";
import { getEngineFacts } from "../members/engines.ts";
import { findRefusal } from "../members/reach.ts";
import type { ClusterState } from "../state/state.ts";

/** Returns what a member's agent has found on its open session, and on a new one. Spec: REACH-4 */
export function listReports(state: ClusterState, member: MemberName): ProblemReport[] {
  const troubles = state.live.hosts[member]?.poll.server?.health.troubles ?? [];
  const refusal = findRefusal(state, member, member);
  return refusal === null || troubles.some(({ code }) => code === refusal.code) ? troubles : [...troubles, refusal];
}

/**
 * Builds the problem for one report. A code that is not in `SERVER_PROBLEMS` comes from one of the conditions that the
 * agent monitors (agent/engine/conditions.ts), and keeps the agent's own text.
 */
export function reportedProblem(state: ClusterState, member: MemberName, report: ProblemReport): Problem {
  const { code, detail: said, names = [], remedy: advice = "" } = report;
  const { title: engine, log } = getEngineFacts(state, member);
  const { policy, settings } = state.durable;
  const automatic = code === "slot-let-go" && policy === "automatic" && settings.autoRebuild && { isAutomatic: true };
  const primary = activePrimary(state);
  const onPrimary = (isMemoryTableLost(report) || report.code === "no-service-table") &&
    primary !== null && { primary };
  const facts = { member, isPrimary: primary === member, engine, log, said, names, advice, ...automatic };
  const server = state.live.hosts[member]?.poll.server;
  const isStuck = server?.report.state !== "running" || server.health.noSpaceMs !== undefined;
  const stuck = (code === "disk-full" || code === "disk-low") && isStuck && { isStuck };
  const needsClone = code === "was-filtered" || code === "data-deleted" || isMemoryTableLost(report);
  const needed =
    (needsClone || code === "replay-failed") && repairFacts(state, member, needsClone ? "provision" : "recover");
  const row = Object.hasOwn(SERVER_PROBLEMS, code)
    ? SERVER_PROBLEMS[code as ServerProblemCode]
    : { ...AS_REPORTED, severity: "warning" as const, note: "", example: {} };
  const problem = buildFromRow(row, code, { ...facts, ...stuck, ...onPrimary, ...needed });
  // Its repairs need a primary.
  return code === "replay-failed" && primary === null ? { ...problem, remedy: "", commands: [] } : problem;
}

/**
 * Whether a replica has stopped at a row that a restart has removed from a MEMORY table. `recover` cannot bring that
 * row back.
 */
export function isMemoryTableLost({ code, names = [] }: ProblemReport): boolean {
  return code === "replay-failed" && names.length > 0;
}
