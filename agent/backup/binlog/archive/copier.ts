/** Copies complete transactions from the server's binary log into the archive, and remembers its position in both. */
import { randomBytes } from "node:crypto";
import { stat } from "node:fs/promises";
import type { GtidState } from "./format.ts";
import { fits } from "./history.ts";
import { extend, LogFile, type Range, type Reading, type Transaction } from "./log-file.ts";
import { AHEAD_MS, type Segment, UNKNOWN_DIGEST } from "./names.ts";
import { Damaged, isMissing, type Store } from "./store.ts";

/** A file is closed when it holds this much of the log, or when it has been written for this long. */
const FILE_BYTES = 128 * 1_048_576;
const FILE_MS = 86_400_000;

/** The transactions to copy: the positions greater than `after`, up to and including `last`. */
export interface Want {
  after: number;
  last: number;
  timelineAt: (position: number) => number;
  /**
   * The digest of the GTIDs that the log must have at `after`. If it is null, the copy may begin at any position and
   * may leave a gap.
   */
  digest: string | null;
}

/**
 * `more`: an archived file is complete, and the next call continues. `end`: the end of the log was reached. `stopped`:
 * the log has no more of the wanted transactions.
 */
export type Outcome = "more" | "end" | "stopped";

export interface Source {
  /** The files of the server's log, oldest first. */
  files: string[];
  reading: Reading;
  /** The timeline that this server is writing as the primary, or null if it is not the primary. */
  reign: number | null;
}

/** Transactions that were read and are not written yet. */
interface Batch {
  /** The header of a new file, or null if the transactions are appended to the open file. */
  head: Buffer | null;
  ranges: Range[];
  bytes: number;
  next: Omit<Segment, "bytes" | "crc">;
}

interface Cursor {
  file: LogFile;
  state: GtidState;
}

export class Copier {
  /** The number of writes to the archive so far. */
  writes = 0;
  readonly #store: Store;
  readonly #options: { host: string; isCompressed: boolean; fileBytes?: number | undefined };
  #cursor: Cursor | null = null;
  /** The archived file that ends at the cursor. Only the process that has made a file appends to it. */
  #open: { segment: Segment; plainBytes: number; sinceMs: number } | null = null;
  /** The batch is kept after a failed write, so that the log is not read again and again while the disk is full. */
  #batch: Batch | null = null;

  constructor(store: Store, options: { host: string; isCompressed: boolean; fileBytes?: number | undefined }) {
    this.#store = store;
    this.#options = options;
  }

  /** The GTIDs up to the point that has been read, or null if no log file is open. */
  get state(): GtidState | null {
    return this.#cursor?.state ?? null;
  }

  async copy(source: Source, want: Want): Promise<Outcome> {
    if (this.#batch && this.#batch.next.last >= want.after) {
      await this.#write();
      return "more";
    }
    if (this.#batch) await this.close();
    await this.#seek(source, want);
    while (this.#cursor) {
      const { file, state } = this.#cursor;
      const decide = this.#decider(this.#cursor, source, want);
      const end = await file.scan(decide.take);
      const batch = this.#batch;
      if (batch) batch.next.lastDigest = state.digest();
      await this.#write();
      if (end === "declined") return decide.outcome();
      const later = source.files.slice(source.files.indexOf(file.path) + 1);
      if (later.length > 0) await this.#enter(later, source.reading);
      else if (end === "end") return "end";
      else throw new Error(`${file.path} is damaged behind byte ${file.place}: run FLUSH BINARY LOGS on this server`);
      if (batch) return "more";
    }
    return "stopped";
  }

  /**
   * Records that the server's log ended at the cursor at this time. On an idle server this only renames the open file.
   */
  async confirm(currentWallMs: number): Promise<void> {
    if (this.#cursor === null) return;
    if (this.#open) {
      const { segment } = this.#open;
      this.#open.segment = await this.#store.rename(segment, { currentWallMs }).catch((error: unknown) => {
        this.#open = null;
        throw error;
      });
      return;
    }
    const { state } = this.#cursor;
    this.#begin(this.#cursor, state, state.digest()).next.currentWallMs = currentWallMs;
    await this.#write();
  }

  /**
   * Must be called with each new listing of the archive. It stops appending to a file that was deleted or found
   * damaged.
   */
  async notice(segments: readonly Segment[]): Promise<void> {
    const id = this.#open?.segment.id;
    if (id !== undefined && !segments.some((segment) => segment.id === id && !segment.isDamaged)) await this.close();
  }

