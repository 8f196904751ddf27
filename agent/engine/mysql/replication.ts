/** Promotes a MySQL server, points it at an upstream, or adopts it as the primary. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { assertNotCancelled, assertOk, Refusal } from "../refusal.ts";
import { optionsOf } from "../binlog/connection/option-file.ts";
import { quoted, type ServerConnection, textOf } from "../binlog/connection/connection.ts";
import { tlsIn } from "../binlog/connection/tls.ts";
import { tlsClause } from "../binlog/replication/tls-clause.ts";
import { ask, type Control, mustBeReadOnly } from "../binlog/control.ts";
import type { Opening } from "../binlog/dialect.ts";
import { ALREADY_PRIMARY, stopReceiving, adopt as adoptPrimary } from "../binlog/replication/receiver.ts";
import { restoreDelay } from "../binlog/replication/delay.ts";
import { credentialsFor, type Login } from "../binlog/replication/login.ts";
import { endOlderSessions, whileApplying } from "../binlog/server/sessions.ts";
import { forChannel, replicaStatus } from "../binlog/replication/status.ts";
import { setVariables } from "../binlog/replication/semi-sync.ts";
import { setFollowerId } from "../binlog/replication/server-id.ts";
import { waitForReplicas } from "../binlog/replication/sync.ts";
import { MYSQL_SEMI_SYNC } from "./semi-sync.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { mayKeepApplier, stopApplier } from "./applier.ts";
import { countOf, markerOf, parseGtidSet } from "./gtid.ts";
import { AT_EACH_START } from "./start.ts";
import { applyAtOnce, applyReceived } from "./relay-log.ts";

/** How soon a replica reconnects to its upstream, and the interval of heartbeats on an idle connection. */
const RETRY_S = 1;
const HEARTBEAT_S = 1;

/** Makes a read-only server stream from `upstream`, including after its agent restarts it. Fails with `not-applied`. */
export async function follow(control: Control, upstream: Endpoint, login: Login): Promise<void> {
  const { passwordFile, dataDirectory, replicationUser } = control.options;
  const status = await replicaStatus((sql) => ask(control, sql));
  const { user, password } = credentialsFor(login, status);
  await stopReceiving(control);
  // Changing the upstream discards the relay log, so it must be applied first.
  await applyReceived(control).catch(async (error: unknown) => {
    // A replica whose applier has failed can still acknowledge the commits of its current primary.
    const isSame = status?.["Master_Host"] === upstream.host && Number(status["Master_Port"]) === upstream.port;
    const hasFailed = error instanceof Refusal && error.code === "not-applied";
    if (hasFailed && isSame && status["Slave_IO_Running"] === "Yes") await ask(control, "START REPLICA IO_THREAD");
    throw error;
  });
  updateMetadata(dataDirectory, { upstream });
  const options = optionsOf(passwordFile, replicationUser);
  // MySQL's TLS options are MariaDB's with a different prefix.
  const tls = tlsClause(tlsIn(options)).replaceAll("master_ssl", "SOURCE_SSL");
  // Commits may be waiting for this replica, and restarting its applier takes longer than all the other steps.
  const keepsApplier = await mayKeepApplier(control);
  if (!keepsApplier) await stopApplier(control);
  await setAcknowledging(control, login.user !== replicationUser);
  await ask(
    control,
    `CHANGE REPLICATION SOURCE TO SOURCE_HOST = ${quoted(upstream.host)}, SOURCE_PORT = ${upstream.port},
       SOURCE_USER = ${quoted(user)}, ${password === null ? "" : `SOURCE_PASSWORD = ${quoted(password)},`}
       ${keepsApplier ? "" : "SOURCE_AUTO_POSITION = 1,"} SOURCE_CONNECT_RETRY = ${RETRY_S}, SOURCE_RETRY_COUNT = 0,
       SOURCE_HEARTBEAT_PERIOD = ${HEARTBEAT_S}, GET_SOURCE_PUBLIC_KEY = 1${tls} ${forChannel(status)}`,
  );
  await restoreDelay(control, "CHANGE REPLICATION SOURCE TO SOURCE_DELAY =", forChannel(status));
  await ask(control, "START REPLICA IO_THREAD");
  await ask(control, "START REPLICA SQL_THREAD");
  // A replica that the operator started may not have this set.
  await ask(control, "SET GLOBAL super_read_only = 1");
  await startReadOnly((sql) => ask(control, sql));
}

/**
 * Also sets the replica's server id: a primary counts acknowledgements by server id, and packages give every server the
 * same one.
 */
