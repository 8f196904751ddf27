/**
 * Reads the newest binary log file incrementally while the server runs. When the server dies, clients wait until its
 * log has been read, so little should be left to read by then.
 */
import { stat } from "node:fs/promises";
import { readFileIdentity, listLogFiles } from "./files.ts";

/** The result of reading a file up to some offset. */
export interface LogScan<Held> {
  /** The engine's summary of what the log contains up to `completeTo`. */
  held: Held;
  /** Whether the server closed the file in a clean shutdown. */
  isClosed: boolean;
  /** The offset at which the last complete transaction ends. */
  completeTo: number;
}

/** Continues reading a file where `since` ended. Rejects if the file cannot be read. */
export type ContinueScan<Contents> = (
  file: string,
  since: LogScan<Contents> | null,
  onTransaction: (transaction: NumberedTransaction) => void,
) => Promise<LogScan<Contents>>;

/** The offset in a file at which a transaction begins (`at`), and the last sequence number before it (`after`). */
export interface LogBookmark {
  file: string;
  at: number;
  after: number;
}

/** This many bytes can be read without a noticeable delay. */
const QUICK_READ_BYTES = 8 * 1_048_576;
/** The minimum distance between two bookmarks. */
const BOOKMARK_SPACING_BYTES = 1_048_576;

export class NewestFile<Held> {
  readonly #continueScan: ContinueScan<Held>;
  /**
   * The newest file and the previous one, because the transactions that a replica is missing may begin in the previous
   * file.
   */
  #files: GrowingFile<Held>[] = [];

  constructor(continueScan: ContinueScan<Held>) {
    this.#continueScan = continueScan;
  }

  /** Reads what has been added to the newest file. Call this periodically while the server runs. Never rejects. */
  async readAhead(index: string, dataDirectory: string): Promise<void> {
    const file = await this.#find(index, dataDirectory).catch(() => null);
    if (file?.mayReadAhead) await file.readMore().catch(() => {});
  }

  /** Reads the newest file to its end. Returns null if the log has no file, and rejects if it cannot be read. */
  async read(index: string, dataDirectory: string): Promise<LogScan<Held> | null> {
    return (await this.#find(index, dataDirectory))?.readMore() ?? null;
  }

  /**
   * Whether the unread part of the newest file, or with `isFromStart` all of it, is small enough to read quickly.
   * Rejects if the file cannot be found.
   */
  async isQuickToRead(index: string, dataDirectory: string, isFromStart = false): Promise<boolean> {
    const file = await this.#find(index, dataDirectory);
    return file === null || (await stat(file.path)).size - (isFromStart ? 0 : file.readTo) <= QUICK_READ_BYTES;
  }

  /** Returns where to start searching for the transactions after a sequence number, or null if that is unknown. */
  findBookmarkBefore(sequence: number): LogBookmark | null {
    const bookmarks = this.#files.map((file) => file.bookmarks.findLast(({ after }) => after <= sequence));
    return bookmarks.find((bookmark) => bookmark !== undefined) ?? null;
  }

  /** Call this when the data directory has been replaced. */
  forget(): void {
    this.#files = [];
  }

  /** Returns the reader of the newest file. It does not wait for the reader of an older file, which could take long. */
  async #find(index: string, dataDirectory: string): Promise<GrowingFile<Held> | null> {
    const path = (await listLogFiles(index, dataDirectory)).at(-1);
    if (path === undefined) return null;
    const id = await readFileIdentity(path);
    const [newest] = this.#files;
    if (newest?.id === id) return newest;
    const next = new GrowingFile(id, path, this.#continueScan);
    this.#files = [next, ...(newest && newest.path !== path ? [newest] : [])];
    return next;
  }
}

class GrowingFile<Held> {
  readonly id: string;
  readonly bookmarks: LogBookmark[] = [];
  readonly path: string;
  readonly #continueScan: ContinueScan<Held>;
  #reading: Promise<unknown> = Promise.resolve();
  /** The result of the last successful read. */
  #lastScan: LogScan<Held> | null = null;
  /** False while the file is being read, and after a parse error. */
  mayReadAhead = true;

  constructor(id: string, path: string, continueScan: ContinueScan<Held>) {
    this.id = id;
    this.path = path;
    this.#continueScan = continueScan;
  }

  get readTo(): number {
    return this.#lastScan?.completeTo ?? 0;
  }

  readMore(): Promise<LogScan<Held>> {
    this.mayReadAhead = false;
    const reading = this.#reading
      .catch(() => {})
      .then(async () => {
        this.#lastScan = await this.#continueScan(this.path, this.#lastScan, (transaction) =>
          this.#addBookmark(transaction),
        );
        return this.#lastScan;
      });
    this.#reading = reading;
    reading.then(
      () => (this.mayReadAhead = this.#reading === reading),
      // A system error may be temporary, so reading ahead continues. A parse error is permanent.
      (error: NodeJS.ErrnoException) => (this.mayReadAhead = this.#reading === reading && error.code !== undefined),
    );
    return reading;
  }

  #addBookmark({ sequence, from }: NumberedTransaction): void {
    const last = this.bookmarks.at(-1);
    if (last && from < last.at + BOOKMARK_SPACING_BYTES) return;
    this.bookmarks.push({ file: this.path, at: from, after: sequence - 1 });
  }
}

/** The sequence number of a complete transaction, and its start and end offsets in the file. */
export interface NumberedTransaction {
  sequence: number;
  from: number;
  to: number;
}
