/** Promotes, freezes and redirects a server. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { mustNotBeFenced, assertOk, Refusal } from "../../host/refusal.ts";
import { followerIdOf, serverIdOf } from "../binlog/gtid.ts";
import { optionsOf } from "../connection/passwords.ts";
import { codeOf, quoted, type ServerConnection, UPSTREAM_UNREADABLE } from "../connection/connection.ts";
import { tlsIn } from "../connection/tls.ts";
import { ask, type Control, isReadOnly, mustBeReadOnly } from "../control.ts";
import type { Opening } from "../dialect.ts";
import { stopEvents } from "../server/events.ts";
import { keep, readKept } from "../server/kept.ts";
import { restoreDelay } from "./delay.ts";
import { credentialsFor, type Login } from "./login.ts";
import { masterWords } from "./master-words.ts";
import { endOlderSessions, whileApplying } from "./readers.ts";
import { applyAtOnce, applyReceived, lastApplied, startApplying } from "./received.ts";
import { replicaStatus } from "./replica-status.ts";
import { waitForReplicas } from "./sync.ts";

export const ALREADY_PRIMARY = "the server accepts writes: fence it and start it first";

/** How soon a replica tries its upstream again, and how long silence may last before it asks. */
const RETRY_S = 1;
const HEARTBEAT_S = 1;
/** The server's own default: after how many events the relay log is synced. */
const USUAL_SYNC = 10_000;
/** When a replica stops receiving, it tells its upstream so, for as long as this. A failover waits for that. */
const KILL_PATIENCE_S = 1;

/**
 * Streams from `upstream` with `login`, also after a restart by its agent. For a read-only server. Fails with `not-applied`.
 */
export async function follow(control: Control, upstream: Endpoint, login: Login): Promise<void> {
  const { replicationUser, passwordFile, dataDirectory, applicationName } = control.options;
  const acknowledges = login.user !== replicationUser;
  const { user, password } = credentialsFor(login, await replicaStatus((sql) => ask(control, sql)));
  await stopEvents(control);
  await stopReceiving(control);
  await applyReceived(control);
  keep(dataDirectory, { upstream });
  await ask(control, "STOP SLAVE");
  const [row] = await ask(control, "SELECT @@global.server_id AS value");
  await ask(control, `SET GLOBAL server_id = ${followerIdOf(Number(row?.["value"]), applicationName)}`);
  // A former primary has written this itself, and not received it.
  await ask(control, "SET GLOBAL gtid_slave_pos = @@global.gtid_binlog_pos");
  keep(dataDirectory, { hasLogGap: false });
  const options = optionsOf(passwordFile, replicationUser);
  await changeMaster(
    control,
    `CHANGE MASTER TO master_host=${quoted(upstream.host)}, master_port=${upstream.port},
       master_user=${quoted(user)}, ${password === null ? "" : `master_password=${quoted(password)},`}
       master_use_gtid=slave_pos, master_connect_retry=${RETRY_S}, master_heartbeat_period=${HEARTBEAT_S}${masterWords(tlsIn(options))}`,
  );
  await restoreDelay(control, "CHANGE MASTER TO master_delay =");
  await ask(control, `SET GLOBAL rpl_semi_sync_slave_enabled = ${acknowledges ? 1 : 0}`);
  // What it acknowledges must outlive a crash of its host.
  await ask(control, `SET GLOBAL sync_relay_log = ${acknowledges ? 1 : USUAL_SYNC}`);
  await ask(control, `SET GLOBAL rpl_semi_sync_slave_kill_conn_timeout = ${KILL_PATIENCE_S}`);
  await startApplying(control, "START SLAVE");
}

/**
 * A crash can leave the file about the last upstream half written. Then the server knows no upstream, and accepts a new
 * one only after it has forgotten that file.
 */
async function changeMaster(control: Control, sql: string): Promise<void> {
  try {
    await ask(control, sql);
  } catch (error) {
    if (codeOf(error) !== UPSTREAM_UNREADABLE) throw error;
    await ask(control, "RESET REPLICA ALL");
    await ask(control, sql);
  }
}

