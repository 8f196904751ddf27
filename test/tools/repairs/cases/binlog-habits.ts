/** What administrators and their scripts type on MariaDB and MySQL, after their manuals and public reports. */
import { randomUUID } from "node:crypto";
import { readdirSync, rmSync } from "node:fs";
import { type Action, casesFor, EMPTY_DATA_DIRECTORY, type Habit, type Terminal } from "../typing.ts";

const [STOP, START] = ["STOP REPLICA", "START REPLICA"];
const STOPPED = /stopp|shut|has failed/i;
const WRITE = "INSERT INTO items SELECT max(id) + 1, 'by hand' FROM items";

interface Dialect {
  resetLog: string;
  /** Takes MariaDB's options, such as `MASTER_PORT = 1`. */
  change: (options: string) => string;
  byGtid: string;
  workers: string;
  semiSync: string[];
}

const MARIADB: Dialect = {
  resetLog: "RESET MASTER",
  change: (options) => `CHANGE MASTER TO ${options}`,
  byGtid: "MASTER_USE_GTID = slave_pos",
  workers: "slave_parallel_threads",
  semiSync: ["rpl_semi_sync_master_enabled", "rpl_semi_sync_slave_enabled"],
};

const MYSQL: Dialect = {
  resetLog: "RESET BINARY LOGS AND GTIDS",
  change: (options) => `CHANGE REPLICATION SOURCE TO ${options.replaceAll("MASTER_", "SOURCE_")}`,
  byGtid: "MASTER_AUTO_POSITION = 1, GET_MASTER_PUBLIC_KEY = 1",
  workers: "replica_parallel_workers",
  semiSync: ["rpl_semi_sync_source_enabled", "rpl_semi_sync_replica_enabled"],
};

function signal(name: NodeJS.Signals): Action {
  return (terminal) => terminal.kill(terminal.testbed.cluster.host(terminal.member.name).servers[0], name);
}

function killSessions(condition: string): Action {
  return async (terminal) => {
    const sessions = await terminal.sql(
      `SELECT id AS id FROM information_schema.processlist WHERE id <> connection_id() AND ${condition}`,
    );
    for (const { id } of sessions) await terminal.sql(`KILL ${Number(id)}`).catch(() => {});
  };
}

function removeFiles(pattern: RegExp, { keep }: { keep: number }): Action {
  return (terminal) => {
    const names = readdirSync(terminal.path(".")).filter((name) => pattern.test(name));
    for (const name of names.toSorted().slice(0, names.length - keep)) rmSync(terminal.path(name));
  };
}

function pointAtOther({ change, byGtid }: Dialect): Action {
  return (terminal) =>
    terminal.sql(
      change(`MASTER_HOST = '127.0.0.1', MASTER_PORT = ${terminal.other.port}, MASTER_USER = 'replicator', ${byGtid}`),
    );
}

function startByHand({ testbed, member }: Terminal): Promise<void> {
  const host = testbed.cluster.host(member.name);
  if (host.servers.length > 0) throw new Error("the server is running already");
  return host.launchServer();
}

/** A variable that is set, and later set back. */
function variable(name: string, setting: string, [value, usual]: [string, string]): Habit {
  const set = (to: string): string[] => [`SET GLOBAL ${setting} = ${to}`];
  return { name, actions: set(value), undo: set(usual), cause: new RegExp(setting) };
}

