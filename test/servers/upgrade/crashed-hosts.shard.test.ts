/** A host crashes during a major upgrade, and returns. Spec: UPGRADE-3, UPGRADE-4 */
import { crashHost } from "../../support/harness/upgradable.ts";
import { STEPS, testFault } from "./faults.ts";

for (const step of STEPS)
  testFault("the primary's host crashes", step, (cluster) => crashHost(cluster, "db1"), { mayFailOver: true });
for (const step of ["pausing", "converting", "opening", "moving"] as const)
  testFault("the replica's host crashes", step, (cluster) => crashHost(cluster, "db2"));
