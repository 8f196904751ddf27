/** Takes a clone to a time. */
import { identifier } from "../../engine/binlog/connection/connection.ts";
import type { RecoveryDialect } from "../binlog/recovery/dialect.ts";
import { binlogRecovery } from "../binlog/recovery/driver.ts";
import { loose } from "../binlog/recovery/options.ts";
import { parseGtidSet, without } from "../../engine/mysql/gtid.ts";
import { withOwnKeyring } from "./keyring.ts";
import { persistedIn } from "../../engine/mysql/start.ts";

const isSame: RecoveryDialect["isSame"] = (gtids, others) => {
  const [a, b] = [parseGtidSet(gtids), parseGtidSet(others)];
  return without(a, b).size === 0 && without(b, a).size === 0;
};

export const mysqlRecovery = binlogRecovery({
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
      // Workers would order by numbers that hold only within the log of one server.
      "replica-parallel-workers": "0",
      "persisted-globals-load": "0",
    }),
    ...loose(
      Object.entries({
        mysqlx: "0",
        "group-replication-start-on-boot": "0",
        // The log may create accounts with it.
        "mysql-native-password": "ON",
        // They take seconds to make, and a socket needs none.
        "auto-generate-certs": "0",
        "sha256-password-auto-generate-rsa-keys": "0",
        "caching-sha2-password-auto-generate-rsa-keys": "0",
      }),
    ),
  ],
  clientOptions: [],
  persisted: persistedIn,
  prepare: async (work, software) => ({ options: await withOwnKeyring(work, software), gtids: null }),
  position: "gtid_executed",
  isSame,
  becomeReplica: () => ["CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'archive.invalid'"],
  applyFrom: (file) => `CHANGE REPLICATION SOURCE TO RELAY_LOG_FILE = ${file}, RELAY_LOG_POS = 4`,
  ignore: (tables) => {
    const names = tables.map((table) =>
      table
        .split(/\.(.*)/s, 2)
        .map(identifier)
        .join("."),
    );
    return `CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (${names.join()})`;
  },
  // Otherwise the dump would set the GTIDs of the dataservice, and keep its rows out of the binary log.
  dumpOptions: "--set-gtid-purged=OFF --single-transaction --hex-blob --max-allowed-packet=1G",
  newIdentity:
    "UPDATE interrex.service SET id = UUID_SHORT(), timeline = 1, server = @@server_uuid, written = @@gtid_executed",
});
