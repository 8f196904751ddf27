/** Copies complete transactions from the server's binary log into the archive, and remembers its position in both. */
import { randomBytes } from "node:crypto";
import { stat } from "node:fs/promises";
import type { GtidState } from "./format.ts";
import { digestsMatch } from "./history.ts";
import { appendRange, LogFile, type LogReadOptions, type Transaction } from "./log-file.ts";
import { type Batch, mergeWithSmaller, type WrittenFile } from "./merges.ts";
import { MAX_AHEAD_MS, type Segment, UNKNOWN_DIGEST } from "./names.ts";
import { Damaged, isMissing, type ArchiveStore } from "./store.ts";

/**
 * A new archived file is started when the current one is full, or has been appended to for FILE_MS.
 */
const FILE_MS = 86_400_000;

/** The transactions to copy: the positions greater than `after`, up to and including `last`. */
export interface WantedRange {
  after: number;
  last: number;
  timelineAt: (position: number) => number;
  /**
   * The digest of the GTIDs that the log must have at `after`. If it is null, the copy may begin at any position and
   * may leave a gap.
   */
  digest: string | null;
  /** For a primary: the file that reaches the end of the log records this time, as `confirm` does. */
  currentWallMs?: number | null;
}

/**
 * `more`: an archived file is complete, and the next call continues. `end`: the end of the log was reached. `stopped`:
 * the log has no more of the wanted transactions.
 */
export type CopyOutcome = "more" | "end" | "stopped";

export interface BinlogSource {
  /** The files of the server's log, oldest first. */
  files: string[];
  reading: LogReadOptions;
  /** The timeline on which this server writes as the primary, or null if it is not the primary. */
  reign: number | null;
}

interface Cursor {
  file: LogFile;
  state: GtidState;
}

export interface CopierOptions {
  host: string;
  isCompressed: boolean;
  /** Tests give these in place of the store's. */
  fileBytes?: number | undefined;
  canAppend?: boolean | undefined;
}

export class Copier {
  /** The number of writes to the archive so far. */
  writes = 0;
  readonly #store: ArchiveStore;
  readonly #options: CopierOptions;
  readonly #fileBytes: number;
  readonly #canAppend: boolean;
  #cursor: Cursor | null = null;
  /**
   * The archived file that is being appended to. It ends at the current read position in the server's log. Only the
   * process that created a file appends to it.
   */
  #openSegment: WrittenFile | null = null;
  /** The batch is kept after a failed write, so that the log is not read again and again while the disk is full. */
  #batch: Batch | null = null;

  constructor(store: ArchiveStore, options: CopierOptions) {
    this.#store = store;
    this.#options = options;
    this.#fileBytes = options.fileBytes ?? store.fileBytes;
    this.#canAppend = options.canAppend ?? store.canAppend;
  }

  /** The GTIDs up to the point that has been read, or null if no log file is open. */
  get state(): GtidState | null {
    return this.#cursor?.state ?? null;
  }

  async copy(source: BinlogSource, want: WantedRange): Promise<CopyOutcome> {
    if (this.#batch && this.#batch.next.last >= want.after) {
      await this.#write();
      return "more";
    }
    if (this.#batch) await this.close();
    await this.#seek(source, want);
    while (this.#cursor) {
      const { file, state } = this.#cursor;
      const collector = this.#createCollector(this.#cursor, source, want);
      const end = await file.scan(collector.take);
      const batch = this.#batch;
      const later = source.files.slice(source.files.indexOf(file.path) + 1);
      if (batch) batch.next.lastDigest = state.digest();
      if (batch && want.currentWallMs && end === "end" && later.length === 0)
        batch.next.currentWallMs = want.currentWallMs;
      await this.#write();
      if (end === "declined") return collector.outcome();
      if (later.length > 0) await this.#openFirstReadable(later, source.reading);
      else if (end === "end") return "end";
      else throw new Error(`${file.path} is damaged behind byte ${file.offset}: run FLUSH BINARY LOGS on this server`);
      if (batch) return "more";
    }
    return "stopped";
  }

  /**
   * Records that the archive has everything that the server had logged at `currentWallMs`. The time is part of an
   * archived file's name, so this renames the open file, or else writes a file without transactions.
   */
  async confirm(currentWallMs: number): Promise<void> {
    if (this.#cursor === null || this.#openSegment?.segment.currentWallMs === currentWallMs) return;
    // In a bucket, a rename would copy the whole file.
    if (this.#openSegment && this.#canAppend) {
      const { segment } = this.#openSegment;
      this.#openSegment.segment = await this.#store.rename(segment, { currentWallMs }).catch((error: unknown) => {
        this.#openSegment = null;
        throw error;
      });
      return;
    }
    const { state } = this.#cursor;
    this.#startNewFile(this.#cursor, state, state.digest()).next.currentWallMs = currentWallMs;
    await this.#write();
  }

