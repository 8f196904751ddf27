/**
 * Archives the WAL that an old primary left unarchived. A standby with `archive_mode = on` archives nothing and removes
 * segments that were never archived, so the archive would have a gap at the end of the reign.
 *
 * The agent runs the server's `archive_command` in the background, one file at a time in the server's order. If the
 * server is promoted again, its own archiver takes over. Only segments that end at or before the fork are archived. The
 * fork is the point at which the successor's timeline begins. The agent learns it from the successor's history file in
 * the archive, or from the order to rebuild. Spec: SLOT-2
 */
import { once } from "node:events";
import { existsSync } from "node:fs";
import type { LogPoint } from "#shared/domain/messages.ts";
import { type Archive, getArchive } from "./command.ts";
import { storeEach, storeOnce } from "./name-conflict.ts";
import { isOnLineage } from "./lineage.ts";
import { spool } from "./spool.ts";
import { walPath, markDone, listReadyFiles } from "./status.ts";
import type { Control } from "../connection/control.ts";
import { until } from "../../../os/wait.ts";
import type { PostgresOptions } from "../options.ts";
import { readSegmentBytes } from "../wal/extent.ts";
import { TimelineHistories } from "../wal/history.ts";

const RETRY_MS = 10_000;
/** A rebuild waits no longer than this for one file. */
const REBUILD_FILE_TIMEOUT_MS = 10_000;

type ArchivingContext = Pick<Control, "options" | "signal">;
/**
 * Whether a file in this server's `pg_wal` has survived the failover, that is, belongs to the current primary's
 * timeline history.
 */
export type SurvivingWalFilter = (file: string) => boolean;

/** The running archiving job of each data directory. A new job replaces the previous one. */
const runningJobs = new Map<string, AbortController>();

/**
 * Starts archiving the `.ready` files in the background, and never blocks or throws. By default every file is archived,
 * because a server that is allowed to follow the primary has no diverged WAL. Spec: FENCE-1, SLOT-2
 */
export function archiveLeftoverWal(archiving: ArchivingContext, survives: SurvivingWalFilter = () => true): void {
  const { dataDirectory, log } = archiving.options;
  const controller = new AbortController();
  stopArchivingLeftoverWal(dataDirectory);
  runningJobs.set(dataDirectory, controller);
  archiveAll({ ...archiving, signal: AbortSignal.any([archiving.signal, controller.signal]) }, survives)
    .catch((error: unknown) =>
      log.warn({ error: String(error) }, "the old primary's remaining WAL could not be archived"),
    )
    .finally(() => runningJobs.get(dataDirectory) === controller && runningJobs.delete(dataDirectory));
}

export function isArchivingLeftoverWal(dataDirectory: string): boolean {
  return runningJobs.has(dataDirectory);
}

/**
 * Stops the background job, because the server archives by itself from now on. A running command is not interrupted,
 * since that would leave a truncated file.
 */
export function stopArchivingLeftoverWal(dataDirectory: string): void {
  runningJobs.get(dataDirectory)?.abort();
  runningJobs.delete(dataDirectory);
}

async function archiveAll({ options, signal }: ArchivingContext, survives: SurvivingWalFilter): Promise<void> {
  const { dataDirectory, log } = options;
  const listRemaining = () => listReadyFiles(dataDirectory).filter(survives);
  await until({ everyMs: RETRY_MS, signal, ref: false }, async () => {
    const archive = listRemaining().length === 0 ? null : getArchive(options);
    if (!archive) return true;
    // If the archive hangs, the next restartpoint could remove the segments before they are archived. So they are
    // copied to the spool directory (see `spool.ts`).
    const spoolRemaining = async (): Promise<void> => {
      try {
        await spool(options, listRemaining());
      } catch (error) {
        // This runs from a timer, so it must not throw, even if the data directory is gone.
        log.warn(String(error));
      }
    };
    const timer = setTimeout(() => void spoolRemaining(), RETRY_MS).unref();
    const failure = await archiveEach(options, archive, listRemaining(), {
      signal,
      onStored: () => timer.refresh(),
    }).finally(() => clearTimeout(timer));
    if (failure === null) return true;
    log.warn(failure, "archive_command fails for the old primary's remaining WAL");
    await spoolRemaining();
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
    const path = walPath(options.dataDirectory, file);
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
function segmentsBeforeFork(dataDirectory: string, { timeline, lsn }: LogPoint): SurvivingWalFilter {
  const segmentBytes = readSegmentBytes(dataDirectory, timeline);
  const history = [...new TimelineHistories(dataDirectory).ancestors(timeline), { timeline, endLsn: lsn }];
  // The filter gets a lineage that continues on timeline 0 after the fork. That timeline does not exist, so no file
  // after the fork matches.
  return (file) => segmentBytes !== null && isOnLineage({ timeline: 0, history, segmentBytes }, file);
}

/**
 * Saves the unarchived WAL before the data directory is replaced. It archives the segments before `fork` as long as
 * that makes quick progress, and copies the rest of them to the spool directory. Without a `fork` it is not known yet
 * which WAL has diverged, so everything goes to the spool. Rejects if that copy fails. Spec: SLOT-2
 */
export async function saveLeftoverWal(
  { options, signal, deadline }: Pick<Control, "options" | "signal" | "deadline">,
  fork: LogPoint | null,
): Promise<void> {
  const { dataDirectory } = options;
  stopArchivingLeftoverWal(dataDirectory);
  if (!existsSync(walPath(dataDirectory, "archive_status")) || listReadyFiles(dataDirectory).length === 0) return;
  const archive = getArchive(options);
  if (!archive) return;
  const survives = fork ? segmentsBeforeFork(dataDirectory, fork) : () => true;
  const listRemaining = () => listReadyFiles(dataDirectory).filter(survives);
  if (fork && !signal.aborted) {
    const timeout = new AbortController();
    const timer = setTimeout(() => timeout.abort(), REBUILD_FILE_TIMEOUT_MS);
    const onStored = () => {
      timer.refresh();
      deadline.restart();
    };
    const abortSignal = AbortSignal.any([signal, timeout.signal]);
    const archived = archiveEach(options, archive, listRemaining(), { signal: abortSignal, onStored }).catch(
      () => null,
    );
    await Promise.race([archived, once(abortSignal, "abort")]);
    clearTimeout(timer);
    timeout.abort();
  }
  if (!signal.aborted) await spool(options, listRemaining(), () => deadline.restart());
}
