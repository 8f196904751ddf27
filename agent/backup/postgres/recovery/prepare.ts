/**
 * Turns a restored data directory into an isolated server. The backup's configuration names the dataservice's archive,
 * ports, logs and standbys, so it is moved aside, and only the settings that the data needs are carried over.
 *
 * Overriding settings instead would miss whatever an operator or a later version adds, and one missed `archive_command`
 * would write into the dataservice's archive.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { runScript, writePrivately } from "../../../os/job.ts";
import type { ServerConfig } from "../../../config/config.ts";
import { RecoveryFailure, type RecoverySource } from "../../recovery/driver.ts";
import { renderSettings, SETTINGS_FILE } from "../../../engine/postgres/files/configuration.ts";
import { findPackagedCluster } from "../../../engine/postgres/files/packaging.ts";
import { readSettingsFiles } from "../../../engine/postgres/files/setting-files.ts";
import { RECOVERY_PORT, type PostgresRecoveryServer } from "./server.ts";

/** These files in the data directory isolate the server. Without them it is an ordinary server. */
export const PRIVATE_FILES = ["private.conf", "private_hba.conf"] as const;
export const TABLESPACES = "tablespaces";

/** The settings that are carried over. Names with a dot belong to extensions. */
const CARRIED_SETTINGS =
  /^(?:shared_preload_libraries|dynamic_library_path|extension_control_path|timezone|datestyle|default_text_search_config|(?!interrex\.).*\..*)$/;
/** The settings that the control file records, with their names in the output of `pg_controldata`. */
const IN_CONTROL_FILE = {
  wal_level: "wal_level",
  wal_log_hints: "wal_log_hints",
  max_connections: "max_connections",
  max_worker_processes: "max_worker_processes",
  max_wal_senders: "max_wal_senders",
  max_prepared_transactions: "max_prepared_xacts",
  max_locks_per_transaction: "max_locks_per_xact",
  track_commit_timestamp: "track_commit_timestamp",
};
/** A lower bound for `max_prepared_transactions`, because the primary may have raised that setting since the backup. */
const MIN_PREPARED_TRANSACTIONS = 100;

/**
 * Detaches the data directory from the original server. If a link leads out of the directory or a tablespace is
 * missing, it prints that and stops.
 */
const ISOLATE_SCRIPT = String.raw`set -e; top=$(pwd -P); chmod 700 data; mkdir -p original ${TABLESPACES}; cd data
  for part in pg_wal pg_tblspc/*; do
    if test -L "$part"; then
      case $(readlink -e "$part") in "$top"/*) ;; *) echo "$part leads to $(readlink "$part")"; exit ;; esac
    elif test "$part" != pg_wal && test -d "$part"; then
      mv -T "$part" "$top/${TABLESPACES}/$(basename "$part")"; ln -s "$top/${TABLESPACES}/$(basename "$part")" "$part"
    fi
  done
  for oid in $(cut -d ' ' -f 1 tablespace_map 2>/dev/null); do
    test -d "pg_tblspc/$oid" || { echo "pg_tblspc/$oid is missing"; exit; }
  done
  for name in postgresql.conf ${SETTINGS_FILE}; do test ! -e $name || mv $name ../original; done
  rm -rf tablespace_map standby.signal postmaster.pid postmaster.opts interrex.* pgsql_tmp.interrex.conf patroni.dynamic.json \
    pg_replslot/* pg_wal/archive_status
  mkdir -p pg_wal/archive_status; : >recovery.signal; : >${SETTINGS_FILE}
  test -e pg_hba.conf || echo 'local all all peer' >pg_hba.conf; test -e pg_ident.conf || : >pg_ident.conf`;

function findConfigFile({ config_file: named, data_directory: data }: ServerConfig): string {
  return named ?? findPackagedCluster(data)?.configFile ?? join(data, "postgresql.conf");
}