/** Stops receiving, also after a restart. What was received is still applied. Spec: FREEZE-2 */
export async function freeze(control: Control, isRunning: boolean): Promise<void> {
  if (isRunning) await mustBeReadOnly(control, "the server is a primary: it receives from nobody");
  keep(control.options.dataDirectory, { upstream: null });
  // A server that is down receives nothing, nor when it starts.
  if (isRunning) await stopReceiving(control);
}

export async function stopReceiving(control: Control): Promise<void> {
  if (await replicaStatus((sql) => ask(control, sql))) await ask(control, "STOP REPLICA IO_THREAD");
}

/**
 * Opens a replica under the server id of `timeline`. Its first write, the number of the timeline, marks where the reign
 * begins.
 *
 * A session keeps the server id that it was born with, so all older ones are ended. `connect` opens the session that
 * does the rest, after the id has changed. Fails with `not-in-recovery`, `not-applied`, `not-in-time`, `called-off`,
 * and as `mayOpen` does.
 * Spec: OPEN-4, OPEN-9
 */
export async function promote(control: Control, { timeline, mayOpen, connect }: Opening): Promise<void> {
  await mustBeReadOnly(control, ALREADY_PRIMARY);
  await stopReceiving(control);
  const [before] = await ask(control, "SELECT @@global.server_id AS value");
  await ask(control, `SET GLOBAL server_id = ${serverIdOf(timeline)}`);
  const opener = connect();
  try {
    // A lock of a reader's can hold up what is still to be applied.
    await endOlderSessions(control, opener);
    await applyAtOnce(control, whileApplying(control, opener));
    await assertOk(mayOpen());
    mustNotBeFenced(control);
    await ask(control, "STOP SLAVE");
    const { remainingMs } = control.deadline;
    // Whatever the server's defaults are, the write must be one, and be committed.
    await opener.ask(
      "SET SESSION autocommit = 1, sql_log_bin = 1, tx_read_only = 0, max_statement_time = 0",
      remainingMs,
    );
    await logLastApplied(control, opener);
    await opener.ask(`UPDATE interrex.service SET timeline = ${timeline}`, remainingMs);
    if (readKept(control.options.dataDirectory).awaited > 0) await waitForReplicas(opener, remainingMs);
    mustNotBeFenced(control);
    await opener.ask("SET GLOBAL read_only = 0", remainingMs);
  } catch (error) {
    await ask(control, `SET GLOBAL server_id = ${Number(before?.["value"])}`).catch(() => {});
    // What a replica applies would wait as well.
    await ask(control, "SET GLOBAL rpl_semi_sync_master_enabled = 0").catch(() => {});
    throw error;
  } finally {
    opener.discard();
  }
}

/**
 * The log must say where the former reign ended, or its primary would count as diverged. If the last transaction has left
 * nothing in it, a statement without effect is logged under its GTID.
 */
async function logLastApplied(control: Control, opener: ServerConnection): Promise<void> {
  const last = await lastApplied(control);
  if (last === null || last.isLogged) return;
  // In one statement, because a lost connection would be opened anew.
  const statements = [
    `SET SESSION server_id = ${last.server}, gtid_seq_no = ${last.sequence}`,
    "DROP TABLE IF EXISTS interrex.nothing",
    "SET SESSION server_id = @@global.server_id",
  ];
  await opener.ask(`BEGIN NOT ATOMIC ${statements.join("; ")}; END`, control.deadline.remainingMs);
}

/** Takes over a running primary without touching its sessions. Fails with `in-recovery`. Spec: OPEN-6 */
export async function adopt(control: Control): Promise<void> {
  if (await isReadOnly(control)) throw new Refusal("in-recovery", "the server is no primary: promote it instead");
  // What is left of a former upstream would make the primary's own writes look like a replica's.
  const left = await replicaStatus((sql) => ask(control, sql));
  if (left?.["Slave_IO_Running"] === "No" && left["Slave_SQL_Running"] === "No")
    await ask(control, "RESET REPLICA ALL");
}
