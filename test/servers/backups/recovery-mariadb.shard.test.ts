import { MARIADB } from "../../support/harness/mariadb.ts";
import { tellRecoveries } from "./binlog-recovery.ts";

tellRecoveries({ database: MARIADB, tool: "mariadb-backup" });
