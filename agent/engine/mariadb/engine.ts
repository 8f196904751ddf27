import { keepExemptionsRevoked, revokeExemptions } from "./accounts.ts";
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
import { follow } from "./follow.ts";
import { repeatLostAcks } from "./lost-acks.ts";
import { adopt, promote } from "./promote.ts";
import { COMMITTING_SQL, MARIADB_SEMI_SYNC } from "./semi-sync.ts";
import { MARIADB_GTIDS } from "./errant.ts";
import { MARIADBD } from "./start.ts";
import { findWaitingCommits, shutDownAfterSending } from "./stop.ts";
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
  committingSql: COMMITTING_SQL,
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
  endCommits: findWaitingCommits,
  // `read_only` does not restrict sessions that have logged in with READ_ONLY ADMIN.
  demotion: {
    barrier: ["FLUSH TABLES WITH READ LOCK", "SET GLOBAL read_only = 1"],
    holdsLock: true,
    revokeExemptions,
  },
  semiSync: MARIADB_SEMI_SYNC,
  freeStreams,
  replicaDuties: [
    { create: keepExemptionsRevoked, risk: "privileged accounts may be able to write on this replica" },
    { create: repeatLostAcks, risk: "commits may wait although this replica has them" },
  ],
  rebuild: (control) => rebuild(control, MARIADB_BACKUP),
  check: (options, targets) => checkServer(options, targets, { dialect: MARIADB, own: MARIADB_CHECKS }),
};
