/**
 * Archives the WAL that an old primary left unarchived. A standby with `archive_mode = on` archives nothing and removes
 * segments that were never archived, so the archive would have a gap at the end of the reign.
 *
 * The agent runs the server's `archive_command` in the background, one file at a time in the server's order. If the
 * server is promoted again, its own archiver takes over.
 */
import { once } from "node:events";
import { existsSync } from "node:fs";
import type { LogPoint } from "#shared/domain/messages.ts";
import { type Archive, archiveOf } from "./command.ts";
import { storeEach, storeOnce } from "./different.ts";
import { isOn } from "./line.ts";
import { spool } from "./spool.ts";
import { inLog, markDone, readyFiles } from "./status.ts";
import type { Control } from "../connection/control.ts";
import { until } from "../../../os/wait.ts";
import type { PostgresOptions } from "../options.ts";
import { segmentBytesOf } from "../wal/extent.ts";
import { TimelineHistories } from "../wal/history.ts";

const RETRY_MS = 10_000;
/** A rebuild waits no longer than this for one file. */
const REBUILD_FILE_MS = 10_000;

type Archiving = Pick<Control, "options" | "signal">;
/** Whether a file in this server's `pg_wal` belongs to the surviving timeline history. */
export type Survives = (file: string) => boolean;

/** The running archiving job of each data directory. A new job replaces the previous one. */
const current = new Map<string, AbortController>();

/**
 * Starts archiving in the background, and never blocks or throws. By default every file is archived, because all WAL of
 * a server that may follow the primary has survived. Spec: FENCE-1, SLOT-2
 */
export function archiveWhatIsLeft(archiving: Archiving, survives: Survives = () => true): void {
  const { dataDirectory, log } = archiving.options;
  const own = new AbortController();
  leaveArchiving(dataDirectory);
  current.set(dataDirectory, own);
  archiveAll({ ...archiving, signal: AbortSignal.any([archiving.signal, own.signal]) }, survives)
    .catch((error: unknown) =>
      log.warn({ error: String(error) }, "the old primary's remaining WAL could not be archived"),
    )
    .finally(() => current.get(dataDirectory) === own && current.delete(dataDirectory));
}

export function isArchivingWhatIsLeft(dataDirectory: string): boolean {
  return current.has(dataDirectory);
}

/**
 * Stops the background job, because the server archives by itself from now on. A running command is not interrupted,
 * since that would leave a truncated file.
 */
export function leaveArchiving(dataDirectory: string): void {
  current.get(dataDirectory)?.abort();
  current.delete(dataDirectory);
}

async function archiveAll({ options, signal }: Archiving, survives: Survives): Promise<void> {
  const { dataDirectory, log } = options;
  const left = () => readyFiles(dataDirectory).filter(survives);
  await until({ everyMs: RETRY_MS, signal, ref: false }, async () => {
    const archive = left().length === 0 ? null : archiveOf(options);
    if (!archive) return true;
    // If the archive hangs, the next restartpoint could remove the segments first, so they are copied to the spool.
    const keep = async (): Promise<void> => {
      try {
        await spool(options, left());
      } catch (error) {
        // This runs from a timer, so it must not throw, even if the data directory is gone.
        log.warn(String(error));
      }
    };
    const slow = setTimeout(() => void keep(), RETRY_MS).unref();
    const failure = await archiveEach(options, archive, left(), { signal, onStored: () => slow.refresh() }).finally(
      () => clearTimeout(slow),
    );
    if (failure === null) return true;
    log.warn(failure, "archive_command fails for the old primary's remaining WAL");
    await keep();
    return false;
  });
}

function archiveEach(
  options: PostgresOptions,
  archive: Archive,
  files: string[],
  { signal, onStored }: { signal: AbortSignal; onStored: () => void },
): Promise<{ file: string; said: string } | null> {
  return storeEach(archive, files, async (file) => {
    if (signal.aborted) return null;
    const path = inLog(options.dataDirectory, file);
    const said = existsSync(path) ? await storeOnce(options, archive, path) : null;
    if (said !== null) return said;
    markDone(options.dataDirectory, file);
    onStored();
    return null;
  });
}

/**
 * Selects the segments that end at or before the given fork point, where the surviving history diverges from this
 * server's.
 */
function before(dataDirectory: string, { timeline, lsn }: LogPoint): Survives {
  const segmentBytes = segmentBytesOf(dataDirectory, timeline);
  const history = [...new TimelineHistories(dataDirectory).before(timeline), { timeline, endLsn: lsn }];
  // Timeline 0 does not exist, so no file after the fork matches.
  return (file) => segmentBytes !== null && isOn({ timeline: 0, history, segmentBytes }, file);
}

/**
 * Call this before the data directory is replaced. It archives the remaining WAL as long as that makes quick progress,
 * and spools the rest. Without a `fork` it is not known yet which WAL has survived, so everything is spooled. Rejects
 * if spooling fails. Spec: SLOT-2
 */
export async function saveWhatIsLeft(
  { options, signal, deadline }: Pick<Control, "options" | "signal" | "deadline">,
  fork: LogPoint | null,
): Promise<void> {
  const { dataDirectory } = options;
  leaveArchiving(dataDirectory);
  if (!existsSync(inLog(dataDirectory, "archive_status")) || readyFiles(dataDirectory).length === 0) return;
  const archive = archiveOf(options);
  if (!archive) return;
  const survives = fork ? before(dataDirectory, fork) : () => true;
  const left = () => readyFiles(dataDirectory).filter(survives);
  if (fork && !signal.aborted) {
    const late = new AbortController();
    const slow = setTimeout(() => late.abort(), REBUILD_FILE_MS);
    const onStored = () => {
      slow.refresh();
      deadline.beginAgain();
    };
    const patience = AbortSignal.any([signal, late.signal]);
    const archived = archiveEach(options, archive, left(), { signal: patience, onStored }).catch(() => null);
    await Promise.race([archived, once(patience, "abort")]);
    clearTimeout(slow);
    late.abort();
  }
  if (!signal.aborted) await spool(options, left(), () => deadline.beginAgain());
}