function commonHabits(dialect: Dialect): Habit[] {
  const { resetLog, change, workers, semiSync } = dialect;
  return [
    { name: "sigterm", actions: [signal("SIGTERM")], cause: STOPPED },
    { name: "sigkill", actions: [signal("SIGKILL")], cause: STOPPED },
    { name: "sighup", actions: [signal("SIGHUP")] },
    { name: "shutdown-and-start", actions: ["SHUTDOWN", startByHand], errors: /running already/, cause: STOPPED },
    { name: "kill-all", actions: [killSessions("user <> 'event_scheduler'")] },
    { name: "kill-replication", actions: [killSessions("(user = 'system user' OR command LIKE 'Binlog Dump%')")] },

    { name: "read-only-on", actions: ["SET GLOBAL read_only = 1"], cause: /read.only/ },
    { name: "read-only-off", actions: ["SET GLOBAL read_only = 0"], cause: /read.only|writ/ },
    { name: "write", actions: [WRITE], cause: /changes that are missing|writes that/, losesOn: "replica" },
    {
      name: "open-write-close",
      actions: [
        async (terminal) => {
          for (const statement of ["SET GLOBAL read_only = 0", WRITE]) await terminal.sql(statement);
        },
      ],
      cause: /changes that are missing|writes that/,
      losesOn: "replica",
    },
    {
      name: "unlogged-index",
      actions: ["SET sql_log_bin = 0", "CREATE INDEX by_name ON items(name)", "DROP INDEX by_name ON items"],
    },
    { name: "analyze", actions: ["ANALYZE TABLE items", "OPTIMIZE TABLE items"] },
    { name: "flush", actions: ["FLUSH PRIVILEGES", "FLUSH TABLES", "FLUSH LOGS"] },
    { name: "global-lock", actions: ["FLUSH TABLES WITH READ LOCK", "SELECT sleep(5)", "UNLOCK TABLES"] },
    {
      name: "xa",
      actions: [
        "XA START 'x'",
        "UPDATE items SET name = 'xa' WHERE id = 1 AND NOT @@read_only",
        "XA END 'x'",
        "XA ROLLBACK 'x'",
      ],
    },

    { name: "stop-replica", actions: [STOP] },
    { name: "stop-receiver", actions: [`${STOP} IO_THREAD`] },
    { name: "stop-applier", actions: [`${STOP} SQL_THREAD`] },
    { name: "stop-and-start", actions: [STOP, START] },
    { name: "reset-replica", actions: [STOP, "RESET REPLICA", START] },
    { name: "reset-replica-all", actions: [STOP, "RESET REPLICA ALL"] },
    { name: "point-again", actions: [STOP, "RESET REPLICA ALL", pointAtOther(dialect), START] },
    { name: "wrong-port", actions: [STOP, change("MASTER_PORT = 1"), START] },
    { name: "wrong-password", actions: [STOP, change("MASTER_PASSWORD = 'misspelt'"), START] },
    {
      name: "delay",
      actions: [STOP, change("MASTER_DELAY = 3600"), START],
      undo: [STOP, change("MASTER_DELAY = 0"), START],
      cause: /delay/,
    },
    { name: "workers", actions: [STOP, `SET GLOBAL ${workers} = 2`, START] },

    { name: "reset-log", actions: [resetLog], cause: /reset|binary log|history/i, losesOn: "primary", damages: "both" },
    {
      name: "reset-everything",
      actions: [STOP, "RESET REPLICA ALL", resetLog, pointAtOther(dialect), START],
      losesOn: "primary",
      damages: "both",
    },
    { name: "purge-logs", actions: ["FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE now()"] },
    {
      name: "remove-binary-logs",
      actions: ["FLUSH BINARY LOGS", removeFiles(/^binlog\.\d+$/, { keep: 1 })],
      damages: "both",
    },
    {
      name: "remove-relay-logs",
      actions: [removeFiles(/relay.*\.\d+$/, { keep: 0 }), "FLUSH RELAY LOGS"],
      damages: "replica",
    },
    EMPTY_DATA_DIRECTORY,

    { name: "server-id", actions: ["SET GLOBAL server_id = 77"] },
    { name: "semi-sync-off", actions: semiSync.map((name) => `SET GLOBAL ${name} = 0`), needs: { durability: "sync" } },
    variable("statement-format", "binlog_format", ["STATEMENT", "ROW"]),
    variable("no-sync-binlog", "sync_binlog", ["0", "1"]),
    variable("few-connections", "max_connections", ["10", "151"]),
    variable("short-timeout", "wait_timeout", ["1", "28800"]),
    {
      name: "lock-replication-user",
      actions: ["ALTER USER replicator@'%' ACCOUNT LOCK", killSessions("command LIKE 'Binlog Dump%'")],
      undo: ["ALTER USER replicator@'%' ACCOUNT UNLOCK"],
      cause: /locked|denied|missing on/i,
      losesOn: "replica",
    },
  ];
}

