import { mariadbEngine } from "../../../agent/engine/mariadb/engine.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { testConfig } from "./binlog.ts";

testConfig({
  database: MARIADB,
  engineOf: mariadbEngine,
  bad: [
    ["max_statement_time", "0.5", "harmful-value", "cancels statements"],
    ["default_storage_engine", "MyISAM", "harmful-value", "MyISAM"],
    ["default_storage_engine", "InnoBD", "does-not-start", "InnoBD"],
    ["foreign_key_checks", "OFF", "invalid-setting", "no option file"],
  ],
  hasDirectory: true,
  canPersist: false,
});
