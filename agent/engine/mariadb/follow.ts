/** Points a replica at its upstream. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { setReplicaServerId } from "../binlog/replication/server-id.ts";
import { getErrorCode, quoteString, type Row, UPSTREAM_UNREADABLE } from "../binlog/connection/connection.ts";
import { buildTlsClause } from "../binlog/replication/verified-stream.ts";
import { runQuery, type Control } from "../binlog/control.ts";
import { Refusal } from "../refusal.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { restoreDelay } from "../binlog/replication/delay.ts";
import { chooseCredentials, type Login } from "../binlog/replication/login.ts";
import { formatGtid, type Gtid } from "./gtid.ts";
import { findOwnWrite, GTID_COLUMNS, recordFollowing } from "./own-write.ts";
import { applyReceived, readLastApplied, retryApplier, startApplying } from "./relay-log.ts";
import { replicaStatus } from "../binlog/replication/status.ts";
import { stopReceiving } from "../binlog/replication/receiver.ts";

/** How soon a replica reconnects to its upstream, and the interval of heartbeats on an idle connection. */
const RETRY_S = 1;
const HEARTBEAT_S = 1;
/** The server's default for `sync_relay_log`: the number of events between syncs. */
const DEFAULT_SYNC_RELAY_LOG = 10_000;
/**
 * When a replica stops receiving, it spends up to this long trying to notify its upstream. A failover has to wait for
 * that.
 */
const KILL_TIMEOUT_S = 1;
/**
 * From 11.4 on, a server purges no binary log until a replica has read it, and a replica has no replicas of its own.
 * Older versions skip this versioned comment.
 */
const PURGE_WITHOUT_REPLICAS = "/*M!110400 , GLOBAL slave_connections_needed_for_purge = 0 */";

/**
 * Makes a read-only server stream from `upstream` with `login`, including after its agent restarts it. Fails with
 * `not-applied`.
 */
export async function follow(control: Control, upstream: Endpoint, login: Login): Promise<void> {
  const { replicationUser, dataDirectory, applicationName } = control.options;
  const acknowledges = login.user !== replicationUser;
  const status = await replicaStatus((sql) => runQuery(control, sql));
  const { user, password } = chooseCredentials(login, status);
  if (status && receivesWithFailedApplier(status, upstream)) {
    await assertNoOwnWrite(control);
    await retryApplier(control, status);
  }
  await stopReceiving(control);
  await applyReceived(control, { beforeResuming: () => assertNoOwnWrite(control) });
  updateMetadata(dataDirectory, { upstream });
  await runQuery(control, "STOP SLAVE");
  const own = await findOwnWrite(control);
  // The log already ends after the transaction that this write has displaced, so replication would never bring it.
  if (own !== null && own.sequence < ((await readLastApplied(control))?.sequence ?? 0)) throw ownWriteRefusal(own);
  // Record a local write now, because from here on the server counts it as replicated.
  updateMetadata(dataDirectory, { ownWrite: own ? formatGtid(own) : "" });
  await setReplicaServerId((sql) => runQuery(control, sql), applicationName);
  const [facts = {}] = await runQuery(control, `SELECT ${GTID_COLUMNS}`);
  recordFollowing(dataDirectory, facts);
  // An old primary wrote its transactions itself, so they are not in `gtid_slave_pos` yet.
  await runQuery(control, "SET GLOBAL gtid_slave_pos = @@global.gtid_binlog_pos");
  updateMetadata(dataDirectory, { hasLogGap: false });
  const tls = await buildTlsClause(control, upstream, status);
  await changeMaster(
    control,
    `CHANGE MASTER TO master_host=${quoteString(upstream.host)}, master_port=${upstream.port},
       master_user=${quoteString(user)}, ${password === null ? "" : `master_password=${quoteString(password)},`}
       master_use_gtid=slave_pos, master_connect_retry=${RETRY_S}, master_heartbeat_period=${HEARTBEAT_S}${tls}`,
  );
  await restoreDelay(control, "CHANGE MASTER TO master_delay =");
  await runQuery(control, `SET GLOBAL rpl_semi_sync_slave_enabled = ${acknowledges ? 1 : 0}`);
  // A transaction that the replica acknowledges must survive a crash of its host.
  await runQuery(control, `SET GLOBAL sync_relay_log = ${acknowledges ? 1 : DEFAULT_SYNC_RELAY_LOG}`);
  await runQuery(
    control,
    `SET GLOBAL rpl_semi_sync_slave_kill_conn_timeout = ${KILL_TIMEOUT_S} ${PURGE_WITHOUT_REPLICAS}`,
  );
  await startApplying(control, "START SLAVE");
}

function receivesWithFailedApplier(status: Row, { host, port }: Endpoint): boolean {
  const isReceiving = status["Slave_IO_Running"] === "Yes" && status["Using_Gtid"] !== "No";
  const hasFailed = status["Slave_SQL_Running"] !== "Yes" && Number(status["Last_SQL_Errno"]) !== 0;
  return isReceiving && hasFailed && status["Master_Host"] === host && Number(status["Master_Port"]) === port;
}

/**
 * Fails if a transaction was written locally on the replica. Such a write takes the sequence number of the
 * primary's next transaction. Resuming after that number would skip the primary's transaction, and hide the write
 * behind later ones. A write that an earlier `follow` recorded is allowed, because it has not displaced any
 * transaction. Spec: RECOVER-1
 */
async function assertNoOwnWrite(control: Control): Promise<void> {
  const own = await findOwnWrite(control);
  if (own !== null && formatGtid(own) !== readMetadata(control.options.dataDirectory).ownWrite)
    throw ownWriteRefusal(own);
}

function ownWriteRefusal(own: Gtid): Refusal {
  return new Refusal(
    "not-applied",
    `${formatGtid(own)} was written on this replica, so its relay log does not continue its data`,
  );
}

/**
 * A crash can leave the master info file half written. The server then has no upstream, and only accepts a new one
 * after `RESET REPLICA ALL`.
 */
async function changeMaster(control: Control, sql: string): Promise<void> {
  try {
    await runQuery(control, sql);
  } catch (error) {
    if (getErrorCode(error) !== UPSTREAM_UNREADABLE) throw error;
    await runQuery(control, "RESET REPLICA ALL");
    await runQuery(control, sql);
  }
}
