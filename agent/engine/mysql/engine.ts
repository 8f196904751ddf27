/** The dialect of MySQL 8.0 and 8.4: everything in which they differ from MariaDB. */
import type { Engine } from "../engine.ts";
import type { Dialect } from "../binlog/dialect.ts";
import { rebuild } from "../binlog/rebuild/rebuild.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { checkServer } from "../binlog/check.ts";
import { logsAllSql } from "../binlog/settings.ts";
import { MYSQL_CHECKS } from "./check.ts";
import { CLONE_PLUGIN } from "./clone.ts";
import { MYSQL_CONDITIONS } from "./conditions.ts";
import { logStatusSql } from "./log-end.ts";
import { MYSQL_GTIDS } from "./errant.ts";
import { countGtids, type GtidSet, parseGtidSet, union, queryTimeline } from "./gtid.ts";
import { readPreviousGtids, walkBinlog } from "./binlog.ts";
import { MysqlLogReader } from "./log-reader.ts";
import { finishInitFile } from "./package-script.ts";
import { MYSQLD, readPersisted } from "./start.ts";
import { MYSQL_SEMI_SYNC } from "./semi-sync.ts";
import { RECEIVING } from "./relay-log.ts";
import { endAllSessions, endCommits } from "./stop.ts";
import { adopt, follow, promote, preparePrimary } from "./replication.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import { binlogEngine } from "../binlog/driver.ts";
import { binlogWatcher } from "../binlog/watcher.ts";

export function mysqlEngine(options: BinlogOptions): Engine {
  return binlogEngine(options, MYSQL);
}

export function mysqlWatcher(options: BinlogOptions): Engine {
  return binlogWatcher(options, MYSQL);
}

export const MYSQL: Dialect = {
  engine: "mysql",
  program: MYSQLD,
  persisted: readPersisted,
  columns: `${logsAllSql("mysql")}, @@global.super_read_only AS super_read_only,
    @@global.transaction_read_only AS transaction_read_only`,
  conditions: MYSQL_CONDITIONS,
  rights: MYSQL_CHECKS.rights,
  logStatusSql,
  // The query returns nothing while any commit waits for a replica. The commits queued behind that one would otherwise
  // look as if they were waiting for the disk.
  committingSql: `SELECT id AS id FROM information_schema.processlist
    WHERE state = 'waiting for handler commit' AND command IN ('Query', 'Execute')
      AND NOT EXISTS (SELECT * FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%')`,
  logReader: (_, remote) => new MysqlLogReader(remote),
  walk: (dataDirectory) => async (file, onTransaction, from) => {
    const { before, beginsAt } = await walkBinlog(file, { purged: readPurged(dataDirectory), onTransaction, from });
    return { before: countGtids(before), beginsAt };
  },
  numberBefore: async (file, dataDirectory) =>
    countGtids(union(await readPreviousGtids(file), readPurged(dataDirectory))),
  receiving: RECEIVING,
  queryTimeline,
  gtids: MYSQL_GTIDS,
  follow,
  adopt,
  promote,
  afterPromotion: (_, connection, timeoutMs) => preparePrimary((sql) => connection.query(sql, timeoutMs)),
  releasePackageScript: finishInitFile,
  beforeStop: endAllSessions,
  endCommits,
  demotion: { barrier: ["SET GLOBAL super_read_only = 1"], holdsLock: false },
  semiSync: MYSQL_SEMI_SYNC,
  replicaDuties: [],
  rebuild: (control) => rebuild(control, CLONE_PLUGIN),
  check: (options, targets) => checkServer(options, targets, { dialect: MYSQL, own: MYSQL_CHECKS }),
};

/** Returns the GTIDs that the server has executed, but that are not in its log. */
function readPurged(dataDirectory: string): GtidSet {
  return parseGtidSet(readMetadata(dataDirectory).purged);
}
