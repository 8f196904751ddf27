/** What MySQL 8.0 and 8.4 do otherwise than MariaDB. What is missing here is refused. */
import { Deadline } from "../../os/deadline.ts";
import type { EngineCheck, Engine } from "../engine.ts";
import { failing, well } from "../check-result.ts";
import { Refusal } from "../refusal.ts";
import { checkConditions } from "../binlog/conditions/watch.ts";
import { ServerConnection, textOf } from "../binlog/connection/connection.ts";
import type { Dialect } from "../binlog/dialect.ts";
import { checkFilesOutside } from "../binlog/rebuild/outside.ts";
import { rebuild } from "../binlog/rebuild/rebuild.ts";
import { checkConnections } from "../binlog/replication/named-connections.ts";
import { readDefaults } from "../binlog/server/defaults.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { CLONE_PLUGIN } from "./clone.ts";
import { MYSQL_CONDITIONS } from "./conditions.ts";
import { countOf, type GtidSet, parseGtidSet, union } from "./gtid.ts";
import { heldBefore, walkBinlog } from "./binlog.ts";
import { MysqlLogReader } from "./log-reader.ts";
import { MYSQLD } from "./start.ts";
import { RECEIVING } from "./relay-log.ts";
import { endAllSessions } from "./stop.ts";
import { adopt, follow, promote, equipPrimary } from "./replication.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import { binlogEngine } from "../binlog/driver.ts";

export function mysqlEngine(options: BinlogOptions): Engine {
  return binlogEngine(options, MYSQL);
}

export const MYSQL: Dialect = {
  engine: "mysql",
  program: MYSQLD,
  columns:
    "@@global.log_bin AND @@global.log_replica_updates AS logs_all, 0 AS is_sync, @@global.super_read_only AS super_read_only",
  conditions: MYSQL_CONDITIONS,
  logStatus: (version) => (/^8\.[01]\./.test(version) ? "SHOW MASTER STATUS" : "SHOW BINARY LOG STATUS"),
  committing:
    "SELECT id AS id FROM information_schema.processlist WHERE state = 'waiting for handler commit' AND command IN ('Query', 'Execute')",
  logReader: () => new MysqlLogReader(),
  walk: (dataDirectory) => async (file, onTransaction, from) => {
    const { before, beginsAt } = await walkBinlog(file, { purged: purgedOf(dataDirectory), onTransaction, from });
    return { before: countOf(before), beginsAt };
  },
  numberBefore: async (file, dataDirectory) => countOf(union(await heldBefore(file), purgedOf(dataDirectory))),
  receiving: RECEIVING,
  follow,
  adopt,
  promote,
  afterPromotion: (_, connection, ms) => equipPrimary((sql) => connection.ask(sql, ms)),
  beforeStop: endAllSessions,
  applySyncSet: async (_, { k }) => {
    if (k > 0)
      throw new Refusal("not-supported", "commits of MySQL cannot wait for replicas yet: `set durability async`");
  },
  rebuild: (control) => rebuild(control, CLONE_PLUGIN),
  check: async (options, { own }) => {
    const connection = new ServerConnection(own);
    try {
      const row = await connection.askOne("SELECT @@version AS version", ANSWER_MS);
      const version = checkVersion(textOf(row["version"]));
      if (!version.ok) return [version];
      return [
        version,
        ...(await checkConditions((sql) => connection.ask(sql, ANSWER_MS), MYSQL, options)),
        await checkConnections((sql) => connection.ask(sql, ANSWER_MS), "mysql"),
        ...checkFilesOutside(options, await readDefaults(options, new Deadline(ANSWER_MS), MYSQLD.name)),
      ];
    } catch (error) {
      const found = `${options.user} cannot ask the server: ${error instanceof Error ? error.message : String(error)}`;
      return [failing("server", found, "start the server, or correct server.user and server.password_file")];
    } finally {
      connection.discard();
    }
  },
};

/** What the server has and its log has not. */
function purgedOf(dataDirectory: string): GtidSet {
  return parseGtidSet(readMetadata(dataDirectory).purged);
}

const ANSWER_MS = 3_000;
/** Older servers know `log_replica_updates` and `skip_replica_start` by other names. */
const OLDEST = "8.0.26";
const TRIED = /^(?:8\.[04]|9\.6)\./;

export function checkVersion(version: string): EngineCheck {
  if (!/^\d+\.\d+\.\d+/.test(version) || version.includes("MariaDB"))
    return failing("version", `${version} is not MySQL`, "use MySQL 8.4");
  const isBefore = (other: string) => version.localeCompare(other, "en", { numeric: true }) < 0;
  if (isBefore(OLDEST)) return failing("version", `${version} is older than ${OLDEST}`, "use MySQL 8.4");
  if (!TRIED.test(version)) return failing("version", `${version} was never tried with Interrex`, "use MySQL 8.4");
  return well("version", version);
}
