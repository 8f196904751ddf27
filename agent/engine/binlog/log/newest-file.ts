/**
 * Reads the newest file of a binary log while its server lives. So little is left to read when the server is dead, and
 * clients wait for that.
 */
import { stat } from "node:fs/promises";
import { identityOf, logFiles } from "./files.ts";

/** What was read of a file. */
export interface Reading<Held> {
  /** What the log holds up to there. */
  held: Held;
  /** Whether the server has closed the file by a stop in good order. */
  isClosed: boolean;
  /** Where the last whole transaction ends. */
  wholeTo: number;
}

/** Reads a file on from where `since` ends. Rejects when it cannot be read. */
export type ReadOn<Held> = (
  file: string,
  since: Reading<Held> | null,
  onTransaction: (one: Numbered) => void,
) => Promise<Reading<Held>>;

/** A place in a file where a transaction begins, and the last sequence number before it. */
export interface Place {
  file: string;
  at: number;
  after: number;
}

/** So much is read within moments. */
const SOON_READ_BYTES = 8 * 1_048_576;
/** How far apart the places are that are remembered. */
const PLACES_APART_BYTES = 1_048_576;

export class NewestFile<Held> {
  readonly #readOn: ReadOn<Held>;
  /** The newest file, and the one before it: what a replica lacks may begin there. */
  #files: GrowingFile<Held>[] = [];

  constructor(readOn: ReadOn<Held>) {
    this.#readOn = readOn;
  }

  /** To be called now and then while the server lives. Never rejects. */
  async readAhead(index: string, dataDirectory: string): Promise<void> {
    const file = await this.#find(index, dataDirectory).catch(() => null);
    if (file?.isAtRest) await file.readOn().catch(() => {});
  }

  /** All that the log holds; null if it has no file. Rejects when it cannot be read. */
  async read(index: string, dataDirectory: string): Promise<Reading<Held> | null> {
    return (await this.#find(index, dataDirectory))?.readOn() ?? null;
  }

  /** Whether the rest of the newest file, or all of it, could be read within moments. Rejects when it cannot be found. */
  async isSoonRead(index: string, dataDirectory: string, isFromStart = false): Promise<boolean> {
    const file = await this.#find(index, dataDirectory);
    return file === null || (await stat(file.path)).size - (isFromStart ? 0 : file.readTo) <= SOON_READ_BYTES;
  }

  /** Where to begin to look for the transactions behind a sequence number; null if that is not known. */
  placeBefore(sequence: number): Place | null {
    const places = this.#files.map((file) => file.places.findLast(({ after }) => after <= sequence));
    return places.find((place) => place !== undefined) ?? null;
  }

  /** To be called when the data directory was replaced. */
  forget(): void {
    this.#files = [];
  }

  /** Another file is not waited for: that may be long. */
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
  /** What was read without an error. */
  #read: Reading<Held> | null = null;
  /** Whether it is not being read, and can be understood. */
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
      // An error of the system may pass. What cannot be understood stays so.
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

/** A whole transaction of a file, and its place there. */
export interface Numbered {
  sequence: number;
  from: number;
  to: number;
}
