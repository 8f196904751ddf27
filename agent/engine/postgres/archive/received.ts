/**
 * Makes a new primary archive the segments that the failed primary did not. A standby treats every segment that it
 * receives as archived, and still does so after its promotion: its next checkpoint would delete segments that the old
 * primary's archiver never reached. These segments are therefore marked `.ready`, so that the server keeps them until
 * its own archiver has copied them.
 *
 * An archiver works in WAL order. So the search goes from the newest segment backward, and ends at the first one that
 * is complete in the archive. A broken `restore_command` also finds nothing, and an archiver that cannot overwrite
 * files would then be stuck forever. So if no segment is found, the command must first prove that it works: it must
 * find the new timeline's history file, which the server always archives first.
 *
 * If it does not find that file, no segment is marked, and the agent's log says so. A standby deletes WAL that it has
 * applied, whether it is archived or not, so the new primary has only what its last restartpoint and `wal_keep_size`
 * have left. Spec: SLOT-2
 */
import { existsSync } from "node:fs";
import { parseLsn } from "#shared/domain/position.ts";
import { getArchive, type Archive } from "./command.ts";
import { findOrSkipConflict } from "./name-conflict.ts";
import type { Control } from "../connection/control.ts";
import { Deadline } from "../../../os/deadline.ts";
import { historyFile, newestTimeline, TimelineHistories } from "../wal/history.ts";
import { getSegmentFileName, readSegmentBytes } from "../wal/extent.ts";
import { walPath, isReady, markDone, markReady, wakeArchiver } from "./status.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { pause, until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 200;
const RECHECK_MS = { first: 1_000, most: 10_000 };
/**
 * Limits the search for segments that the archive lacks. That search is slow if the archive hangs, and the server
 * retains all its WAL until it ends.
 */
const SEARCH_TIMEOUT_MS = 600_000;

type ArchivingContext = Pick<Control, "options" | "signal">;

/**
 * Call this right after a promotion. Resolves once the missing segments are marked `.ready`, and never rejects.
 * Spec: SLOT-2
 */
export async function archiveReceived(archiving: ArchivingContext): Promise<void> {
  const { log } = archiving.options;
  const warn = (error: unknown) =>
    log.warn({ error: String(error) }, "it is not known whether the archive has all WAL of the last primary");
  try {
    const archive = getArchive(archiving.options);
    if (!archive?.find) return;
    const files = await markMissing(archiving, archive);
    if (files.length > 0) log.info({ files }, "the server archives what the last primary had not");
    unmarkStored(archiving, files, archive).catch(warn);
    if (files.length > 0) wakeArchiver(archiving.options.dataDirectory);
  } catch (error) {
    warn(error);
  }
}

/**
 * Marks the file as done if its name is already taken in the archive, because the server's archiver would fail on it.
 */
async function unmarkIfStored({ options }: ArchivingContext, archive: Archive, file: string) {
  const found = await findOrSkipConflict(options, archive, walPath(options.dataDirectory, file));
  const stored = found === "in-the-way" ? "absent" : found;
  if (stored !== "absent" && isReady(options.dataDirectory, file)) {
    markDone(options.dataDirectory, file);
    wakeArchiver(options.dataDirectory);
  }
  return stored;
}

async function markMissing(archiving: ArchivingContext, archive: Archive): Promise<string[]> {
  const { dataDirectory } = archiving.options;
  const missing: string[] = [];
  const deadline = new Deadline(SEARCH_TIMEOUT_MS);
  const mark = () => missing.filter((file) => markReady(dataDirectory, file));
  for (const { file, isHere } of listReceivedSegments(dataDirectory)) {
    if (archiving.signal.aborted) return [];
    if (deadline.isExpired) throw new Error("restore_command has found nothing in time");
    const stored = await unmarkIfStored(archiving, archive, file);
    if (stored === "same") return mark();
    if (stored === "absent" && isHere) missing.push(file);
  }
  if (missing.length === 0) return [];
  const history = historyFile(newestTimeline(dataDirectory));
  const pollOptions = { everyMs: POLL_EVERY_MS, deadline, signal: archiving.signal, ref: false };
  if (!(await until(pollOptions, () => !isReady(dataDirectory, history)))) {
    if (archiving.signal.aborted) return [];
    throw new Error("the server archives nothing");
  }
  if ((await archive.find?.(walPath(dataDirectory, history))) === "same") return mark();
  throw new Error("restore_command finds nothing there");
}

