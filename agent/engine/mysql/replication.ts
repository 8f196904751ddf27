/** Promotes a MySQL server, points it at an upstream, or adopts it as the primary. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { assertNotCancelled, assertOk, Refusal } from "../refusal.ts";
import { type QueryFn, quoteString, type ServerConnection, columnText } from "../binlog/connection/connection.ts";
import { buildTlsClause } from "../binlog/replication/verified-stream.ts";
import { runQuery, type Control, assertReadOnly } from "../binlog/control.ts";
import type { PromotionContext } from "../binlog/dialect.ts";
import { ALREADY_PRIMARY, stopReceiving, adopt as adoptPrimary } from "../binlog/replication/receiver.ts";
import { buildServiceStatements, findServiceFault, readServiceRows } from "../binlog/service-table.ts";
import { SERVICE_TABLE_SQL } from "./conditions.ts";
import { restoreDelay } from "../binlog/replication/delay.ts";
import { chooseCredentials, type Login } from "../binlog/replication/login.ts";
import { killOlderSessions, createApplyProgressCallback } from "../binlog/server/sessions.ts";
import { forChannel, replicaStatus } from "../binlog/replication/status.ts";
import { setSemiSyncVariables } from "../binlog/replication/semi-sync.ts";
import { setReplicaServerId } from "../binlog/replication/server-id.ts";
import { enableSemiSync } from "../binlog/replication/sync.ts";
import { MYSQL_SEMI_SYNC } from "./semi-sync.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { mayKeepApplier, stopApplier } from "./applier.ts";
import { countGtids, buildMarkerUuid, parseGtidSet } from "./gtid.ts";
import { PERSISTED_AS_ON } from "./start.ts";
import { applyAtOnce, applyReceived } from "./relay-log.ts";

/** How soon a replica reconnects to its upstream, and the interval of heartbeats on an idle connection. */
const RETRY_S = 1;
const HEARTBEAT_S = 1;
const WRITING_SESSION_SQL = "SET SESSION autocommit = 1, sql_log_bin = 1, transaction_read_only = 0";

/** Makes a read-only server stream from `upstream`, including after its agent restarts it. Fails with `not-applied`. */
export async function follow(control: Control, upstream: Endpoint, login: Login): Promise<void> {
  const { dataDirectory, replicationUser } = control.options;
  const status = await replicaStatus((sql) => runQuery(control, sql));
  const { user, password } = chooseCredentials(login, status);
  await stopReceiving(control);
  // Changing the upstream discards the relay log, so it must be applied first.
  await applyReceived(control).catch(async (error: unknown) => {
    // If the applier has failed and the upstream is unchanged, restart the I/O thread. The replica can then still
    // acknowledge that primary's commits.
    const isSame = status?.["Master_Host"] === upstream.host && Number(status["Master_Port"]) === upstream.port;
    const hasFailed = error instanceof Refusal && error.code === "not-applied";
    if (hasFailed && isSame && status["Slave_IO_Running"] === "Yes") await runQuery(control, "START REPLICA IO_THREAD");
    throw error;
  });
  updateMetadata(dataDirectory, { upstream });
  // MySQL's TLS options are MariaDB's with a different prefix.
  const tls = (await buildTlsClause(control, upstream, status)).replaceAll("master_ssl", "SOURCE_SSL");
  // Leave the applier running if possible. Restarting it takes longer than all the other steps, and commits may be
  // waiting for this replica.
  const keepsApplier = await mayKeepApplier(control);
  if (!keepsApplier) await stopApplier(control);
  await setAcknowledging(control, login.user !== replicationUser);
  await runQuery(
    control,
    `CHANGE REPLICATION SOURCE TO SOURCE_HOST = ${quoteString(upstream.host)}, SOURCE_PORT = ${upstream.port},
       SOURCE_USER = ${quoteString(user)}, ${password === null ? "" : `SOURCE_PASSWORD = ${quoteString(password)},`}
       ${keepsApplier ? "" : "SOURCE_AUTO_POSITION = 1,"} SOURCE_CONNECT_RETRY = ${RETRY_S}, SOURCE_RETRY_COUNT = 0,
       SOURCE_HEARTBEAT_PERIOD = ${HEARTBEAT_S}, GET_SOURCE_PUBLIC_KEY = 1${tls} ${forChannel(status)}`,
  );
  await restoreDelay(control, "CHANGE REPLICATION SOURCE TO SOURCE_DELAY =", forChannel(status));
  await runQuery(control, "START REPLICA IO_THREAD");
  await runQuery(control, "START REPLICA SQL_THREAD");
  // A replica that the operator started may not have this set.
  await runQuery(control, "SET GLOBAL super_read_only = 1");
  await persistReadOnlyStart((sql) => runQuery(control, sql));
}

/**
 * Turns the replica's acknowledgements on or off. It also gives the replica a unique server id: a primary counts
 * acknowledgements by server id, and packages give every server the same one.
 */
async function setAcknowledging(control: Control, acknowledges: boolean): Promise<void> {
  await setReplicaServerId((sql) => runQuery(control, sql), control.options.applicationName);
  if (acknowledges) await MYSQL_SEMI_SYNC.install(control);
  // A transaction that the replica acknowledges must survive a crash of its host.
  await runQuery(control, `SET GLOBAL sync_relay_log = ${acknowledges ? 1 : "DEFAULT"}`);
  await setSemiSyncVariables((sql) => runQuery(control, sql), { slave_enabled: acknowledges ? "1" : "0" });
}

