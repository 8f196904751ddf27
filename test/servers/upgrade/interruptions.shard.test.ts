/** A major upgrade is cancelled, or loses `pg_upgrade` or its coordinator. Spec: UPGRADE-3 */
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { OLD } from "../../support/harness/upgrade-versions.ts";
import { findUpgradeTool, STEPS, testFault } from "./faults.ts";

for (const step of ["checking", "pausing", "entering", "converting"] as const)
  testFault("`cancel`", step, ({ client }) => client.command(DATASERVICE, { command: "cancel" }), {
    mustEndOn: OLD.major,
  });

for (const step of ["checking", "converting"] as const)
  testFault("pg_upgrade is killed", step, (cluster) => process.kill(findUpgradeTool(cluster)!, "SIGKILL"), {
    mustEndOn: OLD.major,
  });

for (const step of STEPS)
  testFault("the coordinator is killed", step, async ({ coordinator }) => {
    await coordinator.kill();
    await coordinator.start();
  });
