/** An agent or its host dies during a major upgrade, and returns. Spec: UPGRADE-3, UPGRADE-4 */
import { STEPS, testFault } from "./faults.ts";

for (const step of STEPS)
  testFault("the primary's agent is killed", step, (cluster) => cluster.host("db1").killAgent());
for (const step of ["pausing", "converting", "opening", "moving"] as const)
  testFault("the replica's agent is killed", step, (cluster) => cluster.host("db2").killAgent());
