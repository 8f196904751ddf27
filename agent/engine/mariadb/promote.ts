/** Promotes a MariaDB replica. It first applies everything that it has received (`relay-log.ts`). */
import { assertNotCancelled, assertOk } from "../refusal.ts";
import { markerIdOf, serverIdOf } from "../binlog/replication/server-id.ts";
import { type ServerConnection, textOf } from "../binlog/connection/connection.ts";
import { ask, type Control, mustBeReadOnly } from "../binlog/control.ts";
import type { Opening } from "../binlog/dialect.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { endOlderSessions, whileApplying } from "../binlog/server/sessions.ts";
import { MARIADB_SEMI_SYNC } from "./semi-sync.ts";
import { parseGtids, timelineOf } from "./gtid.ts";
import { findOwnWrite } from "./own-write.ts";
import { applyAtOnce, lastApplied } from "./relay-log.ts";
import { waitForReplicas } from "../binlog/replication/sync.ts";
import { ALREADY_PRIMARY, stopReceiving } from "../binlog/replication/receiver.ts";

/**
 * Opens a replica under the server id of `timeline`. Its first write stores the timeline number, and marks where the
 * reign begins.
 *
 * A session keeps the server id and GTID domain that it started with, so all older sessions are terminated. After the
 * id has changed, `connect` opens the session that does the rest. Fails with `not-in-recovery`, `not-applied`,
 * `not-in-time`, `called-off`, or the code from `mayOpen`. Spec: OPEN-4, OPEN-9
 */
export async function promote(control: Control, { timeline, mayOpen, connect }: Opening): Promise<void> {
  await mustBeReadOnly(control, ALREADY_PRIMARY);
  await stopReceiving(control);
  const [before] = await ask(control, "SELECT @@global.server_id AS value, @@global.gtid_binlog_pos AS written");
  // If the server's `gtid_domain_id` differed from its log's, it would start a second domain, and no further failover
  // would be possible.
  const [logged, ...others] = parseGtids(textOf(before?.["written"]));
  const domain = logged && others.length === 0 ? `, GLOBAL gtid_domain_id = ${logged.domain}` : "";
  await ask(control, `SET GLOBAL server_id = ${serverIdOf(timeline)}${domain}`);
  const opener = connect();
  try {
    // A reader's lock can block the transactions that are still to be applied.
    await endOlderSessions(control, opener);
    await applyAtOnce(control, whileApplying(control, opener));
    await assertOk(mayOpen());
    assertNotCancelled(control);
    await ask(control, "STOP SLAVE");
    const { remainingMs } = control.deadline;
    // Whatever the server's defaults are, the next write must be allowed, logged and committed.
    await opener.ask(
      "SET SESSION autocommit = 1, sql_log_bin = 1, tx_read_only = 0, max_statement_time = 0",
      remainingMs,
    );
    await logEndOfReign(control, opener, timeline);
    await opener.ask(`UPDATE interrex.service SET timeline = ${timeline}`, remainingMs);
    if (readMetadata(control.options.dataDirectory).awaited > 0)
      await waitForReplicas((sql) => opener.ask(sql, remainingMs), MARIADB_SEMI_SYNC, 1);
    assertNotCancelled(control);
    await opener.ask("SET GLOBAL read_only = 0", remainingMs);
  } catch (error) {
    await ask(control, `SET GLOBAL server_id = ${Number(before?.["value"])}`).catch(() => {});
    // Turn semi-sync off, or the replica's SQL thread would wait for acknowledgements.
    await ask(control, "SET GLOBAL rpl_semi_sync_master_enabled = 0").catch(() => {});
    throw error;
  } finally {
    opener.discard();
  }
}

/**
 * The log must show where the previous reign ended, or the old primary would count as diverged. If the last transaction
 * logged nothing, a no-op statement is logged under its GTID. If its server id is not the reign's, a marker follows.
 */
async function logEndOfReign(control: Control, opener: ServerConnection, timeline: number): Promise<void> {
  const last = await lastApplied(control);
  if (last === null) return;
  // This is a single statement, because a lost connection would be reopened without the session variables.
  const logNothing = (server: number, sequence: number) =>
    opener.ask(
      `BEGIN NOT ATOMIC SET SESSION server_id = ${server}, gtid_seq_no = ${sequence};
         ${MARIADB_SEMI_SYNC.noOperation} interrex.nothing; SET SESSION server_id = @@global.server_id; END`,
      control.deadline.remainingMs,
    );
  if (!last.isLogged) await logNothing(last.server, last.sequence);
  if (timelineOf(last) !== null) return;
  const [row] = await ask(control, "SELECT @@global.gtid_binlog_state AS written");
  const isAfterReign = parseGtids(textOf(row?.["written"])).some((gtid) => timelineOf(gtid) !== null);
  if (isAfterReign && (await findOwnWrite(control)) === null) await logNothing(markerIdOf(timeline), last.sequence + 1);
}
