/** A MariaDB server whose binary log has several GTID domains reports no position, so it cannot be opened as the primary. */
import type { ProblemReport } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import type { ClusterState } from "./state.ts";

/** The report of a member whose `gtid_domain_id` is not the domain of its log. */
export function ownDomainOf({ live }: Pick<ClusterState, "live">, name: MemberName): ProblemReport | undefined {
  return live.hosts[name]?.poll.server?.health.troubles.find(({ code }) => code === "gtid-domain-id");
}

export function hasSeveralDomains({ live }: Pick<ClusterState, "live">, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.health.troubles.some(({ code }) => code === "several-domains") ?? false;
}
