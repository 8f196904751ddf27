/**
 * Gives a standby the tail: the end of a dead primary's WAL that was never streamed to it.
 *
 * The bytes are written where a WAL receiver would have put them: into the segments in `pg_wal`, after what the standby
 * has received. A standby whose stream has ended looks there for more WAL periodically, and immediately after a reload.
 * An interruption has the same effect as a broken stream: the WAL ends with a partial record.
 *
 * `restore_command` is not used for this. It needs whole segments and a shell for each, and would leave a setting
 * behind that must be removed even after a crash. A freeze also requires that no such command is set. Spec: CHOOSE-10
 */
import { existsSync, fsyncSync, ftruncateSync, renameSync } from "node:fs";
import { join } from "node:path";
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn, formatLsn, type Lsn, type Position } from "#shared/domain/position.ts";
import { syncDirectory, writeAll, openFile } from "#shared/io/write-file.ts";
import { chownToDirectoryOwner } from "../../../os/files.ts";
import type { TailRange } from "../../engine.ts";
import { suspendReplayDelay } from "../files/configuration.ts";
import { LogPages, segmentFile } from "../wal/pages.ts";
import { assertNotCancelled, Refusal, waitFor } from "../../refusal.ts";
import { resumeReplay } from "./resume-replay.ts";
import type { Control } from "../connection/control.ts";
import { ReplayConflicts } from "./replay-conflicts.ts";

/** The size of one request. */
const CHUNK_BYTES = 4 * 1_024 * 1_024;
/** A longer tail is refused, because fetching it would take too long. */
const MAX_TAIL_BYTES = 256 * 1_024 * 1_024;
const POLL_EVERY_MS = 2;
/** The startup process may go to sleep right after a reload, so the reload is repeated after this time. */
const RELOAD_EVERY_MS = 25;
/** The server deletes files with this prefix when it starts. */
const TEMPORARY_FILE = "xlogtemp.interrex";

const STANDBY_SQL = `
  SELECT pg_is_in_recovery() AS in_recovery,
    CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END AS paused,
    EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') AS streams,
    current_setting('recovery_min_apply_delay') <> '0' AS delayed`;

const REPLAY_SQL = "SELECT pg_last_wal_replay_lsn()::text AS replayed";

export interface TailTransfer {
  /** The end of the standby's own WAL. */
  own: Position | null;
  until: LogPoint;
  /** Fetches a range of the WAL. Rejects if it is not available. */
  fetch: (range: TailRange) => Promise<Buffer>;
}

/**
 * Fetches and writes the tail, waits until it is replayed, and returns its length in bytes. Fails with
 * `not-in-recovery`, `replay-paused`, `still-receiving`, `another-timeline`, `tail-too-long`, `tail-not-had`,
 * `tail-differs` or `not-in-time`. Spec: CHOOSE-10
 */
export async function takeTail(control: Control, { own, until, fetch }: TailTransfer): Promise<number> {
  const { isDelayed, isPaused } = await assertCanTakeTail(control);
  if (isPaused) await resumeReplay(control);
  if (own?.timeline !== until.timeline) {
    throw new Refusal("another-timeline", `the tail is of timeline ${until.timeline}: follow that one first`);
  }
  const [from, end] = [Number(parseLsn(own.lsn)), Number(parseLsn(until.lsn))];
  if (from >= end) return 0;
  if (end - from > MAX_TAIL_BYTES) throw new Refusal("tail-too-long", `${end - from} bytes are too many`);
  const pages = LogPages.open(control.options.dataDirectory, own.timeline);
  if (!pages) throw new Refusal("another-timeline", `no segment of timeline ${own.timeline} is there`);
  try {
    const overlap = from % pages.pageBytes;
    const tail = await fetchAll(control, { timeline: own.timeline, from: from - overlap, end, fetch });
    // Two servers can have different WAL at the same LSN, so the part of the page before the tail is compared.
    if (!pages.raw(from - overlap, from).equals(tail.subarray(0, overlap))) {
      throw new Refusal("tail-differs", `what is before ${own.lsn} differs between the two servers' WAL`);
    }
    writeLog(control.options.dataDirectory, pages, { at: from, bytes: tail.subarray(overlap) });
  } finally {
    pages.close();
  }
  // The apply delay must be suspended now, and not only by the promotion, because the fetched WAL counts for the
  // election only once the server has replayed it.
  if (isDelayed) suspendReplayDelay(control.options.dataDirectory);
  await untilReplayed(control, until.lsn);
  return end - from;
}

