/**
 * MySQL's semi-synchronous replication. A commit waits before anybody can read it, and a replica that connects again
 * acknowledges what it has already.
 */
import { Deadline } from "../../os/deadline.ts";
import { isEnabled, type Row, textOf } from "../binlog/connection/connection.ts";
import { ask, type Control } from "../binlog/control.ts";
import { readVariables, type SemiSync } from "../binlog/replication/semi-sync.ts";
import { endSession } from "../binlog/server/sessions.ts";
import { type GtidSet, parseGtidSet, without } from "./gtid.ts";
import { logStatusSql } from "./log-end.ts";
import { executedOf } from "./relay-log.ts";
import { until } from "../../os/wait.ts";

const POLL_EVERY_MS = 10;
const MAX_SERVER_ID = 2 ** 32 - 1;

export const MYSQL_SEMI_SYNC: SemiSync = {
  point: "AFTER_SYNC",
  words: { source: "source", replica: "replica" },
  longestUser: 32,
  replicas: "SHOW REPLICAS",
  install,
  unlocked,
  // The account is locked until it may replicate, so one that was left half made differs from its definition.
  creation: (account, definition) => [
    `DROP USER IF EXISTS ${account}`,
    definition.replace(" ACCOUNT UNLOCK", " ACCOUNT LOCK"),
    `GRANT REPLICATION SLAVE ON *.* TO ${account}`,
    ...(definition.includes(" ACCOUNT UNLOCK") ? [`ALTER USER ${account} ACCOUNT UNLOCK`] : []),
  ],
  noOperation: "DROP TABLE IF EXISTS",
  copies: `SELECT s.variable_value AS sent FROM information_schema.processlist p
    LEFT JOIN performance_schema.threads t ON t.processlist_id = p.id
    LEFT JOIN performance_schema.status_by_thread s ON s.thread_id = t.thread_id AND s.variable_name = 'Bytes_sent'
    WHERE p.command = 'clone'`,
  blockedLogins: `SELECT id AS id FROM information_schema.processlist
    WHERE command = 'Connect' AND state = 'Waiting for acl cache lock'`,
  abandonCommits,
  haveCommitsEnded,
};

/** Plugins that an operator has installed under their former names stay: a server cannot have both. */
async function install(control: Control): Promise<boolean> {
  const found = await readVariables((sql) => ask(control, sql));
  const missing = [...(found.enabled ? [] : ["source"]), ...(found.slave_enabled ? [] : ["replica"])];
  if (missing.length === 0) return false;
  await unlocked(control, async () => {
    for (const side of missing) await ask(control, `INSTALL PLUGIN rpl_semi_sync_${side} SONAME 'semisync_${side}.so'`);
  });
  return missing.includes("source");
}

/** `super_read_only` also refuses what is not logged. `read_only` stays on meanwhile. */
async function unlocked(control: Control, work: () => Promise<void>): Promise<void> {
  const [row] = await ask(control, "SELECT @@global.super_read_only AS value");
  if (!isEnabled(row?.["value"])) return work();
  await ask(control, "SET GLOBAL super_read_only = 0");
  try {
    await work();
  } finally {
    // The table of conditions tries again.
    await refuseAdministrators(control).catch(() => {});
  }
}

/** It waits for writes that are under way, and a failover would wait behind it: so it fails after a second. */
export function refuseAdministrators(control: Control): Promise<void> {
  return control.apart(async (connection) => {
    await ask({ ...control, connection }, "SET SESSION lock_wait_timeout = 1");
    await ask({ ...control, connection }, "SET GLOBAL super_read_only = 1");
  });
}

/** For `committingIn`. To be asked before `gtid_executed`, into which these transactions move. */
export const COMMITTING_COLUMNS = "@@global.gtid_owned AS owned, @@global.server_uuid AS uuid";

/** The server's own transactions that have their place in the log, and are not committed yet: those that wait for a replica. */
export function committingIn(row: Row | undefined): GtidSet {
  const owned = parseGtidSet(textOf(row?.["owned"]).replaceAll(/#\d+/g, ""));
  const own = [...owned].filter(([source]) => source.split(":")[0] === textOf(row?.["uuid"]).toLowerCase());
  return new Map(own.map(([source, intervals]) => [source, intervals.toSorted((a, b) => a.first - b.first)]));
}

async function haveCommitsEnded(control: Control, ms: number): Promise<boolean> {
  const patience = { everyMs: POLL_EVERY_MS, deadline: new Deadline(ms) };
  const [row] = await ask(control, `SELECT ${COMMITTING_COLUMNS}`);
  const committing = committingIn(row);
  return (await until(patience, async () => without(committing, await executedOf(control)).size === 0)) === true;
}

/**
 * A commit keeps waiting when its session is terminated, so the agent then acknowledges it. The position is read first: each commit
 * before it that still waits owns its GTID afterwards, and `KILL` has closed its socket when it returns.
 */
async function abandonCommits(control: Pick<Control, "connection" | "deadline" | "apart">): Promise<number> {
  const { connection, deadline } = control;
  const { version } = await connection.askOne("SELECT @@version AS version", deadline.remainingMs);
  const end = await connection.askOne(logStatusSql(textOf(version)), deadline.remainingMs);
  const { owned } = await connection.askOne(`SELECT ${COMMITTING_COLUMNS}`, deadline.remainingMs);
  const sessions = [...textOf(owned).matchAll(/#(\d+)/g)].map(([, id]) => Number(id));
  for (const id of sessions) await endSession(control, id, deadline.remainingMs);
  const { wait_for_slave_count: count } = await readVariables((sql) => connection.ask(sql, deadline.remainingMs));
  for (let index = 0; index < Number(count?.value ?? 1); index += 1) {
    const from = { file: textOf(end["File"]), position: Number(end["Position"]), serverId: MAX_SERVER_ID - index };
    await control.apart(async (replica) => {
      await replica.ask(AS_ACKNOWLEDGER, deadline.remainingMs);
      await replica.requestLog(from, deadline.remainingMs);
    });
  }
  return sessions.length;
}

/** The position from which such a session requests the log counts as acknowledged. */
const AS_ACKNOWLEDGER = `SET @rpl_semi_sync_replica = 1, @rpl_semi_sync_slave = 1,
  @source_binlog_checksum = @@global.binlog_checksum, @master_binlog_checksum = @@global.binlog_checksum`;