const ONLY_MARIADB: Habit[] = [
  {
    name: "skip-transaction",
    needs: { members: 3, durability: "async" },
    actions: [
      // The statement that is skipped changes nothing, so the members' data must be equal afterwards.
      ({ testbed }) => testbed.writer.stop(),
      async (terminal) => {
        await terminal.sql(STOP);
        await terminal.testbed.write("DROP TABLE IF EXISTS missing");
      },
      "SET GLOBAL sql_slave_skip_counter = 1",
      START,
      ({ testbed }) => testbed.writer.start(),
    ],
    undo: [STOP, "SET GLOBAL sql_slave_skip_counter = 0", START],
  },
  { name: "by-file-position", actions: [STOP, MARIADB.change("MASTER_USE_GTID = no"), START] },
  { name: "current-pos", actions: [STOP, MARIADB.change("MASTER_USE_GTID = current_pos"), START] },
  { name: "forget-position", actions: [STOP, "SET GLOBAL gtid_slave_pos = ''", START], damages: "both" },
  { name: "backup-stages", actions: ["BACKUP STAGE START", "BACKUP STAGE BLOCK_COMMIT", "BACKUP STAGE END"] },
  {
    name: "filter",
    actions: [STOP, "SET GLOBAL replicate_wild_ignore_table = '%.ledger'", START],
    undo: [STOP, "SET GLOBAL replicate_wild_ignore_table = ''", START],
    cause: /replicate_wild_ignore_table/,
    damages: "replica",
  },
  variable("no-strict-mode", "gtid_strict_mode", ["0", "1"]),
];

const ONLY_MYSQL: Habit[] = [
  {
    name: "skip-transaction",
    actions: [
      STOP,
      (terminal) => terminal.sql(`SET gtid_next = '${randomUUID()}:1'`),
      "BEGIN",
      "COMMIT",
      "SET gtid_next = AUTOMATIC",
      START,
    ],
  },
  { name: "by-file-position", actions: [STOP, MYSQL.change("MASTER_AUTO_POSITION = 0"), START] },
  {
    name: "gtid-purged",
    actions: [(terminal) => terminal.sql(`SET GLOBAL gtid_purged = '+${randomUUID()}:1-5'`)],
    losesOn: "replica",
    damages: "both",
  },
  { name: "backup-lock", actions: ["LOCK INSTANCE FOR BACKUP", "SELECT sleep(3)", "UNLOCK INSTANCE"] },
  {
    name: "filter",
    actions: [
      `${STOP} SQL_THREAD`,
      "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('%.ledger')",
      `${START} SQL_THREAD`,
    ],
    undo: [`${STOP} SQL_THREAD`, "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ()", `${START} SQL_THREAD`],
    cause: /replicate_wild_ignore_table/,
    damages: "replica",
  },
  { name: "super-read-only-off", actions: ["SET GLOBAL super_read_only = 0"] },
  variable("offline-mode", "offline_mode", ["ON", "OFF"]),
  variable("gtid-permissive", "gtid_mode", ["ON_PERMISSIVE", "ON"]),
];

/** If commits wait for a stopped replica, its agent starts it at once. The next statement would then fail, and the case test nothing. */
function withSpareReplica(habit: Habit): Habit {
  const [first, second] = habit.actions;
  const needsStop = typeof first === "string" && first.startsWith(STOP) && second !== undefined && second !== START;
  return needsStop ? { needs: { members: 3, durability: "async" }, ...habit } : habit;
}

export const CASES = [
  ...casesFor("mariadb", [...commonHabits(MARIADB), ...ONLY_MARIADB].map(withSpareReplica)),
  ...casesFor("mysql", [...commonHabits(MYSQL), ...ONLY_MYSQL].map(withSpareReplica)),
];