  /**
   * Must be called with each new listing of the archive. It stops appending to a file that was deleted or found
   * damaged.
   */
  async checkListing(segments: readonly Segment[]): Promise<void> {
    const id = this.#openSegment?.segment.id;
    if (id !== undefined && !segments.some((segment) => segment.id === id && !segment.isDamaged)) await this.close();
  }

  async close(): Promise<void> {
    const file = this.#cursor?.file;
    [this.#cursor, this.#openSegment, this.#batch] = [null, null, null];
    await file?.close();
  }

  #createCollector(cursor: Cursor, { reign }: BinlogSource, want: WantedRange) {
    const { state } = cursor;
    const limit = this.#fileBytes;
    let outcome: CopyOutcome = "stopped";
    const decline = (reason: CopyOutcome): false => {
      outcome = reason;
      return false;
    };
    const take = (transaction: Transaction): boolean => {
      const next = state.after(transaction.gtid);
      const wanted = want.timelineAt(next.position);
      const isEarlier = state.position < want.after && next.position <= want.after;
      if (!this.#batch && (isEarlier || (want.digest === null && next.timeline < wanted))) {
        this.#openSegment = null;
        state.add(transaction.gtid);
        return true;
      }
      // Detects a jump in the sequence numbers that may hide a missing transaction. A jump within this server's own
      // reign is harmless, because a MariaDB primary may skip numbers. Spec: BINLOG-3
      const isJump = next.position > state.position + 1 && (state.timeline !== reign || next.timeline !== reign);
      const after = isJump ? next.position - 1 : state.position;
      if (after >= want.last || next.timeline !== wanted) return decline("stopped");
      const isNewFile = isJump || next.timeline !== state.timeline;
      if (this.#batch && (isNewFile || this.#batch.bytes >= limit)) return decline("more");
      if (!this.#batch) {
        const digest = isJump ? UNKNOWN_DIGEST : state.digest();
        const continuesArchive =
          want.digest === null || after < want.after || (after === want.after && digestsMatch(digest, want.digest));
        if (!continuesArchive) return decline("stopped");
        const open = this.#openSegment;
        if (open && (isNewFile || open.bytes >= limit || performance.now() - open.sinceMs >= FILE_MS))
          this.#openSegment = null;
        if (open && this.#openSegment && this.#canAppend)
          this.#batch = { head: null, ranges: [], bytes: open.bytes, next: { ...open.segment } };
        else this.#startNewFile(cursor, { timeline: next.timeline, position: after }, digest);
      }
      const batch = this.#batch as Batch;
      appendRange(batch.ranges, transaction);
      batch.bytes += transaction.to - transaction.from;
      batch.next.last = next.position;
      const nowMs = Date.now();
      if (transaction.wallMs <= nowMs + MAX_AHEAD_MS)
        batch.next.newestWallMs = Math.max(batch.next.newestWallMs, Math.floor(Math.min(transaction.wallMs, nowMs)));
      state.add(transaction.gtid);
      return true;
    };
    return { take, outcome: () => outcome };
  }

  #startNewFile(
    { file, state }: Cursor,
    { timeline, position }: { timeline: number; position: number },
    digest: string,
  ) {
    const next = {
      id: randomBytes(4).toString("hex"),
      timeline,
      after: position,
      last: position,
      afterDigest: digest,
      lastDigest: digest,
      newestWallMs: 0,
      currentWallMs: 0,
      isCompressed: this.#options.isCompressed,
      isDamaged: false,
    };
    this.#batch = { head: file.buildHeader(state), ranges: [], bytes: 0, next };
    return this.#batch;
  }

  async #write(): Promise<void> {
    const [open, file] = [this.#openSegment, this.#cursor?.file];
    if (!this.#batch || !file) return;
    const { batch, replaced, before } = mergeWithSmaller(this.#batch, this.#canAppend ? null : open, this.#fileBytes);
    const plain = async function* (): AsyncGenerator<Buffer> {
      if (batch.head) yield batch.head;
      yield* file.read(batch.ranges);
    };
    try {
      const target = open && batch.head === null ? open.segment : { partial: `.partial-${this.#options.host}` };
      const segment = await this.#store.write(target, plain(), batch.next);
      this.#openSegment = { ...batch, segment, before, sinceMs: open?.sinceMs ?? performance.now() };
      this.#batch = null;
      this.writes += 1;
      // A file that stays does no harm, and retention deletes it in the end.
      for (const each of replaced) await this.#store.remove(each).catch(() => {});
    } catch (error) {
      if (error instanceof Damaged && this.#openSegment)
        await this.#store.rename(this.#openSegment.segment, { isDamaged: true });
      if (error instanceof Damaged || isMissing(error) || !(await this.#isInLog(file))) await this.close();
      throw error;
    }
  }

  /**
   * Moves the read position in the server's log to or before `want.after`. If the log begins later than that, reading
   * starts at its beginning, but only if `want` allows a gap. Otherwise `#cursor` becomes null.
   */
  async #seek({ files, reading }: BinlogSource, want: WantedRange): Promise<void> {
    const cursor = this.#cursor;
    const isValid =
      cursor !== null &&
      files.includes(cursor.file.path) &&
      (await this.#isInLog(cursor.file)) &&
      cursor.state.covers(reading.format.parse(reading.unlogged, reading.systemId));
    if (isValid && cursor.state.position === want.after) return;
    const index = await findFileBefore(files, want.after, reading);
    if (isValid && cursor.state.position < want.after && files.indexOf(cursor.file.path) >= index) return;
    await this.close();
    if (files.length === 0) return;
    await this.#openFirstReadable(files.slice(index), reading);
    if (want.digest !== null && (this.state?.position ?? 0) > want.after) await this.close();
  }

  /** Continues reading in the first of these log files that can be opened. Rejects if none can. */
  async #openFirstReadable([path = "", ...later]: string[], reading: LogReadOptions): Promise<void> {
    let file: LogFile;
    try {
      file = await LogFile.open(path, reading);
    } catch (error) {
      if (later.length === 0) throw error;
      return this.#openFirstReadable(later, reading);
    }
    const [before, startState] = [this.#cursor, file.head.state];
    const isContinued = before !== null && before.state.covers(startState) && startState.covers(before.state);
    // The events of another log file may have another format, so they go into a new archived file.
    this.#openSegment = null;
    this.#cursor = { file, state: isContinued ? before.state : startState };
    await before?.file.close();
  }

  /**
   * Whether the open file is still part of the server's log. A reset, a rebuild or crash recovery may have replaced or
   * truncated it.
   */
  async #isInLog(file: LogFile): Promise<boolean> {
    return stat(file.path).then(
      (found) => file.isSameFile(found),
      () => false,
    );
  }
}

/**
 * Returns the index of the last file that begins before `position`, or 0 if there is none. Unreadable files are
 * skipped.
 */
async function findFileBefore(files: readonly string[], position: number, reading: LogReadOptions): Promise<number> {
  const readStartPosition = async (path = ""): Promise<number | null> => {
    const file = await LogFile.open(path, reading).catch(() => null);
    await file?.close();
    return file?.head.state.position ?? null;
  };
  if (((await readStartPosition(files[0])) ?? -1) >= position) return 0;
  for (let index = files.length - 1; index > 0; index -= 1)
    if (((await readStartPosition(files[index])) ?? Infinity) < position) return index;
  return 0;
}
