import { describe } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { testCases } from "./cases.ts";

// Spec: RECOVER-6
describe.runIf(process.getuid?.() === 0)("disks that are too small for a second copy, or missing (needs root)", () => {
  testCases(
    POSTGRES,
    [
      "disk/tight/primary-crashes",
      "disk/tight/control-file-lost",
      "disk/archive-fails",
      "disk/archive-fills-both",
      "disk/volume-missing",
    ],
    {},
  );
  for (const database of [MARIADB, MYSQL]) testCases(database, ["disk/tight/replica-is-written"], {});
  testCases(MARIADB, ["disk/tight/copy-cannot-start"], {});
});
