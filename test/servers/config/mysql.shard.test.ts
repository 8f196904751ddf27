import { mysqlEngine } from "../../../agent/engine/mysql/engine.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { testConfig } from "./binlog.ts";

testConfig({
  database: MYSQL,
  engineOf: mysqlEngine,
  bad: [
    ["max_execution_time", "30", "harmful-value", "would interrupt normal work"],
    ["disabled_storage_engines", "InnoDB", "session-fails", "InnoDB"],
  ],
  hasDirectory: false,
  canPersist: true,
});
