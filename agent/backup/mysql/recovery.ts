/** The MySQL side of a point-in-time recovery, from a backup made by the clone plugin. */
import { quoteIdentifier } from "../../engine/binlog/connection/connection.ts";
import type { RecoveryDialect } from "../binlog/recovery/dialect.ts";
import { binlogRecovery } from "../binlog/recovery/driver.ts";
import { loose } from "../binlog/recovery/options.ts";
import { parseGtidSet, difference } from "../../engine/mysql/gtid.ts";
import { withOwnKeyring } from "./keyring.ts";
import { readPersisted } from "../../engine/mysql/start.ts";

const isSame: RecoveryDialect["isSame"] = (gtids, others) => {
  const [a, b] = [parseGtidSet(gtids), parseGtidSet(others)];
  return difference(a, b).size === 0 && difference(b, a).size === 0;
};

export const MYSQL_RECOVERY: RecoveryDialect = {
  engine: "mysql",
  programs: { server: "mysqld", client: "mysql", dump: "mysqldump" },
  precisionMs: 0,
  baseBytes: 350 * 2 ** 20,
  redoOption: "loose-innodb-redo-log-capacity",
  options: [
    ...Object.entries({
      "gtid-mode": "ON",
      "enforce-gtid-consistency": "ON",
      "skip-replica-start": "1",
      // Parallel workers would order transactions by logical timestamps, which are valid only within one server's log.
      "replica-parallel-workers": "0",
      "persisted-globals-load": "0",
    }),
    ...loose(
      Object.entries({
        mysqlx: "0",
        "group-replication-start-on-boot": "0",
        // The replayed log may create accounts that use this plugin.
        "mysql-native-password": "ON",
        // Certificates and RSA keys take seconds to generate, and a Unix socket needs none.
        "auto-generate-certs": "0",
        "sha256-password-auto-generate-rsa-keys": "0",
        "caching-sha2-password-auto-generate-rsa-keys": "0",
      }),
    ),
  ],
  clientOptions: [],
  persisted: readPersisted,
  prepare: async (work, software) => ({ options: await withOwnKeyring(work, software), gtids: null }),
  position: "gtid_executed",
  isSame,
  becomeReplica: () => ["CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'archive.invalid'"],
  applyFrom: (file) => `CHANGE REPLICATION SOURCE TO RELAY_LOG_FILE = ${file}, RELAY_LOG_POS = 4`,
  ignore: (tables) => {
    const names = tables.map((table) =>
      table
        .split(/\.(.*)/s, 2)
        .map(quoteIdentifier)
        .join("."),
    );
    return `CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (${names.join()})`;
  },
  // Without `--set-gtid-purged=OFF`, loading the dump would set the dataservice's GTIDs, and keep its rows out of the
  // binary log.
  dumpOptions: "--set-gtid-purged=OFF --single-transaction --hex-blob --max-allowed-packet=1G",
  newIdentity:
    "UPDATE interrex.service SET id = UUID_SHORT(), timeline = 1, server = @@server_uuid, written = @@gtid_executed",
};

export const mysqlRecovery = binlogRecovery(MYSQL_RECOVERY);
