/** Prepares and checks the directory that `mariadb-backup` has written. */
import { join } from "node:path";
import { runScript, type Job } from "../../os/job.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import { formatNameList, decodeTableName } from "../binlog/rebuild/tables.ts";
import { Refusal } from "../refusal.ts";
import { DAMAGE_REMEDY } from "./copy-output.ts";
import { findBackupProgram } from "./copy-source.ts";
import { quoteOptionValue } from "../binlog/connection/option-file.ts";

/** The tool writes the source's page size and encryption plugin to this file, with all of the plugin's variables. */
const BACKUP_OPTION_FILE = "backup-my.cnf";

/**
 * Builds the command that applies the redo log. It reads none of the host's option files, which might point at the
 * running server's files.
 */
export function buildPrepareCommand(options: BinlogOptions, directory: string): [string, ...string[]] {
  const program = findBackupProgram(options, "mariadb-backup");
  return [program, `--defaults-file=${join(directory, BACKUP_OPTION_FILE)}`, "--prepare", `--target-dir=${directory}`];
}

/** Makes `--prepare` look for plugins and keys where this host has them. `defaults` are the local server's options. */
export async function useLocalKeys(job: Job, directory: string, defaults: ReadonlyMap<string, string>): Promise<void> {
  const lines = [...defaults]
    .filter(([name]) => name === "plugin-dir" || name.startsWith("file-key-management-"))
    .map(([name, value]) => `loose-${name}=${quoteOptionValue(value)}`);
  if (lines.length === 0) return;
  await runScript(job, String.raw`printf '\n%s\n' "$OWN" >>"$1"`, [join(directory, BACKUP_OPTION_FILE)], {
    OWN: lines.join("\n"),
  });
}

/**
 * Removes secrets from the backup's option file: the password of the keys must not be stored next to the data that they
 * encrypt.
 */
export async function removeSecrets(job: Job, directory: string): Promise<void> {
  const script = `test ! -e "$1" || sed -i -E '/^[^=]*(filekey|token|secret|password)[^=]*=/{/="?FILE:/!d}' "$1"`;
  await runScript(job, script, [join(directory, BACKUP_OPTION_FILE)]);
}

/**
 * Throws a Refusal if the copy is incomplete. Options in a `[mariadb-backup]` group can make the tool skip tables or
 * continue after a damaged page, and still exit successfully. `reference` is a data directory whose tables the copy
 * must have. Spec: PROVISION-3
 */
export async function assertComplete(job: Job, directory: string, reference: string): Promise<void> {
  const lines = async (script: string) =>
    (await runScript(job, script, [directory, reference])).split("\n").filter(Boolean);
  const damaged = await lines('grep -s / "$1/innodb_corrupted_pages"; true');
  if (damaged.length > 0) {
    const tables = damaged.map((line) => decodeTableName(`${line.replace(/ \d+$/, "")}.ibd`));
    throw new Refusal(
      "damaged-pages",
      `the server that is copied has damaged pages in ${formatNameList(tables)}: ${DAMAGE_REMEDY}`,
    );
  }
  if ((await lines(`grep -hs '^partial = Y' "$1/xtrabackup_info" "$1/mariadb_backup_info"; true`)).length === 0) return;
  const missing = await lines(
    'cd "$2" && test -d mysql || { echo "some tables"; exit; }; for f in */[!#]*.frm; do test -e "$1/$f" || echo "$f"; done',
  );
  const remedy = "remove the options tables, databases and their like from the group [mariadb-backup] or the command";
  // This is only a warning, because many operators use these options to skip lost+found.
  if (missing.length === 0) return job.warn("mariadb-backup has options that leave tables out, though none is missing");
  throw new Refusal(
    "not-whole",
    `mariadb-backup was told to leave out ${formatNameList(missing.map(decodeTableName))}: ${remedy}`,
  );
}
