/** The parts of setup that are specific to MariaDB. */
import type { ServerFacts, Software } from "../server.ts";
import { ask } from "./administrator.ts";
import { softwareFor } from "./software.ts";
import { MARIADB_CHECKS } from "../../../engine/mariadb/check.ts";
import { REQUIRED_SETTINGS } from "../../../engine/mariadb/start.ts";
import { nativeHash } from "../../../engine/binlog/replication/login-password.ts";
import type { Change } from "../../../os/file-changes.ts";

/** From 11.4 on, a server without replicas of its own would otherwise keep its binary logs forever. */
const PURGES = "loose_slave_connections_needed_for_purge = 0";

/** This option is left to the operator's files, so that their setting applies again after a promotion. */
const OPERATORS = "event-scheduler";

const BY_GTID = "STOP SLAVE; CHANGE MASTER TO master_use_gtid = slave_pos; START SLAVE";

export const MARIADB: Software = softwareFor({
  engine: "mariadb",
  program: "mariadbd",
  client: "mariadb",
  units: ["mariadb.service"],
  checks: MARIADB_CHECKS,
  accounts: { table: "mysql.global_priv", needsTls: "JSON_VALUE(priv, '$.ssl_type') > 0" },
  notWhileApplying: [],
  replicationFile: "90-interrex-replication.cnf",
  startSettings: Object.fromEntries(Object.entries(REQUIRED_SETTINGS).filter(([name]) => name !== OPERATORS)),
  unfit: ({ replica }, typed) =>
    replica?.["Using_Gtid"] === "No" ? [{ why: "It replicates without GTIDs. Run", lines: [typed(BY_GTID)] }] : [],
  passwordOf: (given) => given,
  makeAccount,
  arrange: async () => ({ afterRestart: [], others: [PURGES], changes: [], tasks: [] }),
  giveBack: () => ({ changes: [], tasks: [] }),
});

async function makeAccount(
  facts: ServerFacts,
  { name, password }: { name: string; password: string },
): Promise<Change[]> {
  const hash = nativeHash(password);
  const known = `SELECT 1 FROM mysql.user WHERE user = '${name}' AND authentication_string = '${hash}' AND repl_slave_priv = 'Y'`;
  if ((await ask(facts, known)).length > 0) return [];
  const account = `${name}@'%'`;
  const apply = async (): Promise<void> =>
    void (await ask(
      facts,
      `CREATE OR REPLACE USER ${account} IDENTIFIED BY PASSWORD '${hash}'`,
      `GRANT REPLICATION SLAVE ON *.* TO ${account}`,
    ));
  return [{ what: `create the account ${account}, which may replicate`, details: [], apply }];
}
