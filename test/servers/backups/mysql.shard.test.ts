/** Backups by MySQL's clone plugin. */
import { beforeAll } from "vitest";
import { MYSQL } from "../../support/harness/mysql.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { tellBinlogStory } from "./binlog.ts";
import { mysqlClients } from "./mysql-programs.ts";

const story = tellBinlogStory({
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

// MySQL first throttles a clone after 100 ms, in which a fast machine copies an empty server.
beforeAll(async () => {
  await story.sql("CREATE TABLE ballast (n int PRIMARY KEY) AUTOEXTEND_SIZE = 256M");
});
