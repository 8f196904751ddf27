/**
 * Detects problems with MariaDB's GTID domains. A server whose binary log has several domains reports no position, so
 * it cannot become the primary.
 */
import type { ProblemReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { ClusterState } from "../state/state.ts";

/** Returns the agent's report if the member's `gtid_domain_id` is not the domain of its binary log. */
export function findDomainMismatch({ live }: Pick<ClusterState, "live">, name: MemberName): ProblemReport | undefined {
  return live.hosts[name]?.poll.server?.health.troubles.find(({ code }) => code === "gtid-domain-id");
}

export function hasSeveralDomains({ live }: Pick<ClusterState, "live">, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.health.troubles.some(({ code }) => code === "several-domains") ?? false;
}
