/** Backups by MySQL's clone plugin. */
import { MYSQL } from "../../support/harness/mysql.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { tellBinlogStory } from "./binlog.ts";
import { mysqlClients } from "./mysql-programs.ts";

tellBinlogStory({
  database: MYSQL,
  tool: "clone",
  checked: "clone plugin",
  statement: "CLONE LOCAL",
  needsPrimary: false,
  clientDirectory: mysqlClients(),
  hold: async (member) => {
    await runAsAgent(member, "SET GLOBAL clone_max_data_bandwidth = 1");
    // The server may be restarting, which resets it.
    return () => runAsAgent(member, "SET GLOBAL clone_max_data_bandwidth = 0").catch(() => {});
  },
});
