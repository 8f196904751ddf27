/** A few quick cases of each engine. The other files of this folder belong to the shards. */
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { testCases } from "./cases.ts";

// Spec: FENCE-8
testCases(POSTGRES, ["typed/sigterm/primary", "typed/missing-library/replica"]);
// Spec: FENCE-7, ID-14
testCases(MARIADB, ["typed/read-only-off/replica", "typed/reset-log/primary"]);
testCases(MYSQL, ["typed/read-only-off/replica"]);
