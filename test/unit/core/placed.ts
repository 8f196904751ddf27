/** A dataservice in two sites: db1 and db2 in east, the others in west. */
import type { ClusterStep } from "#shared/core/cluster/state/state.ts";
import { type Cluster, ROUTER, send } from "./builders.ts";

export const EAST = ["db1", "db2"];
export const WEST = ["db3", "db4"];

export function setSite(cluster: Cluster, site: string | null, hosts: string[]): ClusterStep {
  return send(cluster, { kind: "hosts", change: { kind: "set-site", site, hosts }, by: "operator" });
}

export function nameSites(cluster: Cluster): void {
  setSite(cluster, "east", EAST);
  setSite(cluster, "west", [...WEST, ROUTER]);
}
