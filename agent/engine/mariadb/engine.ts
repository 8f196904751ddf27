import { findPrivilegedClients } from "./accounts.ts";
import { readGtidsBefore, walkLog } from "./binlog.ts";
import { findLastGtid } from "./gtid.ts";
import { checkServer } from "../binlog/check.ts";
import { logsAllSql } from "../binlog/settings.ts";
import { MARIADB_CHECKS } from "./check.ts";
import { MARIADB_CONDITIONS } from "./conditions.ts";
import type { Dialect } from "../binlog/dialect.ts";
import { MariadbLogReader } from "./log-reader.ts";
import { rebuild } from "../binlog/rebuild/rebuild.ts";
import { RECEIVING } from "./relay-log.ts";
import { adopt } from "../binlog/replication/receiver.ts";
import { follow } from "./follow.ts";
import { promote } from "./promote.ts";
import { MARIADB_SEMI_SYNC } from "./semi-sync.ts";
import { MARIADB_GTIDS } from "./errant.ts";
import { MARIADBD } from "./start.ts";
import { shutDownAfterSending } from "./stop.ts";
import { freeStreams } from "./stuck-streams.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import type { Engine } from "../engine.ts";
import { binlogEngine } from "../binlog/driver.ts";
import { binlogWatcher } from "../binlog/watcher.ts";
import { MARIADB_BACKUP } from "./copy.ts";

export function mariadbEngine(options: BinlogOptions): Engine {
  return binlogEngine(options, MARIADB);
}

export function mariadbWatcher(options: BinlogOptions): Engine {
  return binlogWatcher(options, MARIADB);
}

export const MARIADB: Dialect = {
  engine: "mariadb",
  program: MARIADBD,
  columns: `${logsAllSql("mariadb")}, @@global.tx_read_only AS tx_read_only`,
  conditions: MARIADB_CONDITIONS,
  rights: MARIADB_CHECKS.rights,
  logStatusSql: () => "SHOW MASTER STATUS",
  committingSql:
    "SELECT query_id AS id FROM information_schema.processlist WHERE state = 'Commit' AND command IN ('Query', 'Execute')",
  logReader: (member) => new MariadbLogReader(member),
  walk: () => async (file, onTransaction, start) => {
    const each = ({ gtid, from, to }: { gtid: { sequence: number }; from: number; to: number }) =>
      onTransaction({ sequence: gtid.sequence, from, to });
    const { before, beginsAt } = await walkLog(file, each, { from: start?.at });
    return { before: findLastGtid(before)?.sequence ?? 0, beginsAt };
  },
  numberBefore: async (file) => findLastGtid(await readGtidsBefore(file))?.sequence ?? 0,
  receiving: RECEIVING,
  gtids: MARIADB_GTIDS,
  follow,
  adopt,
  promote,
  beforeStop: null,
  beforeSwitchStop: shutDownAfterSending,
  endCommits: null,
  // `read_only` does not restrict an account with READ_ONLY ADMIN, or the routines that such an account has defined.
  demotion: {
    barrier: ["FLUSH TABLES WITH READ LOCK", "SET GLOBAL read_only = 1"],
    holdsLock: true,
    privilegedClients: findPrivilegedClients,
  },
  semiSync: MARIADB_SEMI_SYNC,
  freeStreams,
  rebuild: (control) => rebuild(control, MARIADB_BACKUP),
  check: (options, targets) => checkServer(options, targets, { dialect: MARIADB, own: MARIADB_CHECKS }),
};
