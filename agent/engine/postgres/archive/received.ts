/**
 * Has a new primary archive what a dead one did not. A standby takes each segment that it has received for archived, and
 * so does the primary that it becomes: its next checkpoint would delete what the dead primary's archiver had not reached.
 * So these segments are marked as ready, and the server keeps them until its own archiver has copied them.
 *
 * An archiver works in the order of the log. So the newest segments are looked up first, and the search ends at the
 * first one that the archive has whole. A `restore_command` that always fails finds nothing either, and an archiver that
 * cannot store a file again would stop at it for ever. So where nothing is found, the command must first find what the
 * server itself has archived by now: the history of its timeline, which is always the first.
 */
import { existsSync } from "node:fs";
import { lsnBytes } from "#shared/domain/position.ts";
import { archiveOf, type Archive } from "./command.ts";
import { findOrLeaveOut } from "./different.ts";
import type { Control } from "../connection/control.ts";
import { Deadline } from "../../../os/deadline.ts";
import { historyFile, newestTimeline, TimelineHistories } from "../wal/history.ts";
import { fileOf, segmentBytesOf } from "../wal/extent.ts";
import { inLog, isReady, markDone, markReady, wakeArchiver } from "./status.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { pause, until } from "../../../os/wait.ts";

const LOOK_MS = 200;
const LOOK_AGAIN_MS = { first: 1_000, most: 10_000 };
/** The search takes long where the archive hangs, and until its end the server keeps all its log. */
const SEARCH_MS = 600_000;

type Archiving = Pick<Control, "options" | "signal">;

/** For a server that was just promoted. Settles when the segments are marked; never throws. Spec: SLOT-2 */
export async function archiveReceived(archiving: Archiving): Promise<void> {
  const { log } = archiving.options;
  const warn = (error: unknown) =>
    log.warn({ error: String(error) }, "it is not known whether the archive has all WAL of the last primary");
  try {
    const archive = archiveOf(archiving.options);
    if (!archive?.find) return;
    const files = await markMissing(archiving, archive);
    if (files.length > 0) log.info({ files }, "the server archives what the last primary had not");
    unmarkStored(archiving, files, archive).catch(warn);
    if (files.length > 0) wakeArchiver(archiving.options.dataDirectory);
  } catch (error) {
    warn(error);
  }
}

/** The server's archiver must not try a file whose name is taken in the archive. */
async function unmarkIfStored({ options }: Archiving, archive: Archive, file: string) {
  const found = await findOrLeaveOut(options, archive, inLog(options.dataDirectory, file));
  const stored = found === "in-the-way" ? "absent" : found;
  if (stored !== "absent" && isReady(options.dataDirectory, file)) {
    markDone(options.dataDirectory, file);
    wakeArchiver(options.dataDirectory);
  }
  return stored;
}

async function markMissing(archiving: Archiving, archive: Archive): Promise<string[]> {
  const { dataDirectory } = archiving.options;
  const missing: string[] = [];
  const deadline = new Deadline(SEARCH_MS);
  const mark = () => missing.filter((file) => markReady(dataDirectory, file));
  for (const { file, isHere } of receivedSegments(dataDirectory)) {
    if (archiving.signal.aborted) return [];
    if (deadline.isOver) throw new Error("restore_command has found nothing in time");
    const stored = await unmarkIfStored(archiving, archive, file);
    if (stored === "same") return mark();
    if (stored === "absent" && isHere) missing.push(file);
  }
  if (missing.length === 0) return [];
  const history = historyFile(newestTimeline(dataDirectory));
  const patience = { everyMs: LOOK_MS, deadline, signal: archiving.signal, ref: false };
  if (!(await until(patience, () => !isReady(dataDirectory, history)))) {
    if (archiving.signal.aborted) return [];
    throw new Error("the server archives nothing");
  }
  if ((await archive.find?.(inLog(dataDirectory, history))) === "same") return mark();
  throw new Error("restore_command finds nothing there");
}

/**
 * An archive that does not answer seems to lack everything. A command that never overwrites a file would then fail for
 * ever for what is there, and nothing would be archived after it.
 */
async function unmarkStored(archiving: Archiving, marked: string[], archive: Archive): Promise<void> {
  const left = () => marked.filter((file) => isReady(archiving.options.dataDirectory, file));
  const everyMs = (before: number) => Math.min(LOOK_AGAIN_MS.first * 2 ** before, LOOK_AGAIN_MS.most);
  await until({ everyMs, signal: archiving.signal, ref: false }, async (before) => {
    for (const file of before > 0 ? left() : [])
      if (!archiving.signal.aborted) await unmarkIfStored(archiving, archive, file);
    return left().length === 0;
  });
}

interface Segment {
  file: string;
  /** Whether it is still on this disk. */
  isHere: boolean;
}

/** The whole segments before the one in which this reign began, newest first, and the first that is gone from here. */
function receivedSegments(dataDirectory: string): Segment[] {
  const timeline = newestTimeline(dataDirectory);
  const history = new TimelineHistories(dataDirectory).before(timeline);
  const fork = history.at(-1);
  const bytes = segmentBytesOf(dataDirectory, timeline);
  if (!fork || bytes === null) return [];
  const end = { engine: "postgres" as const, systemId: "", timeline, lsn: fork.endLsn, history };
  const segments: Segment[] = [];
  for (let number = Math.floor(Number(lsnBytes(fork.endLsn)) / bytes) - 1; number >= 0; number -= 1) {
    const file = fileOf(end, number, bytes);
    const isHere = existsSync(inLog(dataDirectory, file));
    segments.push({ file, isHere });
    if (!isHere) break;
  }
  return segments;
}

// Keeps the log of a standby that is being promoted, until it is known what of it the archive lacks. PostgreSQL itself
// begins a checkpoint right after a promotion, which deletes all log that counts as archived.

/** Clients wait for the promotion. But a slot that comes after the first checkpoint has begun holds nothing of the last primary's. */
const TIMEOUT_MS = 2_000;
const HOLD_MS = 5_000;
/** No member's slot has such a name (`slotOf`). */
const SLOT = "log_for_archive";

/**
 * Holds all log from the newest restart point on, until `connection` is discarded: a temporary slot ends with its
 * session. Never rejects, because a server without a free slot is promoted all the same.
 */
export async function holdLog(connection: ServerConnection): Promise<void> {
  const held = connection
    .askWithin(`SELECT pg_create_physical_replication_slot('${SLOT}', true, true)`, HOLD_MS)
    .catch(() => {});
  await Promise.race([held, pause(TIMEOUT_MS, { ref: false })]);
}