async function setAcknowledging(control: Control, acknowledges: boolean): Promise<void> {
  await setFollowerId((sql) => ask(control, sql), control.options.applicationName);
  if (acknowledges) await MYSQL_SEMI_SYNC.install(control);
  // A transaction that the replica acknowledges must survive a crash of its host.
  await ask(control, `SET GLOBAL sync_relay_log = ${acknowledges ? 1 : "DEFAULT"}`);
  await setVariables((sql) => ask(control, sql), { slave_enabled: acknowledges ? "1" : "0" });
}

/**
 * Opens a replica with a transaction under the marker GTID of `timeline`. That transaction records the existing GTIDs
 * and the new primary's UUID, so that every server can recognize writes that were made elsewhere. Fails with the same
 * codes as MariaDB's promotion. Spec: OPEN-4, OPEN-9
 */
export async function promote(control: Control, { timeline, mayOpen, connect, holdAccounts }: Opening): Promise<void> {
  await mustBeReadOnly(control, ALREADY_PRIMARY);
  await stopReceiving(control);
  const { awaited } = readMetadata(control.options.dataDirectory);
  const opener = connect();
  try {
    // A reader's lock can block the transactions that are still to be applied.
    await endOlderSessions(control, opener);
    await applyAtOnce(control, whileApplying(control, opener));
    await assertOk(mayOpen());
    assertNotCancelled(control);
    await stopApplier(control);
    await beginReign(control, opener, timeline);
    if (awaited > 0) {
      await waitForReplicas((sql) => opener.ask(sql, control.deadline.remainingMs), MYSQL_SEMI_SYNC, awaited);
      await holdAccounts(awaited);
    }
    assertNotCancelled(control);
    await opener.ask("SET GLOBAL read_only = 0", control.deadline.remainingMs);
  } catch (error) {
    await ask(control, "SET GLOBAL super_read_only = 1").catch(() => {});
    // Turn semi-sync off, or the replica's applier would wait for acknowledgements.
    if (awaited > 0) await setVariables((sql) => ask(control, sql), { enabled: "0" }).catch(() => {});
    throw error;
  } finally {
    opener.discard();
  }
}

async function beginReign({ deadline }: Control, opener: ServerConnection, timeline: number): Promise<void> {
  const say = (sql: string) => opener.ask(sql, deadline.remainingMs);
  // `read_only` stays on, so only administrators can write.
  await say("SET GLOBAL super_read_only = 0");
  await say("SET SESSION autocommit = 1, sql_log_bin = 1, transaction_read_only = 0");
  const row = await opener.askOne(
    "SELECT id, @@global.gtid_executed AS executed FROM interrex.service",
    deadline.remainingMs,
  );
  const executed = textOf(row["executed"]);
  const marker = `${markerOf(String(row["id"]), timeline)}:${countOf(parseGtidSet(executed)) + 1}`;
  await say(`SET SESSION gtid_next = ${quoted(marker)}`);
  // If the session was lost, its replacement has no marker in `gtid_next`, and must write nothing.
  await say(
    `UPDATE interrex.service SET timeline = ${timeline}, server = @@server_uuid, written = ${quoted(executed)}
       WHERE @@session.gtid_next = ${quoted(marker)}`,
  );
  await say("SET SESSION gtid_next = 'AUTOMATIC'");
  const [done] = await say(`SELECT GTID_SUBSET(${quoted(marker)}, @@global.gtid_executed) AS value`);
  if (Number(done?.["value"]) !== 1) throw new Refusal("not-opened", "the session that opened the server was ended");
}

/** Takes over a running primary without affecting its sessions. Fails with `in-recovery`. Spec: OPEN-4, OPEN-6 */
export async function adopt(control: Control): Promise<void> {
  await adoptPrimary(control);
  await equipPrimary((sql) => ask(control, sql));
}

/**
 * Persists the read-only start and installs the clone plugin. A server that its agent did not start may have neither.
 */
export async function equipPrimary(say: (sql: string) => Promise<unknown>): Promise<void> {
  await startReadOnly(say);
  // The plugin is already installed, or the server was built without it. In the second case a copy reports the error.
  await say("INSTALL PLUGIN clone SONAME 'mysql_clone.so'").catch(() => {});
}

async function startReadOnly(say: (sql: string) => Promise<unknown>): Promise<void> {
  for (const name of AT_EACH_START) await say(`SET PERSIST_ONLY ${name} = ON`);
}
