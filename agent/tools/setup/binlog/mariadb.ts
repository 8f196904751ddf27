/** The parts of setup that are specific to MariaDB. */
import type { ServerFacts, Software } from "../server.ts";
import { queryAsAdmin } from "./administrator.ts";
import { softwareFor } from "./software.ts";
import { MARIADB_CHECKS } from "../../../engine/mariadb/check.ts";
import { RESTORATION_SQL } from "../../../engine/mariadb/exemptions.ts";
import { REQUIRED_SETTINGS } from "../../../engine/mariadb/start.ts";
import { nativeHash } from "../../../engine/binlog/replication/login-password.ts";
import type { SetupDialect } from "./dialect.ts";

/**
 * Lets a server purge its binary logs although no replica is connected to it. From 11.4 on, it would otherwise keep
 * them forever.
 */
const ALLOW_PURGE = "loose_slave_connections_needed_for_purge = 0";

/**
 * Setup does not write this option to its own option file, so that the operator's value applies again after a
 * promotion.
 */
const OPERATOR_OPTION = "event-scheduler";

const SWITCH_TO_GTID_SQL = "STOP SLAVE; CHANGE MASTER TO master_use_gtid = slave_pos; START SLAVE";

export const MARIADB: Software = softwareFor({
  engine: "mariadb",
  program: "mariadbd",
  client: "mariadb",
  units: ["mariadb.service"],
  checks: MARIADB_CHECKS,
  accounts: {
    table: "mysql.global_priv",
    needsTls: "JSON_VALUE(priv, '$.ssl_type') > 0",
    isFit,
    identify: (password) => `IDENTIFIED BY PASSWORD '${nativeHash(password)}'`,
  },
  notWhileApplying: [],
  replicationFile: "90-interrex-replication.cnf",
  startSettings: Object.fromEntries(Object.entries(REQUIRED_SETTINGS).filter(([name]) => name !== OPERATOR_OPTION)),
  findBlockers: ({ replica }, formatCommand) =>
    replica?.["Using_Gtid"] === "No"
      ? [{ why: "It replicates without GTIDs. Run", lines: [formatCommand(SWITCH_TO_GTID_SQL)] }]
      : [],
  derivePassword: (given) => given,
  arrange: async () => ({ afterRestart: [], others: [ALLOW_PURGE], changes: [], tasks: [] }),
  restore: (facts) => {
    const apply = async () => void (await queryAsAdmin(facts, RESTORATION_SQL));
    const change = { what: "give privileged accounts their READ_ONLY ADMIN back", details: [], apply };
    return { changes: facts.role === "replica" && facts.queryError === null ? [change] : [], tasks: [] };
  },
});

async function isFit(
  facts: ServerFacts,
  { name, host, password }: Parameters<SetupDialect["accounts"]["isFit"]>[1],
): Promise<boolean> {
  const sql = `SELECT 1 FROM mysql.user JOIN mysql.global_priv USING (user, host) WHERE user = '${name}' AND host LIKE '${host ?? "%"}'
    ${password === null ? "" : `AND authentication_string = '${nativeHash(password)}'`} AND repl_slave_priv = 'Y' AND password_expired = 'N'
    AND priv NOT RLIKE '"account_locked": ?true|"password_lifetime": ?[1-9]'`;
  return (await queryAsAdmin(facts, sql)).length > 0;
}
