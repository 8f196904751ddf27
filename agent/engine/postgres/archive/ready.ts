/**
 * Archives what a former primary has left. A standby with `archive_mode = on` archives nothing, and removes segments
 * that were never archived: the archive would have a hole where the reign ended.
 *
 * The agent runs the server's own command, file by file in the server's order, while the server already streams from
 * its successor. When the server is promoted again, its own archiver continues.
 */
import { existsSync, readdirSync, renameSync } from "node:fs";
import { join } from "node:path";
import { archiveOf } from "./command.ts";
import { findOrLeaveOut } from "./different.ts";
import type { Control } from "../connection/control.ts";
import { Deadline } from "../../../os/deadline.ts";
import { writeDurably } from "../../../os/files.ts";
import { lastOutput } from "../../../os/programs.ts";
import { until } from "../../../os/wait.ts";

const RETRY_MS = 10_000;
const ALL_MS = 600_000;
const READY = ".ready";
const DONE = ".done";

type Archiving = Pick<Control, "options" | "signal">;

/** The archiving under way for each data directory. A newer one replaces an older one. */
const current = new Map<string, symbol>();

/** Begins in the background; never waits, and never throws. Spec: FENCE-1, SLOT-2 */
export function archiveWhatIsLeft(archiving: Archiving): void {
  const { dataDirectory, log } = archiving.options;
  const own = Symbol(dataDirectory);
  current.set(dataDirectory, own);
  const isWanted = () => !archiving.signal.aborted && current.get(dataDirectory) === own;
  archiveAll(archiving, isWanted)
    .catch((error: unknown) => log.warn({ error: String(error) }, "what the former primary has left is not archived"))
    .finally(() => current.get(dataDirectory) === own && current.delete(dataDirectory));
}

/** From now on the server archives by itself. A command under way is not interrupted. */
export function leaveArchiving(dataDirectory: string): void {
  current.delete(dataDirectory);
}

async function archiveAll({ options }: Archiving, isWanted: () => boolean): Promise<void> {
  const { dataDirectory, log } = options;
  if (readyFiles(dataDirectory).length === 0) return;
  const archive = await archiveOf(options);
  if (!archive) return;
  const deadline = new Deadline(ALL_MS);
  let hasFailed = false;
  await until({ everyMs: () => (hasFailed ? RETRY_MS : 0), ref: false }, async () => {
    const [file] = readyFiles(dataDirectory);
    if (!isWanted() || deadline.isOver || file === undefined) return true;
    const ended = await archive.store(file);
    // The successor may have archived the file. A command that never overwrites a file would then fail for ever.
    const stored = ended.ok ? "same" : await findOrLeaveOut(options, archive, file);
    hasFailed = stored === "absent";
    if (!hasFailed) return markDone(dataDirectory, file);
    return log.warn({ file, said: lastOutput(ended) }, "archive_command fails for what the former primary has left");
  });
}

/** Timeline histories first, then segments in the order of the log. Skips files that the server has removed. */
function readyFiles(dataDirectory: string): string[] {
  const wal = join(dataDirectory, "pg_wal");
  const files = readdirSync(join(wal, "archive_status"))
    .filter((name) => name.endsWith(READY))
    .map((name) => name.slice(0, -READY.length))
    .filter((name) => existsSync(join(wal, name)));
  const rank = (name: string) => (name.endsWith(".history") ? 0 : 1);
  return files.toSorted((a, b) => rank(a) - rank(b) || (a < b ? -1 : 1));
}

/** Whether the file waits for the archiver. */
export function isReady(dataDirectory: string, file: string): boolean {
  return existsSync(statusOf(dataDirectory, file) + READY);
}

export function markDone(dataDirectory: string, file: string): void {
  const status = statusOf(dataDirectory, file);
  if (existsSync(status + READY)) renameSync(status + READY, status + DONE);
}

/**
 * Has the server's own archiver copy a file. False if it waits for that already, or is gone. The last segment that a
 * standby has received may have no status, and would get one only from a later checkpoint.
 */
export function markReady(dataDirectory: string, file: string): boolean {
  const status = statusOf(dataDirectory, file);
  if (isReady(dataDirectory, file) || !existsSync(join(dataDirectory, "pg_wal", file))) return false;
  if (existsSync(status + DONE)) renameSync(status + DONE, status + READY);
  else writeDurably(status + READY, "");
  return true;
}

function statusOf(dataDirectory: string, file: string): string {
  return join(dataDirectory, "pg_wal", "archive_status", file);
}