async function assertCanTakeTail(control: Control): Promise<{ isDelayed: boolean; isPaused: boolean }> {
  const [row] = await control.connection.queryWithin(STANDBY_SQL, control.deadline.remainingMs);
  if (row?.["in_recovery"] !== true) throw new Refusal("not-in-recovery", "the server is a primary");
  if (row["streams"] === true) throw new Refusal("still-receiving", "the server streams: freeze it first");
  return { isDelayed: row["delayed"] === true, isPaused: row["paused"] === true };
}

/**
 * Fetches the WAL from `from` to `end` in chunks. The timeout restarts with each chunk, so over a slow link the
 * transfer may go on for as long as data arrives.
 */
async function fetchAll(
  { deadline, signal }: Control,
  { timeline, from, end, fetch }: { timeline: number; from: number; end: number; fetch: TailTransfer["fetch"] },
): Promise<Buffer> {
  const chunks: Buffer[] = [];
  for (let at = from; at < end;) {
    if (deadline.isExpired) throw new Refusal("not-in-time", "the tail did not come in time");
    assertNotCancelled({ signal });
    const bytes = Math.min(CHUNK_BYTES, end - at);
    const chunk = await orRefuse(
      fetch({ timeline, from: formatLsn(BigInt(at)), bytes, withinMs: deadline.remainingMs }),
    );
    if (chunk.length !== bytes) throw new Refusal("tail-not-had", `${chunk.length} of ${bytes} bytes came`);
    chunks.push(chunk);
    at += bytes;
    deadline.restart();
  }
  return Buffer.concat(chunks);
}

async function orRefuse(chunk: Promise<Buffer>): Promise<Buffer> {
  try {
    return await chunk;
  } catch (error) {
    throw new Refusal("tail-not-had", error instanceof Error ? error.message : String(error));
  }
}

/** Segments are written in order, so that an interruption always leaves a prefix of the tail. */
function writeLog(dataDirectory: string, pages: LogPages, { at, bytes }: { at: number; bytes: Buffer }): void {
  const { segmentBytes, timeline } = pages;
  const directory = join(dataDirectory, "pg_wal");
  for (let done = 0; done < bytes.length;) {
    const address = at + done;
    const offset = address % segmentBytes;
    const part = bytes.subarray(done, done + segmentBytes - offset);
    const path = join(directory, segmentFile(timeline, Math.floor(address / segmentBytes), segmentBytes));
    if (existsSync(path)) writePart(path, "r+", { offset, part });
    else makeSegment(directory, { path, segmentBytes, offset, part });
    done += part.length;
  }
}

/** The segment is renamed into place at its full size, because the server rejects a shorter file. */
function makeSegment(
  directory: string,
  { path, segmentBytes, offset, part }: { path: string; segmentBytes: number; offset: number; part: Buffer },
): void {
  const temporary = join(directory, TEMPORARY_FILE);
  writePart(temporary, "w", { offset, part, segmentBytes });
  renameSync(temporary, path);
  syncDirectory(directory);
}

function writePart(
  path: string,
  flags: "r+" | "w",
  { offset, part, segmentBytes }: { offset: number; part: Buffer; segmentBytes?: number },
): void {
  using file = openFile(path, flags, 0o600);
  if (segmentBytes !== undefined) {
    chownToDirectoryOwner(file.fd, join(path, ".."));
    ftruncateSync(file.fd, segmentBytes);
  }
  writeAll(file.fd, part, offset);
  fsyncSync(file.fd);
}

/**
 * Waits until the server has replayed up to `end`. The timeout restarts while replay advances, because a promotion
 * would have to wait for that replay too. Queries that block replay are terminated, as in a promotion.
 */
async function untilReplayed(control: Control, end: Lsn): Promise<void> {
  const { connection, deadline, signal } = control;
  const conflicts = new ReplayConflicts(control);
  let lastReloadMs = Number.NEGATIVE_INFINITY;
  let before: Lsn | null = null;
  await waitFor("the replay", { everyMs: POLL_EVERY_MS }, async () => {
    const [row] = await connection.queryWithin(REPLAY_SQL, deadline.remainingMs);
    const replayed = String(row?.["replayed"]);
    if (parseLsn(replayed) >= parseLsn(end)) return true;
    assertNotCancelled({ signal });
    if (before !== null && replayed !== before) deadline.restart();
    before = replayed;
    if (deadline.isExpired) throw new Refusal("not-in-time", `${replayed} of ${end} is replayed`);
    if (performance.now() - lastReloadMs >= RELOAD_EVERY_MS) {
      lastReloadMs = performance.now();
      await connection.queryWithin("SELECT pg_reload_conf()", deadline.remainingMs);
    }
    await conflicts.step();
    return false;
  });
}
