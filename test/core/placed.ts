/** A dataservice in two sites: db1 and db2 in east, the others in west. */
import { step } from "#shared/core/cluster/step.ts";
import type { ClusterStep } from "#shared/core/cluster/state.ts";
import { type Cluster, ROUTER } from "./builders.ts";

export const EAST = ["db1", "db2"];
export const WEST = ["db3", "db4"];

export function setSite(cluster: Cluster, site: string | null, hosts: string[]): ClusterStep {
  const change = { kind: "set-site", site, hosts } as const;
  const result = step(cluster.state, { kind: "hosts", at: cluster.atMs, wallMs: cluster.atMs, change, by: "operator" });
  cluster.state = result.state;
  return result;
}

export function nameSites(cluster: Cluster): void {
  setSite(cluster, "east", EAST);
  setSite(cluster, "west", [...WEST, ROUTER]);
}
