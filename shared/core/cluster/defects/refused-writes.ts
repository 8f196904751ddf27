/**
 * Detects a primary that runs and answers its agent, but refuses its clients' writes. This is only reported, and causes
 * no failover.
 */
import { meaningOf } from "../../../domain/problems/meanings.ts";
import type { MemberName } from "../../../domain/names.ts";
import { reportedProblem } from "./reported-problem.ts";
import type { ClusterState } from "../state/state.ts";

export interface WriteRefusal {
  /** The code and the description of the problem. */
  code: string;
  detail: string;
  /** When the last poll reported the refusal, on the machine's clock. */
  seenAt: number;
  /**
   * Whether nobody can write. Otherwise some sessions or statements are exempt, and their writes can still make the log
   * grow.
   */
  isTotal: boolean;
}

/** Returns why the primary refuses writes according to its last poll, or null if it does not. */
export function writeRefusal(state: ClusterState, primary: MemberName): WriteRefusal | null {
  const host = state.live.hosts[primary];
  for (const report of host?.poll.server?.health.troubles ?? []) {
    if (!host || meaningOf(report.code).writes !== "refused") continue;
    const { code, detail, severity } = reportedProblem(state, primary, report);
    const isTotal = code === "storage-read-only" || (code === "wraparound" && report.names?.[0] === "transaction");
    if (severity === "critical") return { code, detail, seenAt: host.handledAt, isTotal };
  }
  return null;
}
