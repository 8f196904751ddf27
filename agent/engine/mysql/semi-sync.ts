/**
 * MySQL's semi-synchronous replication. A commit waits before anybody can read it, and a replica that reconnects
 * acknowledges what it has already received.
 */
import { Deadline } from "../../os/deadline.ts";
import { isEnabled, type Row, columnText } from "../binlog/connection/connection.ts";
import { runQuery, type Control } from "../binlog/control.ts";
import { readSemiSyncVariables, type SemiSyncDialect } from "../binlog/replication/semi-sync.ts";
import { killSession } from "../binlog/server/sessions.ts";
import { type GtidSet, parseGtidSet, difference } from "./gtid.ts";
import { logStatusSql } from "./log-end.ts";
import { readExecuted } from "./relay-log.ts";
import { until } from "../../os/wait.ts";

const POLL_EVERY_MS = 10;
const MAX_SERVER_ID = 2 ** 32 - 1;

export const MYSQL_SEMI_SYNC: SemiSyncDialect = {
  terms: { source: "source", replica: "replica" },
  maxUserLength: 32,
  replicasSql: "SHOW REPLICAS",
  install,
  withAccountsWritable: withoutSuperReadOnly,
  // The account stays locked until it has the replication privilege, so a half-created account can be recognized: it
  // differs from its definition.
  buildCreateStatements: (account, definition) => [
    `DROP USER IF EXISTS ${account}`,
    definition.replace(" ACCOUNT UNLOCK", " ACCOUNT LOCK"),
    `GRANT REPLICATION SLAVE ON *.* TO ${account}`,
    ...(definition.includes(" ACCOUNT UNLOCK") ? [`ALTER USER ${account} ACCOUNT UNLOCK`] : []),
  ],
  noOperation: "DROP TABLE IF EXISTS",
  copiesSql: `SELECT s.variable_value AS sent FROM information_schema.processlist p
    LEFT JOIN performance_schema.threads t ON t.processlist_id = p.id
    LEFT JOIN performance_schema.status_by_thread s ON s.thread_id = t.thread_id AND s.variable_name = 'Bytes_sent'
    WHERE p.command = 'clone'`,
  blockedLoginsSql: `SELECT id AS id FROM information_schema.processlist
    WHERE command = 'Connect' AND state = 'Waiting for acl cache lock'`,
  abandonCommits,
  haveCommitsEnded,
};

/**
 * Installs the missing semi-synchronous plugins, and returns whether the source's was missing. Plugins that an operator
 * installed under their old names stay, because a server cannot load both versions.
 */
async function install(control: Control): Promise<boolean> {
  const found = await readSemiSyncVariables((sql) => runQuery(control, sql));
  const missing = [...(found.enabled ? [] : ["source"]), ...(found.slave_enabled ? [] : ["replica"])];
  if (missing.length === 0) return false;
  await withoutSuperReadOnly(control, async () => {
    for (const side of missing)
      await runQuery(control, `INSTALL PLUGIN rpl_semi_sync_${side} SONAME 'semisync_${side}.so'`);
  });
  return missing.includes("source");
}

/**
 * Runs `work` with `super_read_only` off, because that setting rejects even statements that are not logged. `read_only`
 * stays on.
 */
async function withoutSuperReadOnly(control: Control, work: () => Promise<void>): Promise<void> {
  const [row] = await runQuery(control, "SELECT @@global.super_read_only AS value");
  if (!isEnabled(row?.["value"])) return work();
  await runQuery(control, "SET GLOBAL super_read_only = 0");
  try {
    await work();
  } finally {
    // If this fails, the `super-read-only` condition retries it.
    await enableSuperReadOnly(control).catch(() => {});
  }
}

/**
 * Sets `super_read_only`, and gives up after a second. The statement waits for running writes, and a failover would
 * have to queue behind it.
 */
export function enableSuperReadOnly(control: Control): Promise<void> {
  return control.withExtraConnection(async (connection) => {
    await runQuery({ ...control, connection }, "SET SESSION lock_wait_timeout = 1");
    await runQuery({ ...control, connection }, "SET GLOBAL super_read_only = 1");
  });
}

/**
 * The columns for `parseCommitting`. Select them before `gtid_executed`, because these transactions move there when
 * they commit.
 */
export const COMMITTING_COLUMNS = "@@global.gtid_owned AS owned, @@global.server_uuid AS uuid";

/**
 * Returns the server's own transactions that are in the log but not yet committed, which are those that wait for a
 * replica.
 */
export function parseCommitting(row: Row | undefined): GtidSet {
  const owned = parseGtidSet(columnText(row?.["owned"]).replaceAll(/#\d+/g, ""));
  const own = [...owned].filter(([source]) => source.split(":")[0] === columnText(row?.["uuid"]).toLowerCase());
  return new Map(own.map(([source, intervals]) => [source, intervals.toSorted((a, b) => a.first - b.first)]));
}

async function haveCommitsEnded(control: Control, timeoutMs: number): Promise<boolean> {
  const pollOptions = { everyMs: POLL_EVERY_MS, deadline: new Deadline(timeoutMs) };
  const [row] = await runQuery(control, `SELECT ${COMMITTING_COLUMNS}`);
  const committing = parseCommitting(row);
  return (
    (await until(pollOptions, async () => difference(committing, await readExecuted(control)).size === 0)) === true
  );
}

/**
 * Ends the waiting commits without letting their clients see a success. Returns how many sessions it killed.
 *
 * A commit keeps waiting after its session is killed, so the agent then acts as a replica and acknowledges it. The
 * order makes that safe. The log position is read first, so every waiting commit before it shows up in `gtid_owned`
 * afterwards. `KILL` has closed each of those sockets by the time it returns, and only then is the position
 * acknowledged. Spec: REBUILD-7
 */
async function abandonCommits(
  control: Pick<Control, "connection" | "deadline" | "withExtraConnection">,
): Promise<number> {
  const { connection, deadline } = control;
  const { version } = await connection.queryOne("SELECT @@version AS version", deadline.remainingMs);
  const end = await connection.queryOne(logStatusSql(columnText(version)), deadline.remainingMs);
  const { owned } = await connection.queryOne(`SELECT ${COMMITTING_COLUMNS}`, deadline.remainingMs);
  const sessions = [...columnText(owned).matchAll(/#(\d+)/g)].map(([, id]) => Number(id));
  for (const id of sessions) await killSession(control, id, deadline.remainingMs);
  const { wait_for_slave_count: count } = await readSemiSyncVariables((sql) =>
    connection.query(sql, deadline.remainingMs),
  );
  for (let index = 0; index < Number(count?.value ?? 1); index += 1) {
    const from = { file: columnText(end["File"]), position: Number(end["Position"]), serverId: MAX_SERVER_ID - index };
    await control.withExtraConnection(async (replica) => {
      await replica.query(ACT_AS_REPLICA_SQL, deadline.remainingMs);
      await replica.requestBinlog(from, deadline.remainingMs);
    });
  }
  return sessions.length;
}

/** When a session with these variables requests the log, the position that it requests counts as acknowledged. */
const ACT_AS_REPLICA_SQL = `SET @rpl_semi_sync_replica = 1, @rpl_semi_sync_slave = 1,
  @source_binlog_checksum = @@global.binlog_checksum, @master_binlog_checksum = @@global.binlog_checksum`;
