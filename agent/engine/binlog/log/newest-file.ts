/**
 * Reads the newest binary log file incrementally while the server runs. When the server dies, clients wait until its
 * log has been read, so little should be left to read by then.
 */
import { stat } from "node:fs/promises";
import { identityOf, logFiles } from "./files.ts";

/** The result of reading a file up to some offset. */
export interface Reading<Held> {
  /** The engine's summary of what the log contains up to `completeTo`. */
  held: Held;
  /** Whether the server closed the file in a clean shutdown. */
  isClosed: boolean;
  /** The offset at which the last complete transaction ends. */
  wholeTo: number;
}

/** Continues reading a file where `since` ended. Rejects if the file cannot be read. */
export type ReadOn<Held> = (
  file: string,
  since: Reading<Held> | null,
  onTransaction: (one: Numbered) => void,
) => Promise<Reading<Held>>;

/** The offset in a file at which a transaction begins (`at`), and the last sequence number before it (`after`). */
export interface Place {
  file: string;
  at: number;
  after: number;
}

/** This many bytes can be read without a noticeable delay. */
const SOON_READ_BYTES = 8 * 1_048_576;
/** The minimum distance between two bookmarks. */
const PLACES_APART_BYTES = 1_048_576;

export class NewestFile<Held> {
  readonly #readOn: ReadOn<Held>;
  /**
   * The newest file and the previous one, because the transactions that a replica is missing may begin in the previous
   * file.
   */
  #files: GrowingFile<Held>[] = [];

  constructor(readOn: ReadOn<Held>) {
    this.#readOn = readOn;
  }

  /** Call this periodically while the server runs. Never rejects. */
  async readAhead(index: string, dataDirectory: string): Promise<void> {
    const file = await this.#find(index, dataDirectory).catch(() => null);
    if (file?.isAtRest) await file.readOn().catch(() => {});
  }

  /** Reads the newest file to its end. Returns null if the log has no file, and rejects if it cannot be read. */
  async read(index: string, dataDirectory: string): Promise<Reading<Held> | null> {
    return (await this.#find(index, dataDirectory))?.readOn() ?? null;
  }

  /**
   * Whether the unread part of the newest file, or with `isFromStart` all of it, is small enough to read quickly.
   * Rejects if the file cannot be found.
   */
  async isSoonRead(index: string, dataDirectory: string, isFromStart = false): Promise<boolean> {
    const file = await this.#find(index, dataDirectory);
    return file === null || (await stat(file.path)).size - (isFromStart ? 0 : file.readTo) <= SOON_READ_BYTES;
  }

  /** Returns where to start searching for the transactions after a sequence number, or null if that is unknown. */
  placeBefore(sequence: number): Place | null {
    const places = this.#files.map((file) => file.places.findLast(({ after }) => after <= sequence));
    return places.find((place) => place !== undefined) ?? null;
  }

  /** Call this when the data directory has been replaced. */
  forget(): void {
    this.#files = [];
  }

  /** Returns the reader of the newest file. It does not wait for the reader of an older file, which could take long. */
  async #find(index: string, dataDirectory: string): Promise<GrowingFile<Held> | null> {
    const path = (await logFiles(index, dataDirectory)).at(-1);
    if (path === undefined) return null;
    const id = await identityOf(path);
    const [newest] = this.#files;
    if (newest?.id === id) return newest;
    const next = new GrowingFile(id, path, this.#readOn);
    this.#files = [next, ...(newest && newest.path !== path ? [newest] : [])];
    return next;
  }
}

class GrowingFile<Held> {
  readonly id: string;
  readonly places: Place[] = [];
  readonly path: string;
  readonly #readOn: ReadOn<Held>;
  #reading: Promise<unknown> = Promise.resolve();
  /** The result of the last successful read. */
  #read: Reading<Held> | null = null;
  /** False while the file is being read, and after a parse error. */
  isAtRest = true;

  constructor(id: string, path: string, readOn: ReadOn<Held>) {
    this.id = id;
    this.path = path;
    this.#readOn = readOn;
  }

  get readTo(): number {
    return this.#read?.wholeTo ?? 0;
  }

  readOn(): Promise<Reading<Held>> {
    this.isAtRest = false;
    const reading = this.#reading
      .catch(() => {})
      .then(async () => {
        this.#read = await this.#readOn(this.path, this.#read, (one) => this.#remember(one));
        return this.#read;
      });
    this.#reading = reading;
    reading.then(
      () => (this.isAtRest = this.#reading === reading),
      // A system error may be temporary, so reading ahead continues. A parse error is permanent.
      (error: NodeJS.ErrnoException) => (this.isAtRest = this.#reading === reading && error.code !== undefined),
    );
    return reading;
  }

  #remember({ sequence, from }: Numbered): void {
    const last = this.places.at(-1);
    if (last && from < last.at + PLACES_APART_BYTES) return;
    this.places.push({ file: this.path, at: from, after: sequence - 1 });
  }
}

/** The sequence number of a complete transaction, and its start and end offsets in the file. */
export interface Numbered {
  sequence: number;
  from: number;
  to: number;
}
