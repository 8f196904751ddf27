/** Prepares a standby's use of the WAL archive just before its promotion. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn } from "#shared/domain/position.ts";
import { writeConfiguration } from "../files/configuration.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { queryOne, getPollOptions, type Control } from "../connection/control.ts";
import { Deadline } from "../../../os/deadline.ts";
import { createEmptyFile, isInterruptible, blockArchive } from "./restore-command.ts";
import { readSegmentBytes } from "../wal/extent.ts";

// A standby that is about to be promoted is kept away from its archive, so that it finishes recovery with its local
// WAL.
//
// At the end of recovery the server reads the last segment again, and prefers the archive's copy even if that is
// incomplete. A file of the wrong size then terminates the server, and a slow command delays the promotion.

/**
 * If a running `restore_command` takes longer than this, the promotion fails. The server's next start then omits the
 * command.
 */
const COMMAND_TIMEOUT_MS = 2_000;

/**
 * Stops the standby from using its archive. `command` is the running server's `restore_command`. If that is the agent's
 * wrapper (see `restore-command.ts`), it is interrupted at once. Otherwise the setting is cleared in the configuration
 * files. The server rereads those only between two runs of the command, and PostgreSQL 13 keeps the old value even
 * then. `waitForReload` waits until every server process has reloaded the files. Fails with `restore-command-active`.
 *
 * So a PostgreSQL 13 that somebody else has started refuses a freeze until its next start, and may read the archive in
 * a promotion. Spec: CHOOSE-8, FREEZE-2
 */
export async function stopRestoringFromArchive(
  control: Control,
  command: string,
  waitForReload: () => Promise<void>,
): Promise<void> {
  if (command === "") return;
  const { dataDirectory } = control.options;
  if (isInterruptible(command)) return blockArchive(dataDirectory);
  writeConfiguration(dataDirectory, { kind: "frozen" });
  await waitForReload();
  const { value } = await queryOne(control, "SELECT current_setting('restore_command') AS value");
  if (value === "") await waitUntilBetweenCommands(control);
}

const STARTUP_SQL = `
  SELECT (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup' LIMIT 1) AS waits_for,
    pg_last_wal_replay_lsn()::text AS replayed`;

/**
 * Waits until no `restore_command` is running. A startup process that replays WAL, or waits for something else, reloads
 * its settings before it uses the archive again.
 */
async function waitUntilBetweenCommands(control: Control): Promise<void> {
  const timeout = new Deadline(COMMAND_TIMEOUT_MS);
  const first = await queryOne(control, STARTUP_SQL);
  await waitFor("the end of restore_command", getPollOptions(control), async (attempt) => {
    const row = attempt === 0 ? first : await queryOne(control, STARTUP_SQL);
    const waitsFor = row["waits_for"];
    if (typeof waitsFor === "string" && waitsFor !== "RestoreCommand") return true;
    if (row["replayed"] !== first["replayed"]) return true;
    if (!timeout.isExpired) return false;
    throw new Refusal(
      "restore-command-active",
      "restore_command takes too long: the server's next start leaves it out",
    );
  });
}

// The code below marks received segments as archived. A standby does that for each segment when its WAL receiver begins
// the next one, but not if the receiver restarted in between. After a promotion it would archive that segment again. An
// `archive_command` that never overwrites a file, like the manual's example, would then fail forever, and nothing later
// would be archived.

const SEGMENT = /^[0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})$/;

/**
 * Creates the missing `.done` files for the complete segments before `end`, the end of the standby's WAL. Call it only
 * for a standby that is about to be promoted and does not archive during recovery. Spec: SLOT-2
 */
export function markReceivedAsArchived(dataDirectory: string, end: LogPoint): void {
  const bytes = readSegmentBytes(dataDirectory, end.timeline);
  if (bytes === null) return;
  const wal = join(dataDirectory, "pg_wal");
  const statuses = new Set(readdirSync(join(wal, "archive_status")));
  for (const file of readdirSync(wal)) {
    const [, log = "", part = ""] = SEGMENT.exec(file) ?? [];
    if (log === "" || statuses.has(`${file}.done`) || statuses.has(`${file}.ready`)) continue;
    const segmentEnd = Number.parseInt(log, 16) * 2 ** 32 + (Number.parseInt(part, 16) + 1) * bytes;
    if (segmentEnd > Number(parseLsn(end.lsn))) continue;
    createEmptyFile(join(wal, "archive_status", `${file}.done`), dataDirectory);
  }
}
