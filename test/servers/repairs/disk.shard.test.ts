import { describe } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { testCases } from "./cases.ts";

// Spec: FENCE-10
describe.runIf(process.getuid?.() === 0)("full disks (needs root)", () => {
  for (const database of [POSTGRES, MARIADB, MYSQL])
    testCases(database, ["disk/full/primary/both", "disk/full/all/log"]);
});