/**
 * Keeps checking whether the marked files are in the archive after all, since an unreachable archive appears to have no
 * files. A command that never overwrites a file would fail forever on such a file, and nothing later would be archived.
 * Spec: SLOT-2
 */
async function unmarkStored(archiving: ArchivingContext, marked: string[], archive: Archive): Promise<void> {
  const listRemaining = () => marked.filter((file) => isReady(archiving.options.dataDirectory, file));
  const everyMs = (attempt: number) => Math.min(RECHECK_MS.first * 2 ** attempt, RECHECK_MS.most);
  await until({ everyMs, signal: archiving.signal, ref: false }, async (attempt) => {
    for (const file of attempt > 0 ? listRemaining() : [])
      if (!archiving.signal.aborted) await unmarkIfStored(archiving, archive, file);
    return listRemaining().length === 0;
  });
}

interface ReceivedSegment {
  file: string;
  /** Whether the segment is still in `pg_wal`. */
  isHere: boolean;
}

/**
 * Lists the complete segments before the one in which this reign began, newest first. The list ends with the first
 * segment that is no longer in `pg_wal`.
 */
function listReceivedSegments(dataDirectory: string): ReceivedSegment[] {
  const timeline = newestTimeline(dataDirectory);
  const history = new TimelineHistories(dataDirectory).ancestors(timeline);
  const fork = history.at(-1);
  const bytes = readSegmentBytes(dataDirectory, timeline);
  if (!fork || bytes === null) return [];
  const end = { engine: "postgres" as const, systemId: "", timeline, lsn: fork.endLsn, history };
  const segments: ReceivedSegment[] = [];
  for (let number = Math.floor(Number(parseLsn(fork.endLsn)) / bytes) - 1; number >= 0; number -= 1) {
    const file = getSegmentFileName(end, number, bytes);
    const isHere = existsSync(walPath(dataDirectory, file));
    segments.push({ file, isHere });
    if (!isHere) break;
  }
  return segments;
}

// A standby that is being promoted must retain its WAL until it is known which segments the archive is missing.
// PostgreSQL starts a checkpoint right after a promotion, which deletes all WAL that counts as archived.

/**
 * How long the promotion waits for the temporary slot that retains the WAL. The wait is short because clients are
 * waiting too. But some wait is needed: a slot created after the first checkpoint has begun retains none of the old
 * primary's WAL.
 */
const SLOT_WAIT_MS = 2_000;
const SLOT_QUERY_TIMEOUT_MS = 5_000;
/** This cannot collide with the name of a member's slot. */
const SLOT = "log_for_archive";

/**
 * Retains all WAL from the latest restartpoint on, until `connection` is discarded: a temporary slot ends with its
 * session. Never rejects, because a server without a free slot must still be promoted.
 *
 * A standby that is promoted without a connection (CHOOSE-8) may delete WAL at its first checkpoint, before its agent
 * knows that the archive lacks it. Only `wal_keep_size` and existing slots keep it then. Spec: SLOT-2
 */
export async function retainWal(connection: ServerConnection): Promise<void> {
  const held = connection
    .queryWithin(`SELECT pg_create_physical_replication_slot('${SLOT}', true, true)`, SLOT_QUERY_TIMEOUT_MS)
    .catch(() => {});
  await Promise.race([held, pause(SLOT_WAIT_MS, { ref: false })]);
}