/**
 * Makes a replica the writable primary. Its first transaction has a special GTID, the marker, which shows where
 * `timeline` begins. That transaction records the existing GTIDs and the new primary's UUID, so that every server can
 * recognize writes that were made elsewhere. Fails with the same codes as MariaDB's promotion. Spec: OPEN-4, OPEN-9
 */
export async function promote(
  control: Control,
  { timeline, mayOpen, connect, holdAccounts }: PromotionContext,
): Promise<void> {
  await assertReadOnly(control, ALREADY_PRIMARY);
  await stopReceiving(control);
  const { awaited } = readMetadata(control.options.dataDirectory);
  using opener = connect();
  try {
    // A reader's lock can block the transactions that are still to be applied.
    await killOlderSessions(control, opener);
    await applyAtOnce(control, createApplyProgressCallback(control, opener));
    await assertOk(mayOpen());
    assertNotCancelled(control);
    await stopApplier(control);
    await beginReign(control, opener, timeline);
    if (awaited > 0) {
      await enableSemiSync({ ...control, connection: opener }, MYSQL_SEMI_SYNC, awaited);
      await holdAccounts(awaited);
    }
    assertNotCancelled(control);
    await opener.query("SET GLOBAL read_only = 0", control.deadline.remainingMs);
  } catch (error) {
    await runQuery(control, "SET GLOBAL super_read_only = 1").catch(() => {});
    // Turn semi-sync off, or the replica's applier would wait for acknowledgements.
    if (awaited > 0) await setSemiSyncVariables((sql) => runQuery(control, sql), { enabled: "0" }).catch(() => {});
    throw error;
  }
}

async function beginReign({ deadline, options }: Control, opener: ServerConnection, timeline: number): Promise<void> {
  const query = (sql: string) => opener.query(sql, deadline.remainingMs);
  // `read_only` stays on, so only administrators can write.
  await query("SET GLOBAL super_read_only = 0");
  await query(WRITING_SESSION_SQL);
  const { systemId } = readMetadata(options.dataDirectory);
  // Setup restores the table only on a primary, so a promotion cannot leave that to it. The marker must be the reign's
  // first transaction, so the statements are logged only after it. Spec: FOUND-15
  const isBroken = systemId !== null && (await findServiceFault(query, systemId)) !== null;
  const row = await opener.queryOne(
    `SELECT ${isBroken ? `${quoteString(systemId)} AS id` : "id"}, @@global.gtid_executed AS executed${isBroken ? "" : " FROM interrex.service"}`,
    deadline.remainingMs,
  );
  const executed = columnText(row["executed"]);
  const marker = `${buildMarkerUuid(String(row["id"]), timeline)}:${countGtids(parseGtidSet(executed)) + 1}`;
  await query(`SET SESSION gtid_next = ${quoteString(marker)}`);
  // The WHERE clause guards against a lost session. A reopened one would have no `gtid_next`, and must write nothing.
  const update = `UPDATE interrex.service SET timeline = ${timeline}, server = @@server_uuid, written = ${quoteString(executed)}
       WHERE @@session.gtid_next = ${quoteString(marker)}`;
  await query(isBroken ? "COMMIT" : update);
  await query("SET SESSION gtid_next = 'AUTOMATIC'");
  const [done] = await query(`SELECT GTID_SUBSET(${quoteString(marker)}, @@global.gtid_executed) AS value`);
  if (Number(done?.["value"]) !== 1) throw new Refusal("not-opened", "the session that opened the server was ended");
  if (isBroken) for (const sql of buildServiceStatements(SERVICE_TABLE_SQL, systemId, timeline)) await query(sql);
}

/** Takes over a running primary without affecting its sessions. Fails with `in-recovery`. Spec: OPEN-4, OPEN-6 */
export async function adopt(control: Control): Promise<void> {
  await adoptPrimary(control);
  await preparePrimary((sql) => runQuery(control, sql));
  await control.withExtraConnection((connection) =>
    claimReign((sql) => connection.query(sql, control.deadline.remainingMs)),
  );
}

/**
 * Another manager may have promoted this server since setup wrote `interrex.service`. All that it writes would then
 * count as errant, and no replica would ever be known to have it.
 */
async function claimReign(query: QueryFn): Promise<void> {
  const [row] = await readServiceRows(query);
  const [own = {}] = await query("SELECT @@server_uuid AS uuid, @@global.gtid_executed AS executed");
  const [uuid, executed] = [columnText(own["uuid"]), columnText(own["executed"])];
  if (!row || columnText(row["server"]) === uuid) return;
  await query(WRITING_SESSION_SQL);
  await query(`UPDATE interrex.service SET server = ${quoteString(uuid)}, written = ${quoteString(executed)}`);
}

/**
 * Persists the read-only start and installs the clone plugin. A server that its agent did not start may have neither.
 */
export async function preparePrimary(query: (sql: string) => Promise<unknown>): Promise<void> {
  await persistReadOnlyStart(query);
  // The statement fails if the plugin is already installed, or the server was built without it. In the second case a
  // later copy reports the error.
  await query("INSTALL PLUGIN clone SONAME 'mysql_clone.so'").catch(() => {});
}

async function persistReadOnlyStart(query: (sql: string) => Promise<unknown>): Promise<void> {
  for (const name of PERSISTED_AS_ON) await query(`SET PERSIST_ONLY ${name} = ON`);
}
