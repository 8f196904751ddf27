/** A MariaDB server whose binary log has several GTID domains reports no position, so it cannot be opened as the primary. */
import type { MemberName } from "../../domain/names.ts";
import type { ClusterState } from "./state.ts";

export function hasSeveralDomains({ live }: Pick<ClusterState, "live">, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.health.troubles.some(({ code }) => code === "several-domains") ?? false;
}
