/** Promotes a MariaDB replica. It first applies everything that it has received (`relay-log.ts`). */
import { assertNotCancelled, assertOk } from "../refusal.ts";
import { markerServerId, primaryServerId } from "../binlog/replication/server-id.ts";
import { type ServerConnection, columnText } from "../binlog/connection/connection.ts";
import { runQuery, type Control, assertReadOnly } from "../binlog/control.ts";
import type { PromotionContext } from "../binlog/dialect.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { killOlderSessions, createApplyProgressCallback } from "../binlog/server/sessions.ts";
import { buildServiceStatements, findServiceFault } from "../binlog/service-table.ts";
import { SERVICE_TABLE_SQL } from "./check.ts";
import { RESTORATION_SQL, ROLE_PREFIX } from "./exemptions.ts";
import { lacksUnloggedWrites, UNLOGGED_SERVER_ID } from "./unlogged.ts";
import { MARIADB_SEMI_SYNC } from "./semi-sync.ts";
import { findLastGtid, type Gtid, parseGtids, getGtidTimeline } from "./gtid.ts";
import { findOwnWrite } from "./own-write.ts";
import { applyAtOnce, readLastApplied } from "./relay-log.ts";
import { enableSemiSync } from "../binlog/replication/sync.ts";
import { adopt as adoptPrimary, ALREADY_PRIMARY, stopReceiving } from "../binlog/replication/receiver.ts";

/**
 * Makes a replica the writable primary, under the server id of `timeline`. Its first write stores the timeline number,
 * and marks where the reign begins.
 *
 * A session keeps the server id and GTID domain that it started with. So after changing the id, this opens a new
 * session with `connect`, and terminates all older client sessions. Fails with `not-in-recovery`, `not-applied`,
 * `not-in-time`, `called-off`, or the code from `mayOpen`. Spec: OPEN-4, OPEN-9
 */
export async function promote(control: Control, promotion: PromotionContext): Promise<void> {
  const { timeline, mayOpen, connect } = promotion;
  await assertReadOnly(control, ALREADY_PRIMARY);
  await stopReceiving(control);
  const [before] = await runQuery(control, "SELECT @@global.server_id AS value, @@global.gtid_binlog_pos AS written");
  // If the server's `gtid_domain_id` differed from its log's, it would start a second domain, and no further failover
  // would be possible.
  const [logged, ...others] = parseGtids(columnText(before?.["written"]));
  const domain = logged && others.length === 0 ? `, GLOBAL gtid_domain_id = ${logged.domain}` : "";
  await runQuery(control, `SET GLOBAL server_id = ${primaryServerId(timeline)}${domain}`);
  using opener = connect();
  try {
    // A reader's lock can block the transactions that are still to be applied.
    await killOlderSessions(control, opener);
    await applyAtOnce(control, createApplyProgressCallback(control, opener));
    await assertOk(mayOpen());
    assertNotCancelled(control);
    await runQuery(control, "STOP SLAVE");
    const { remainingMs } = control.deadline;
    // Whatever the server's defaults are, the next write must be allowed, logged and committed.
    await opener.query(
      "SET SESSION autocommit = 1, sql_log_bin = 1, tx_read_only = 0, max_statement_time = 0",
      remainingMs,
    );
    await logEndOfReign(control, opener, timeline);
    // From here on a local write counts as part of the history.
    updateMetadata(control.options.dataDirectory, { followedAt: undefined });
    const query = (sql: string) => opener.query(sql, remainingMs);
    const { systemId } = readMetadata(control.options.dataDirectory);
    // Setup restores the table only on a primary, so a promotion cannot leave that to it. Spec: FOUND-15
    if (systemId !== null && (await findServiceFault(query, systemId)) !== null)
      for (const sql of buildServiceStatements(SERVICE_TABLE_SQL, systemId, 1)) await query(sql);
    await opener.query(`UPDATE interrex.service SET timeline = ${timeline}`, remainingMs);
    await markUnlogged(control, opener, promotion);
    if (readMetadata(control.options.dataDirectory).awaited > 0)
      await enableSemiSync({ ...control, connection: opener }, MARIADB_SEMI_SYNC, 1);
    await query(RESTORATION_SQL);
    assertNotCancelled(control);
    await opener.query("SET GLOBAL read_only = 0", remainingMs);
  } catch (error) {
    await runQuery(control, `SET GLOBAL server_id = ${Number(before?.["value"])}`).catch(() => {});
    // Turn semi-sync off, or the replica's SQL thread would wait for acknowledgements.
    await runQuery(control, "SET GLOBAL rpl_semi_sync_master_enabled = 0").catch(() => {});
    throw error;
  }
}

/** Takes over a running primary, which may be a replica that somebody has made writable. Spec: OPEN-13 */
export async function adopt(control: Control): Promise<void> {
  await adoptPrimary(control);
  const sql = `SELECT 1 FROM information_schema.applicable_roles WHERE LOCATE('${ROLE_PREFIX}', role_name) = 1`;
  if ((await runQuery(control, sql)).length > 0) await runQuery(control, RESTORATION_SQL);
}

/**
 * Makes the binary log show where the previous reign ended. Otherwise the old primary would count as diverged. If
 * applying the last transaction logged nothing, a no-op statement is logged under its GTID. If that transaction does
 * not have a reign's server id, another no-op follows under `markerServerId`, which marks the start of the new
 * timeline.
 */
async function logEndOfReign(control: Control, opener: ServerConnection, timeline: number): Promise<void> {
  const last = await readLastApplied(control);
  if (last === null) return;
  if (!last.isLogged) await logNoOp(control, opener, last);
  if (getGtidTimeline(last) !== null) return;
  const [row] = await runQuery(control, "SELECT @@global.gtid_binlog_state AS written");
  const isAfterReign = parseGtids(columnText(row?.["written"])).some((gtid) => getGtidTimeline(gtid) !== null);
  if (isAfterReign && (await findOwnWrite(control)) === null)
    await logNoOp(control, opener, { server: markerServerId(timeline), sequence: last.sequence + 1 });
}

/** Logs the mark of `unlogged.ts` if one is due. The server itself lacks nothing from now on, as it is the primary. */
async function markUnlogged(control: Control, opener: ServerConnection, promotion: PromotionContext): Promise<void> {
  const { dataDirectory } = control.options;
  const [row] = await runQuery(control, "SELECT @@global.gtid_binlog_state AS written");
  const written = parseGtids(columnText(row?.["written"]));
  if (!promotion.isStopUnmarked && !lacksUnloggedWrites(dataDirectory, written)) return;
  const sequence = (findLastGtid(written)?.sequence ?? 0) + 1;
  updateMetadata(dataDirectory, { completeUpTo: sequence });
  if (!promotion.isStopUnmarked) return;
  await logNoOp(control, opener, { server: UNLOGGED_SERVER_ID, sequence });
  // A log that ends under another id looks like that of a replica with a local write.
  await logNoOp(control, opener, { server: primaryServerId(promotion.timeline), sequence: sequence + 1 });
}

/** This is a single statement, because a lost connection would be reopened without the session variables. */
async function logNoOp({ deadline }: Control, opener: ServerConnection, gtid: Omit<Gtid, "domain">): Promise<void> {
  await opener.query(
    `BEGIN NOT ATOMIC SET SESSION server_id = ${gtid.server}, gtid_seq_no = ${gtid.sequence};
       ${MARIADB_SEMI_SYNC.noOperation} interrex.nothing; SET SESSION server_id = @@global.server_id; END`,
    deadline.remainingMs,
  );
}
