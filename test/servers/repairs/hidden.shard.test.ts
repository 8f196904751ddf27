import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { testCases } from "./cases.ts";

// Spec: REACH-4
for (const database of [POSTGRES, MARIADB, MYSQL])
  testCases(
    database,
    ["hidden/quiet-logs", "hidden/agent-login", "hidden/replica-login", "hidden/agent-login-and-crash"],
    {},
  );

// Spec: WINDOW-5
testCases(MARIADB, ["hidden/unshared-backups", "hidden/deleted-backups"], {});
testCases(POSTGRES, ["report/steady/replica-lost", "report/steady/primary-lost"], {});
