import { MYSQL } from "../../support/harness/mysql.ts";
import { tellRecoveries } from "./binlog-recovery.ts";
import { mysqlClients } from "./mysql-programs.ts";

tellRecoveries({ database: MYSQL, tool: "clone", clientDirectory: mysqlClients() });
