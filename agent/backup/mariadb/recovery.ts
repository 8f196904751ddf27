/** The MariaDB side of a point-in-time recovery, from a backup made by `mariadb-backup`. */
import { join } from "node:path";
import { runScript } from "../../os/job.ts";
import { quoteString } from "../../engine/binlog/connection/connection.ts";
import { relinkTables } from "../../engine/binlog/rebuild/linked-tables.ts";
import type { RecoveryDialect } from "../binlog/recovery/dialect.ts";
import { binlogRecovery } from "../binlog/recovery/driver.ts";
import { loose } from "../binlog/recovery/options.ts";
import { parsePrintedOptions } from "../../engine/binlog/server/defaults.ts";
import { RecoveryFailure } from "../recovery/driver.ts";
import { removeSecrets, useLocalKeys } from "../../engine/mariadb/copy-files.ts";
import { runMariadbBackup } from "../../engine/mariadb/copy-output.ts";
import { formatGtid, parseGtids } from "../../engine/mariadb/gtid.ts";
import { selectNeededOptions, type Option } from "../../engine/binlog/server/needed-options.ts";

/**
 * Installed plugins load automatically. These are turned off, because they would change tables on other hosts, or
 * validate passwords that were already accepted.
 */
const PLUGINS_OFF = [
  "federated",
  "spider",
  "connect",
  "sphinx",
  "s3",
  "simple-password-check",
  "cracklib-password-check",
  "password-reuse-check",
];

/**
 * Makes the unpacked backup ready for a server, and reads its options and GTID position. The scripts use wildcards,
 * because the tool's files are named `xtrabackup_*`, and from MariaDB 11.1 on `mariadb_backup_*`.
 */
const prepare: RecoveryDialect["prepare"] = async ({ job, paths }, software) => {
  const runInDataDirectory = (script: string) => runScript(job, `cd "$1" && { ${script}; }`, [paths.dataDirectory]);
  const backupOptions = await runInDataDirectory(
    String.raw`sed -n 's/^\(innodb_[a-z_]*=.*\)/--\1/p' backup-my.cnf || true`,
  );
  const options = selectNeededOptions(parsePrintedOptions(backupOptions), software.needed, software.homeDirectory);
  // An operator's command may not have prepared the backup.
  if ((await runInDataDirectory("grep -hs 'backup_type *= *full-backuped' ./*_checkpoints || true")) !== "") {
    await useLocalKeys(job, paths.dataDirectory, new Map(options));
    const args = [
      `--defaults-file=${paths.dataDirectory}/backup-my.cnf`,
      "--prepare",
      `--target-dir=${paths.dataDirectory}`,
    ];
    const PATH = `${software.binDirectory}:${software.binDirectory}/../bin:${process.env["PATH"]}`;
    await runMariadbBackup(job, ["mariadb-backup", ...args], { PATH });
    await removeSecrets(job, paths.dataDirectory);
  }
  await relinkTables(job, paths.dataDirectory, join(paths.directory, "tables"));
  const position = await runInDataDirectory("cat ./*_binlog_info 2>/dev/null || true");
  if (position === "")
    throw new RecoveryFailure(
      "no-backup",
      "the backup does not say at which GTID it was made",
      "make it with mariadb-backup",
    );
  return { options, gtids: position.trim().split(/\s+/)[2] ?? "" };
};

function normalizeGtids(gtids: string): string {
  return parseGtids(gtids).map(formatGtid).toSorted().join();
}

export const MARIADB_RECOVERY: RecoveryDialect = {
  engine: "mariadb",
  programs: { server: "mariadbd", client: "mariadb", dump: "mariadb-dump" },
  precisionMs: 1_000,
  baseBytes: 150 * 2 ** 20,
  redoOption: "innodb-log-file-size",
  options: [
    ...Object.entries({
      "skip-slave-start": "1",
      "skip-ssl": "1",
      "symbolic-links": "0",
      "aria-recover-options": "OFF",
      "aria-pagecache-buffer-size": "16M",
      "key-buffer-size": "16M",
    }),
    ...loose(PLUGINS_OFF.map((name): Option => [`plugin-${name}`, "OFF"])),
  ],
  clientOptions: [["ssl", "0"]],
  prepare,
  position: "gtid_slave_pos",
  isSame: (gtids, others) => normalizeGtids(gtids) === normalizeGtids(others),
  becomeReplica: (gtids) => [
    `SET GLOBAL gtid_slave_pos = ${quoteString(gtids ?? "")}`,
    "CHANGE MASTER TO master_host = 'archive.invalid', master_use_gtid = no",
  ],
  applyFrom: (file) => `CHANGE MASTER TO master_use_gtid = no, relay_log_file = ${file}, relay_log_pos = 4`,
  ignore: (tables) => `SET GLOBAL replicate_ignore_table = ${quoteString(tables.join())}`,
  // Without `--dump-history`, a system-versioned table would lose its history.
  dumpOptions: "--dump-history --single-transaction --hex-blob --max-allowed-packet=1G",
  newIdentity: "SET GLOBAL gtid_slave_pos = ''; UPDATE interrex.service SET id = UUID_SHORT(), timeline = 1",
};

export const mariadbRecovery = binlogRecovery(MARIADB_RECOVERY);
