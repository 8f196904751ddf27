/**
 * Makes a replica fetch its relay log again if it is unusable. A crash during `RESET REPLICA`, which follows each
 * promotion, leaves MySQL with metadata that names deleted files. A crash of the host can leave a torn file, and people
 * delete files to free space.
 */
import { Refusal } from "../../refusal.ts";
import { getErrorCode, isEnabled, type Row, columnText, withConnection } from "../connection/connection.ts";
import { runQuery, type Control } from "../control.ts";
import type { GtidComparison } from "../errant/find.ts";
import { updateMetadata } from "../server/metadata.ts";
import { forChannel, replicaStatus } from "./status.ts";

/**
 * The errors of a server that cannot load its applier or connection metadata, or cannot find the relay log that the
 * metadata names.
 */
const RELAY_LOG_LOAD_ERRORS = new Set<unknown>([1_201, 1_371, 1_373, 1_380, 1_871, 1_872, "ENOENT"]);
/** The errors of an applier that cannot read an event, on MariaDB and on MySQL. */
const RELAY_LOG_READ_ERRORS = new Set([1_594, 13_121]);

export function isRelayLogUnreadable(replica: Row | undefined): boolean {
  return RELAY_LOG_READ_ERRORS.has(Number(replica?.["Last_SQL_Errno"]));
}

/**
 * Runs `follow`. If that fails because of the relay log, it discards the relay log and tries once more.
 *
 * If the replica `acknowledges` commits, its relay log is discarded only when the server cannot load it at all, never
 * for an unreadable event. The coordinator relies on what the replica has received. If the primary failed while the log
 * was being fetched again, it would wrongly consider the failover lossless. Spec: CHOOSE-8
 */
export async function withUsableRelayLog(
  control: Control,
  { acknowledges, ...comparison }: GtidComparison & { acknowledges: boolean },
  follow: () => Promise<void>,
): Promise<void> {
  // Check for an unreadable relay log before following. Otherwise MariaDB would continue with the first readable file,
  // and skip the content of the others.
  if (isRelayLogUnreadable(await replicaStatus((sql) => runQuery(control, sql)))) {
    if (acknowledges) throw new Refusal("not-applied", "its relay log is unreadable, and holds acknowledged commits");
    if (!(await discardRelayLog(control, comparison)))
      throw new Refusal("not-applied", "its relay log is unreadable, and no open primary can send it again");
  }
  try {
    await follow();
  } catch (error) {
    const isUnreadable = error instanceof Refusal && RELAY_LOG_READ_ERRORS.has(Number.parseInt(error.message));
    const mayDiscard = RELAY_LOG_LOAD_ERRORS.has(getErrorCode(error)) || (isUnreadable && !acknowledges);
    if (!mayDiscard || !(await discardRelayLog(control, comparison))) throw error;
    await follow();
  }
}

/**
 * Discards the relay log, but only if the upstream is a writable primary that has everything the replica received.
 * Otherwise the relay log may be the last copy of acknowledged commits, so this changes nothing and returns false.
 * Spec: CHOOSE-8
 */
async function discardRelayLog(control: Control, { gtids, primary, dataDirectory }: GtidComparison): Promise<boolean> {
  const status = await replicaStatus((sql) => runQuery(control, sql));
  const sql = `SELECT ${gtids.ofPrimary.columns}, @@global.read_only AS read_only`;
  const row = await withConnection(primary, (each) => each.queryOne(sql, control.deadline.remainingMs)).catch(
    () => null,
  );
  if (row === null || isEnabled(row["read_only"])) return false;
  const received = columnText(status?.["Retrieved_Gtid_Set"] ?? status?.["Gtid_IO_Pos"]);
  if (gtids.compare(received, gtids.ofPrimary.read(row), dataDirectory) !== null) return false;
  // RESET REPLICA clears the replica's delay, so the delay is stored, and set again when the replica follows.
  const endedDelayS = Number(status?.["SQL_Delay"] ?? 0);
  if (endedDelayS > 0) updateMetadata(dataDirectory, { endedDelayS });
  await runQuery(control, "STOP REPLICA");
  await runQuery(control, `RESET REPLICA ${status && "Channel_Name" in status ? forChannel(status) : ""}`);
  control.options.log.warn({}, "the relay log was unusable, and is fetched again");
  return true;
}
