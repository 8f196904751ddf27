/**
 * Repairs a diverged server without a copy, if its errant transactions changed no data. Their GTIDs are removed.
 * Neither engine can remove single GTIDs, so the whole binary log is reset, as after a copy. Nothing is written to the
 * primary.
 *
 * The usual fix is to commit empty transactions with those GTIDs on the primary. That would hide the difference
 * forever, and write to the one healthy server. On MariaDB the primary has also used those sequence numbers already.
 *
 * A reset has one cost: if this server is promoted soon, a replica that is far behind needs a copy.
 */
import { join } from "node:path";
import { formatErrant } from "#shared/domain/errant.ts";
import { ONLY_GTIDS_RESET } from "#shared/domain/loss.ts";
import { makeDirectory } from "#shared/io/write-file.ts";
import { CLONE_STUCK } from "../../exchange.ts";
import { assertOk, Refusal } from "../../refusal.ts";
import { isServerError } from "../connection/connection.ts";
import { runQuery, type Control, assertReadOnly } from "../control.ts";
import { saveLogFiles } from "../rebuild/outside.ts";
import { CLONE_FAILED, directoryTimestamp, type RebuildContext } from "../rebuild/rebuild.ts";
import { ALREADY_PRIMARY } from "../replication/receiver.ts";
import { replicaStatus } from "../replication/status.ts";
import { readMetadata, updateMetadata } from "../server/metadata.ts";
import { type GtidComparison, compareWithPrimary, type ErrantSearchResult } from "./find.ts";

const LOCK_TIMEOUT_S = 20;

/**
 * Removes the errant GTIDs from the running server. Returns a description of the repair, or null if the server needs a
 * copy instead. If it fails with `clone-failed` or `called-off`, the server's GTIDs are unchanged. If it fails with
 * `clone-stuck`, the server has lost all its GTIDs.
 *
 * The transactions are read and compared again under the global read lock. Spec: RECOVER-1, RECOVER-2
 */
export async function repair(
  control: RebuildContext,
  comparison: GtidComparison,
  found: ErrantSearchResult,
): Promise<string | null> {
  const keepDirectory = (control.options.provision ?? control.allowed)?.keepDirectory;
  if (!found.errant.isHarmless || keepDirectory === undefined) return null;
  const before = await replicaStatus((sql) => runQuery(control, sql));
  return resetGtids(control, comparison, { found, keepDirectory }).catch(async (error: unknown) => {
    // Replication is restarted after a failure, because a MySQL replica streams in spite of its errant transactions,
    // and commits may be waiting for it.
    const wasStreaming = before?.["Slave_IO_Running"] === "Yes" && before["Slave_SQL_Running"] === "Yes";
    if (wasStreaming && readMetadata(control.options.dataDirectory).upstream !== null && !control.signal.aborted)
      await runQuery(control, "START REPLICA").catch(() => {});
    throw error;
  });
}

function resetGtids(
  control: RebuildContext,
  comparison: GtidComparison,
  { found, keepDirectory }: { found: ErrantSearchResult; keepDirectory: string },
): Promise<string | null> {
  return control.withExtraConnection(async (connection) => {
    const locked: Control = { ...control, connection };
    await stopAndLock(locked);
    const difference = await compareWithPrimary(comparison);
    if (difference?.gtids !== found.difference.gtids)
      throw new Refusal(
        CLONE_FAILED,
        "it has written further transactions meanwhile: stop what writes there, and try again",
      );
    const obstacle = await difference.findBlocker(locked);
    if (obstacle !== null) {
      control.options.log.warn({ obstacle }, "its errant transactions changed no data, and it still needs a copy");
      return null;
    }
    const savedLogDirectory = join(keepDirectory, directoryTimestamp());
    try {
      await control.saving?.register(savedLogDirectory);
      makeDirectory(savedLogDirectory);
      await saveLogFiles(found.files, savedLogDirectory);
    } catch (error) {
      const remedy = "make that directory writable and give it room, or change server.keep_directory";
      throw new Refusal(
        CLONE_FAILED,
        `its binary log cannot be saved in ${keepDirectory} (${String(error)}): ${remedy}`,
      );
    }
    await assertOk(control.mayReplace());
    if (!connection.isUp)
      throw new Refusal(CLONE_FAILED, "the session that held its read lock was terminated: try again");
    updateMetadata(control.options.dataDirectory, { upstream: null });
    await difference.reset(locked).catch((error: unknown) => {
      throw isServerError(error)
        ? new Refusal(CLONE_FAILED, `its GTIDs were not reset: ${String(error)}`)
        : gtidsLostError(error);
    });
    await difference.restore(locked).catch((error: unknown) => {
      throw gtidsLostError(error);
    });
    return `${ONLY_GTIDS_RESET}, because no data was changed by its ${formatErrant(found.errant)}. Their binary log is kept in ${savedLogDirectory}`;
  });
}

/**
 * Stops replication and takes the global read lock. Until the session ends nobody can commit, not even an
 * administrator.
 */
async function stopAndLock(control: Control): Promise<void> {
  await assertReadOnly(control, ALREADY_PRIMARY);
  await runQuery(control, "STOP REPLICA");
  await runQuery(control, `SET SESSION lock_wait_timeout = ${LOCK_TIMEOUT_S}`);
  await runQuery(control, "FLUSH TABLES WITH READ LOCK").catch((error: unknown) => {
    throw new Refusal(
      CLONE_FAILED,
      `it cannot be locked (${String(error)}): end the long queries there, and try again`,
    );
  });
}

function gtidsLostError(error: unknown): Refusal {
  return new Refusal(CLONE_STUCK, `its data is unchanged, but its GTIDs are lost (${String(error)}): provision it`);
}
