/**
 * Backs up this host's server with the clone plugin. The server writes the copy itself, as it does when another host
 * clones it.
 */
import type { BackupDriver } from "../driver.ts";
import { assertCopiesAll, binlogBackups } from "../binlog/driver.ts";
import { quoted, textOf } from "../../engine/binlog/connection/connection.ts";
import type { BinlogOptions } from "../../engine/binlog/options.ts";
import { TABLES_TIMEOUT_MS } from "../../engine/binlog/rebuild/tables.ts";
import { judge, type Requirement, warning, well } from "../../engine/requirements.ts";
import { Refusal } from "../../engine/refusal.ts";
import { ENDLESS_MS, PLUGIN_SQL } from "../../engine/mysql/clone.ts";
import { MOVE_INSIDE, tablespacesOutside } from "../../engine/mysql/tablespaces.ts";
import { withSession } from "../../engine/binlog/local-session.ts";

const NAME = "clone plugin";
/** The SQL comment lets a restarted agent distinguish this statement from an operator's clone. */
const CLONE = "CLONE LOCAL /* interrex */";
const ENCRYPTED_SQL = `SELECT 1 FROM DUAL WHERE @@global.innodb_redo_log_encrypt
  OR EXISTS (SELECT * FROM information_schema.innodb_tablespaces WHERE encryption = 'Y')`;
const NEEDS_KEYRING = "the backup has encrypted data, and can be restored only with the keyring";

const restartOf = ({ applicationName }: BinlogOptions): string => `rex datasource ${applicationName} restart`;

export const CLONE_LOADED: Requirement<BinlogOptions> = {
  code: "clone-plugin",
  line: NAME,
  must: "The clone plugin is loaded.",
  judge: (options) =>
    withSession(options, (connection) => connection.ask(PLUGIN_SQL)).then(
      (rows) => (rows.length > 0 ? well("loaded") : warning("not loaded, so backups fail", restartOf(options))),
      // Another check reports a server that does not respond.
      () => [],
    ),
};

export function mysqlBackups(options: BinlogOptions): BackupDriver {
  const remedy = restartOf(options);
  return {
    ...binlogBackups(options, "mysql", `info LIKE '${CLONE}%'`),
    tool: {
      backUp: (job, directory) =>
        withSession(options, async (connection) => {
          const { signal } = job;
          const ask = (sql: string) => connection.ask(sql, TABLES_TIMEOUT_MS);
          signal.addEventListener("abort", () => connection.discard(), { once: true });
          if ((await connection.ask(PLUGIN_SQL)).length === 0) throw new Error(`the ${NAME} is not loaded: ${remedy}`);
          await assertCopiesAll(job, options, "mysql");
          const outside = await tablespacesOutside(ask);
          if (outside !== null) throw new Refusal("not-whole", `${outside}: ${MOVE_INSIDE}`);
          signal.throwIfAborted();
          await connection.ask(`${CLONE} DATA DIRECTORY = ${quoted(directory)}`, ENDLESS_MS);
          for (const row of await ask("SHOW WARNINGS")) job.warn(`CLONE: ${textOf(row["Message"])}`);
          // The check is repeated, because a table may have been created during the clone.
          const volatile = await assertCopiesAll(job, options, "mysql");
          if (volatile !== null) job.warn(volatile);
          if ((await ask(ENCRYPTED_SQL)).length > 0)
            job.warn(`${NEEDS_KEYRING} of '${options.applicationName}': keep a copy of that`);
        }),
      check: () => judge([CLONE_LOADED], options),
    },
  };
}