/**
 * Reads the settings of the server that was backed up. Debian keeps most of them outside the data directory, where the
 * backup does not include them.
 */
export function originalSettings({ serverConfig, member }: RecoverySource, dataDirectory: string): Map<string, string> {
  const own = join(dataDirectory, "postgresql.conf");
  const main = member && !existsSync(own) ? findConfigFile(member) : own;
  const files = [main, join(dataDirectory, SETTINGS_FILE), ...(serverConfig === undefined ? [] : [serverConfig])];
  const settings = files.flatMap((file) => readSettingsFiles(file)).flatMap((file) => file.settings);
  return new Map(settings.map(({ name, value }) => [name, value]));
}

export async function isolateDataDirectory({ work: { job, paths } }: PostgresRecoveryServer): Promise<void> {
  const problem = (await runScript(job, `cd "$1" || exit; ${ISOLATE_SCRIPT}`, [paths.directory])).trim();
  if (problem === "") return;
  const remedy =
    "backup_restore_command must put all of the backup, with its tablespaces, into $INTERREX_TARGET_DIRECTORY";
  throw new RecoveryFailure("invalid-configuration", `in the restored backup ${problem}`, remedy);
}

export async function writeRecoveryConfig(
  server: PostgresRecoveryServer,
  original: ReadonlyMap<string, string>,
): Promise<void> {
  const { job, paths, isScratch } = server.work;
  const control = await server.readControlData();
  const limits = Object.fromEntries(
    Object.entries(IN_CONTROL_FILE).map(([name, key]) => [name, control(`${key} setting`)]),
  );
  const [settingsFile, rulesFile] = PRIVATE_FILES;
  const carried = Object.fromEntries([...original].filter(([name]) => CARRIED_SETTINGS.test(name)));
  const privateSettings = {
    listen_addresses: "",
    port: String(RECOVERY_PORT),
    unix_socket_directories: paths.socketDirectory,
    unix_socket_permissions: "0700",
    hba_file: join(paths.dataDirectory, rulesFile),
    archive_mode: "off",
    max_wal_senders: "0",
    // No workers are allowed, because subscriptions and the schedulers of extensions run as background workers.
    max_worker_processes: "0",
    max_logical_replication_workers: "0",
    autovacuum: "off",
    // With hot standby, PostgreSQL would require settings such as `max_connections` to be at least as high as they ever
    // were on the primary.
    hot_standby: "off",
    max_connections: "100",
    max_prepared_transactions: String(Math.max(Number(limits["max_prepared_transactions"]), MIN_PREPARED_TRANSACTIONS)),
    shared_buffers: isScratch ? "64MB" : "128MB",
    huge_pages: "off",
    // With the default type, a killed server would leave files in /dev/shm.
    dynamic_shared_memory_type: "mmap",
    restart_after_crash: "off",
    fsync: isScratch ? "off" : "on",
    jit: "off",
    // The replayed segments are kept, because the last transaction is looked up in them.
    wal_keep_size: "256MB",
    wal_recycle: "off",
    cluster_name: "recovered",
    lc_messages: "C",
    log_timezone: "UTC",
  };
  await writePrivately(
    job,
    join(paths.dataDirectory, rulesFile),
    "# Only the directory's owner and root reach the socket.\nlocal all all trust\n",
  );
  await writePrivately(
    job,
    join(paths.dataDirectory, settingsFile),
    renderConfigFile("These keep a recovered server to itself.", privateSettings),
  );
  const title = "Written by `rex backup restore`. The backup's own files are in ../original.";
  const ordinary = renderConfigFile(title, { ...limits, ...carried, include_if_exists: settingsFile });
  await writePrivately(job, join(paths.dataDirectory, "postgresql.conf"), ordinary);
}

function renderConfigFile(title: string, settings: Record<string, string>): string {
  const text = renderSettings(Object.entries(settings).map(([name, value]) => ({ name, value })));
  return text.replace(/^(?:#.*\n)+/, `# ${title}\n`);
}
