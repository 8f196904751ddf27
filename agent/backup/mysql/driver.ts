/**
 * Backs up this host's server with the clone plugin. The server writes the copy itself, as it does when another host
 * clones it.
 */
import type { BackupDriver } from "../driver.ts";
import { assertCopiesAll, binlogBackups } from "../binlog/driver.ts";
import { quoteString, columnText } from "../../engine/binlog/connection/connection.ts";
import type { BinlogOptions } from "../../engine/binlog/options.ts";
import { TABLES_TIMEOUT_MS } from "../../engine/binlog/rebuild/tables.ts";
import { evaluateRequirements, type Requirement, warning, passing } from "../../engine/requirements.ts";
import { Refusal } from "../../engine/refusal.ts";
import { NO_TIMEOUT_MS, CLONE_PLUGIN_SQL } from "../../engine/mysql/clone.ts";
import { TABLESPACE_REMEDY, describeExternalTablespaces } from "../../engine/mysql/tablespaces.ts";
import { withSession } from "../../engine/binlog/local-session.ts";

const NAME = "clone plugin";
/** The SQL comment lets a restarted agent distinguish this statement from an operator's clone. */
const CLONE = "CLONE LOCAL /* interrex */";
const ENCRYPTED_SQL = `SELECT 1 FROM DUAL WHERE @@global.innodb_redo_log_encrypt
  OR EXISTS (SELECT * FROM information_schema.innodb_tablespaces WHERE encryption = 'Y')`;
const NEEDS_KEYRING = "the backup has encrypted data, and can be restored only with the keyring";

const restartCommand = ({ applicationName }: BinlogOptions): string => `rex datasource ${applicationName} restart`;

export const CLONE_LOADED: Requirement<BinlogOptions> = {
  code: "clone-plugin",
  line: NAME,
  must: "The clone plugin is loaded.",
  evaluate: (options) =>
    withSession(options, (connection) => connection.query(CLONE_PLUGIN_SQL)).then(
      (rows) => (rows.length > 0 ? passing("loaded") : warning("not loaded, so backups fail", restartCommand(options))),
      // Another check reports a server that does not respond.
      () => [],
    ),
};

export function mysqlBackups(options: BinlogOptions): BackupDriver {
  const remedy = restartCommand(options);
  return {
    ...binlogBackups(options, "mysql", `info LIKE '${CLONE}%'`),
    tool: {
      backUp: (job, directory) =>
        withSession(options, async (connection) => {
          const { signal } = job;
          const query = (sql: string) => connection.query(sql, TABLES_TIMEOUT_MS);
          signal.addEventListener("abort", () => connection.discard(), { once: true });
          if ((await connection.query(CLONE_PLUGIN_SQL)).length === 0)
            throw new Error(`the ${NAME} is not loaded: ${remedy}`);
          await assertCopiesAll(job, options, "mysql");
          const outside = await describeExternalTablespaces(query);
          if (outside !== null) throw new Refusal("not-whole", `${outside}: ${TABLESPACE_REMEDY}`);
          signal.throwIfAborted();
          await connection.query(`${CLONE} DATA DIRECTORY = ${quoteString(directory)}`, NO_TIMEOUT_MS);
          for (const row of await query("SHOW WARNINGS")) job.warn(`CLONE: ${columnText(row["Message"])}`);
          // The check is repeated, because a table may have been created during the clone.
          const volatile = await assertCopiesAll(job, options, "mysql");
          if (volatile !== null) job.warn(volatile);
          if ((await query(ENCRYPTED_SQL)).length > 0)
            job.warn(`${NEEDS_KEYRING} of '${options.applicationName}': keep a copy of that`);
        }),
      check: () => evaluateRequirements([CLONE_LOADED], options),
    },
  };
}
