/** The archive of MySQL's binary log. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { NotInstalled } from "../../support/harness/binaries.ts";
import { MYSQL, mysqlDirectory } from "../../support/harness/mysql.ts";
import { tellArchiveStory } from "./binlog-archive.ts";

const CLIENTS = "/opt/interrex-mysql-client";
const reader = [mysqlDirectory(), join(CLIENTS, "bin")].map((each) => join(each, "mysqlbinlog")).find(existsSync);
if (reader === undefined)
  throw new NotInstalled(
    `mysqlbinlog is not installed: \`sudo micromamba create -y -p ${CLIENTS} -c conda-forge mysql-client=8.4\``,
  );

tellArchiveStory({
  database: MYSQL,
  engine: "mysql",
  server: { backup_tool: "clone" },
  reader,
  unusual: (first, second) => [
    "SET SESSION binlog_transaction_compression = ON",
    `INSERT INTO orders VALUES (${first})`,
    "/*!80300 SET gtid_next = 'AUTOMATIC:orders' */",
    `INSERT INTO orders VALUES (${second})`,
  ],
});
