/** Backups by MySQL's clone plugin. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { NotInstalled } from "../../../harness/binaries.ts";
import { MYSQL, mysqlDirectory } from "../../../harness/mysql.ts";
import { runAsAgent } from "../contract/mysql-clients.ts";
import { tellBinlogStory } from "./binlog.ts";

const CLIENTS = "/opt/interrex-mysql-client";
const clientDirectory = [mysqlDirectory(), join(CLIENTS, "bin")].find((each) => existsSync(join(each, "mysqlbinlog")));
if (clientDirectory === undefined)
  throw new NotInstalled(
    `mysqlbinlog is not installed: \`sudo micromamba create -y -p ${CLIENTS} -c conda-forge mysql-client=8.4\``,
  );

tellBinlogStory({
  database: MYSQL,
  tool: "clone",
  checked: "clone plugin",
  statement: "CLONE LOCAL",
  needsPrimary: false,
  clientDirectory,
  hold: async (member) => {
    await runAsAgent(member, "SET GLOBAL clone_max_data_bandwidth = 1");
    // The server may be restarting, which resets it.
    return () => runAsAgent(member, "SET GLOBAL clone_max_data_bandwidth = 0").catch(() => {});
  },
});