  async close(): Promise<void> {
    const file = this.#cursor?.file;
    [this.#cursor, this.#open, this.#batch] = [null, null, null];
    await file?.close();
  }

  #decider(cursor: Cursor, { reign }: Source, want: Want) {
    const { state } = cursor;
    const limit = this.#options.fileBytes ?? FILE_BYTES;
    let outcome: Outcome = "stopped";
    const decline = (why: Outcome): false => {
      outcome = why;
      return false;
    };
    const take = (transaction: Transaction): boolean => {
      const next = state.after(transaction.gtid);
      const wanted = want.timelineAt(next.position);
      const isEarlier = state.position < want.after && next.position <= want.after;
      if (!this.#batch && (isEarlier || (want.digest === null && next.timeline < wanted))) {
        this.#open = null;
        state.add(transaction.gtid);
        return true;
      }
      // A MariaDB primary may skip sequence numbers in its own reign. Anywhere else, a skipped number may be a missing
      // transaction.
      const isJump = next.position > state.position + 1 && (state.timeline !== reign || next.timeline !== reign);
      const after = isJump ? next.position - 1 : state.position;
      if (after >= want.last || next.timeline !== wanted) return decline("stopped");
      const isNewFile = isJump || next.timeline !== state.timeline;
      if (this.#batch && (isNewFile || this.#batch.bytes >= limit)) return decline("more");
      if (!this.#batch) {
        const digest = isJump ? UNKNOWN_DIGEST : state.digest();
        const joins = want.digest === null || after < want.after || (after === want.after && fits(digest, want.digest));
        if (!joins) return decline("stopped");
        const open = this.#open;
        if (open && !isNewFile && open.plainBytes < limit && performance.now() - open.sinceMs < FILE_MS)
          this.#batch = { head: null, ranges: [], bytes: open.plainBytes, next: { ...open.segment } };
        else this.#begin(cursor, { timeline: next.timeline, position: after }, digest);
      }
      const batch = this.#batch as Batch;
      extend(batch.ranges, transaction);
      batch.bytes += transaction.to - transaction.from;
      batch.next.last = next.position;
      const nowMs = Date.now();
      if (transaction.wallMs <= nowMs + AHEAD_MS)
        batch.next.newestWallMs = Math.max(batch.next.newestWallMs, Math.floor(Math.min(transaction.wallMs, nowMs)));
      state.add(transaction.gtid);
      return true;
    };
    return { take, outcome: () => outcome };
  }

  #begin({ file, state }: Cursor, { timeline, position }: { timeline: number; position: number }, digest: string) {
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
    this.#open = null;
    this.#batch = { head: file.headFor(state), ranges: [], bytes: 0, next };
    return this.#batch;
  }

  async #write(): Promise<void> {
    const [batch, file] = [this.#batch, this.#cursor?.file];
    if (!batch || !file) return;
    const plain = async function* (): AsyncGenerator<Buffer> {
      if (batch.head) yield batch.head;
      yield* file.read(batch.ranges);
    };
    try {
      const before = this.#open?.segment ?? { partial: `.partial-${this.#options.host}` };
      const segment = await this.#store.write(before, plain(), batch.next);
      this.#open = { segment, plainBytes: batch.bytes, sinceMs: this.#open?.sinceMs ?? performance.now() };
      this.#batch = null;
      this.writes += 1;
    } catch (error) {
      if (error instanceof Damaged && this.#open) await this.#store.rename(this.#open.segment, { isDamaged: true });
      if (error instanceof Damaged || isMissing(error) || !(await this.#isInLog(file))) await this.close();
      throw error;
    }
  }

  /**
   * Moves the cursor to or before `want.after`, or else to the beginning of the log. The cursor becomes null if the log
   * cannot continue the archive there.
   */
  async #seek({ files, reading }: Source, want: Want): Promise<void> {
    const cursor = this.#cursor;
    const isValid =
      cursor !== null &&
      files.includes(cursor.file.path) &&
      (await this.#isInLog(cursor.file)) &&
      cursor.state.covers(reading.format.parse(reading.unlogged, reading.systemId));
    if (isValid && cursor.state.position === want.after) return;
    const index = await fileBefore(files, want.after, reading);
    if (isValid && cursor.state.position < want.after && files.indexOf(cursor.file.path) >= index) return;
    await this.close();
    if (files.length === 0) return;
    await this.#enter(files.slice(index), reading);
    if (want.digest !== null && (this.state?.position ?? 0) > want.after) await this.close();
  }

  /** Moves the cursor to the first of these files that can be opened. Rejects if none can. */
  async #enter([path = "", ...later]: string[], reading: Reading): Promise<void> {
    let file: LogFile;
    try {
      file = await LogFile.open(path, reading);
    } catch (error) {
      if (later.length === 0) throw error;
      return this.#enter(later, reading);
    }
    const [before, begins] = [this.#cursor, file.head.state];
    const isContinued = before !== null && before.state.covers(begins) && begins.covers(before.state);
    // The events of another log file may have another format, so they go into a new archived file.
    this.#open = null;
    this.#cursor = { file, state: isContinued ? before.state : begins };
    await before?.file.close();
  }

  /**
   * Whether the open file is still part of the server's log. A reset, a rebuild or crash recovery may have replaced or
   * truncated it.
   */
  async #isInLog(file: LogFile): Promise<boolean> {
    return stat(file.path).then(
      (found) => file.isNamed(found),
      () => false,
    );
  }
}

/**
 * Returns the index of the last file that begins before `position`, or 0 if there is none. Unreadable files are
 * skipped.
 */
async function fileBefore(files: readonly string[], position: number, reading: Reading): Promise<number> {
  const beginOf = async (path = ""): Promise<number | null> => {
    const file = await LogFile.open(path, reading).catch(() => null);
    await file?.close();
    return file?.head.state.position ?? null;
  };
  if (((await beginOf(files[0])) ?? -1) >= position) return 0;
  for (let index = files.length - 1; index > 0; index -= 1)
    if (((await beginOf(files[index])) ?? Infinity) < position) return index;
  return 0;
}
