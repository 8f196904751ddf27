/** Backs this host's server up with its clone plugin. The server itself writes the copy. */
import type { BackupDriver } from "../backup-driver.ts";
import { binlogBackups, withSession } from "../binlog/backup.ts";
import { quoted } from "../binlog/connection/connection.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import { warning, well } from "../check-result.ts";
import { ENDLESS_MS, PLUGIN_SQL } from "./clone.ts";

const NAME = "clone plugin";
/** By the comment a later agent tells this statement from an operator's. */
const CLONE = "CLONE LOCAL /* interrex */";

export function mysqlBackups(options: BinlogOptions): BackupDriver {
  const remedy = `rex datasource ${options.applicationName} restart`;
  return {
    ...binlogBackups(options, `info LIKE '${CLONE}%'`),
    tool: {
      backUp: ({ signal }, directory) =>
        withSession(options, async (connection) => {
          signal.addEventListener("abort", () => connection.discard(), { once: true });
          if ((await connection.ask(PLUGIN_SQL)).length === 0) throw new Error(`the ${NAME} is not loaded: ${remedy}`);
          signal.throwIfAborted();
          await connection.ask(`${CLONE} DATA DIRECTORY = ${quoted(directory)}`, ENDLESS_MS);
        }),
      check: () =>
        withSession(options, (connection) => connection.ask(PLUGIN_SQL)).then(
          (rows) => [rows.length > 0 ? well(NAME, "loaded") : warning(NAME, "not loaded, so backups fail", remedy)],
          // Another check names a server that does not answer.
          () => [],
        ),
    },
  };
}
