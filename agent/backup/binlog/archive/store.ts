/**
 * The directory of one dataservice's archive. Only the archive process accesses it, because a network file system may
 * hang. Spec: BINLOG-1
 */
import { access, constants, type FileHandle, mkdir, open, readdir, rename, rm, stat, statfs } from "node:fs/promises";
import { dirname, join } from "node:path";
import { PassThrough, Readable } from "node:stream";
import { crc32 } from "node:zlib";
import { syncDirectory } from "#shared/io/write-file.ts";
import { commandAs } from "../../../os/account.ts";
import { Deadline } from "../../../os/deadline.ts";
import { computeLowSpaceLimit } from "../../../os/disks.ts";
import { formatLastOutput, run } from "../../../os/programs.ts";
import type { GtidState } from "./format.ts";
import { History, traceLineage, type SegmentHistory } from "./history.ts";
import { CHUNK_BYTES, parseLogHeader, type LogReadOptions } from "./log-file.ts";
import { formatSegmentName, type Segment, parseSegmentName } from "./names.ts";

/** A growing file is renamed or merged every few seconds, so opening it may take several attempts. */
const OPEN_ATTEMPTS = 5;

/** The content of an archived file does not match its name. */
export class Damaged extends Error {}

export function isMissing(error: unknown): boolean {
  return (error as NodeJS.ErrnoException).code === "ENOENT";
}

export function archiveDirectory(backupDirectory: string): string {
  return join(backupDirectory, "archive");
}

export class ArchiveStore {
  readonly path: string;
  readonly reading: LogReadOptions;
  /** A file is full when it holds this much of the log. */
  readonly fileBytes: number = 128 * 1_048_576;
  readonly canAppend: boolean = true;
  /** Whether files are read again from time to time, to find damage. */
  readonly isReread: boolean = true;
  #parsed = new Map<string, Segment | null>();
  readonly #histories = new Map<string, SegmentHistory>();

  constructor(backupDirectory: string, reading: LogReadOptions) {
    this.path = join(archiveDirectory(backupDirectory), reading.systemId);
    this.reading = { ...reading, unlogged: "" };
  }

  segmentPath(segment: Segment): string {
    return join(this.path, formatSegmentName(segment));
  }

  /**
   * Creates the archive's directories. `backup_directory` itself is never created: if it is missing, its disk may just
   * not be mounted.
   */
  async create(): Promise<void> {
    for (const path of [dirname(this.path), this.path])
      await mkdir(path, { mode: 0o700 }).then(
        () => syncDirectory(dirname(path)),
        (error: NodeJS.ErrnoException) => (error.code === "EEXIST" ? undefined : Promise.reject(error)),
      );
    await access(this.path, constants.W_OK);
  }

  /** The directory is read twice, because one listing can miss a file that is renamed at the same time. */
  protected async listNames(): Promise<string[]> {
    return [...(await readdir(this.path)), ...(await readdir(this.path))];
  }

  async list(): Promise<Segment[]> {
    const names = new Set(await this.listNames());
    const known = this.#parsed;
    this.#parsed = new Map([...names].map((name) => [name, known.get(name) ?? parseSegmentName(name)]));
    const newest = new Map<string, Segment>();
    for (const segment of this.#parsed.values()) {
      if (segment === null) continue;
      const key = `${segment.timeline} ${segment.after} ${segment.id} ${segment.isDamaged}`;
      const other = newest.get(key);
      if (!other || (segment.bytes - other.bytes || segment.currentWallMs - other.currentWallMs) > 0)
        newest.set(key, segment);
    }
    return [...newest.values()];
  }

  async history(segments: readonly Segment[]): Promise<History> {
    return new History(segments, await traceLineage(segments, (segment) => this.#readHistory(segment)));
  }

  /**
   * Calls `use` with the file, or with the one that has its transactions now, if it has been merged since it was listed.
   * That one may begin earlier, and end later.
   */
  async withCurrent<T>(segment: Segment, use: (current: Segment) => Promise<T>): Promise<T> {
    const covers = ({ timeline, after, last, isDamaged }: Segment): boolean =>
      timeline === segment.timeline && after <= segment.after && last >= segment.last && !isDamaged;
    let current = segment;
    for (let attempt = 1; ; attempt += 1)
      try {
        return await use(current);
      } catch (error) {
        if (!isMissing(error) || attempt === OPEN_ATTEMPTS) throw error;
        current = (await this.list()).find(covers) ?? current;
      }
  }

  /** Reads the GTIDs that precede a file from its header. Returns null if the header is damaged. */
  readStateBefore(segment: Segment): Promise<GtidState | null> {
    return this.withCurrent(segment, (current) => this.#readHeader(current));
  }

  async #readHeader(segment: Segment): Promise<GtidState | null> {
    let start = Buffer.alloc(0);
    try {
      for await (const chunk of this.content(segment, { isChecked: false })) {
        start = Buffer.concat([start, chunk]);
        if (start.length >= CHUNK_BYTES) break;
      }
    } catch (error) {
      if (!(error instanceof Damaged)) throw error;
    }
    try {
      return parseLogHeader(start, this.reading).state;
    } catch {
      return null;
    }
  }

  /** Yields the uncompressed binary log. Throws Damaged at the end if the size or the checksum is wrong. */
  content(segment: Segment, { isChecked = true } = {}): AsyncGenerator<Buffer> {
    const stored = this.stored(segment, { isChecked });
    return segment.isCompressed ? zstd(["-d"], stored) : stored;
  }

  /** Yields the stored bytes, without decompressing them. Throws as `content` does. */
  async *stored(segment: Segment, { isChecked = true } = {}): AsyncGenerator<Buffer> {
    let [bytes, crc] = [0, 0];
    for await (const chunk of this.read(segment)) {
      [bytes, crc] = [bytes + chunk.length, crc32(chunk, crc)];
      this.reading.onProgress();
      yield chunk;
    }
    if (!isChecked) return;
    if (bytes < segment.bytes) throw new Damaged(`it has ${bytes} of ${segment.bytes} bytes`);
    if (crc !== segment.crc) throw new Damaged("its checksum is wrong");
  }

  protected async *read(segment: Segment): AsyncGenerator<Buffer> {
    await using file = await this.#open(segment);
    const options = { end: segment.bytes - 1, highWaterMark: CHUNK_BYTES, autoClose: false };
    yield* file.createReadStream(options) as AsyncIterable<Buffer>;
  }

  /**
   * Appends to the file `before`, or writes a new file under the temporary name `partial`. Once the data is on disk,
   * the file is renamed to describe `next`. If this rejects, the file is unchanged.
   */
  async write(
    before: Segment | { partial: string },
    plain: AsyncIterable<Buffer>,
    next: Omit<Segment, "bytes" | "crc">,
  ): Promise<Segment> {
    const isNew = "partial" in before;
    const path = isNew ? join(this.path, before.partial) : this.segmentPath(before);
    const segment = { ...next, ...(isNew ? { bytes: 0, crc: 0 } : { bytes: before.bytes, crc: before.crc }) };
    const keptBytes = segment.bytes;
    await this.#assertFreeSpace();
    const file = await open(path, isNew ? "w" : "r+", 0o600);
    try {
      if ((await file.stat()).size < keptBytes) throw new Damaged("it has become shorter");
      await append(file, segment, plain);
      await file.datasync();
    } catch (error) {
      if (!(error instanceof Damaged)) await file.truncate(keptBytes).catch(() => {});
      throw error;
    } finally {
      await file.close();
    }
    await rename(path, this.segmentPath(segment));
    syncDirectory(this.path);
    return segment;
  }

  async rename(segment: Segment, change: Partial<Segment>): Promise<Segment> {
    const next = { ...segment, ...change };
    await rename(this.segmentPath(segment), this.segmentPath(next));
    return next;
  }

  /** Returns null if the file has been renamed or deleted since it was listed. */
  async stat(segment: Segment): Promise<{ size: number; mtimeMs: number } | null> {
    return stat(this.segmentPath(segment)).catch((error: unknown) => (isMissing(error) ? null : Promise.reject(error)));
  }

  /**
   * Like `list`, but checks the size of each file that reaches position `from`. A truncated file counts as damaged even
   * if its name does not say so yet.
   */
  async listCheckingSizes(from: number): Promise<Segment[]> {
    const segments: Segment[] = [];
    for (const segment of await this.list()) {
      const size = segment.last < from ? null : (await this.stat(segment))?.size;
      this.reading.onProgress();
      segments.push((size ?? Infinity) < segment.bytes ? { ...segment, isDamaged: true } : segment);
    }
    return segments;
  }

  remove(segment: Segment): Promise<void> {
    return rm(this.segmentPath(segment), { force: true });
  }

  /** Refuses to fill the disk, which may also hold the server's data. */
  async #assertFreeSpace(): Promise<void> {
    const { bavail, blocks, bsize } = await statfs(this.path);
    if (blocks === 0 || bavail * bsize >= computeLowSpaceLimit(blocks * bsize)) return;
    throw new Error(`the disk of ${this.path} is nearly full: make room, or set server.backup_retention_ms`);
  }

  async #readHistory(segment: Segment): Promise<SegmentHistory | null> {
    if (!this.#histories.has(segment.id)) {
      const state = await this.readStateBefore(segment);
      if (state) this.#histories.set(segment.id, { timeline: state.timeline, history: state.history() });
    }
    return this.#histories.get(segment.id) ?? null;
  }

  /**
   * Opens a file, under its new name if it has grown since it was listed. A grown file still begins with the same
   * bytes.
   */
  async #open(segment: Segment): Promise<FileHandle> {
    let named = segment;
    for (let attempt = 1; ; attempt += 1)
      try {
        return await open(this.segmentPath(named), "r");
      } catch (error) {
        if (!isMissing(error) || attempt === OPEN_ATTEMPTS) throw error;
        named = (await this.list()).find(({ id, after }) => id === segment.id && after === segment.after) ?? named;
      }
  }
}

/** Writes `plain` behind the segment's bytes, and updates the segment's size and checksum. */
export async function append(file: FileHandle, segment: Segment, plain: AsyncIterable<Buffer>): Promise<void> {
  for await (const chunk of segment.isCompressed ? zstd([], plain) : plain) {
    for (let done = 0; done < chunk.length;)
      done += (await file.write(chunk, done, chunk.length - done, segment.bytes + done)).bytesWritten;
    segment.bytes += chunk.length;
    segment.crc = crc32(chunk, segment.crc);
  }
}

/** Concatenated zstd frames form one valid stream, so a compressed file can be appended to as well. */
function zstd(args: string[], input: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  return pipe("zstd", ["-cq", ...args], { input, Failure: args.includes("-d") ? Damaged : Error });
}

interface PipeOptions {
  input?: AsyncIterable<Buffer> | undefined;
  variables?: Record<string, string>;
  /** What is thrown if the program fails. */
  Failure?: new (message: string) => Error;
}

/** Yields the output of a program that comes in a package of the same name. */
export async function* pipe(
  path: string,
  args: string[],
  { input, variables = {}, Failure = Error }: PipeOptions,
): AsyncGenerator<Buffer> {
  const abort = new AbortController();
  const [stdin, stdout] = [Readable.from(input ?? [], { objectMode: false }), new PassThrough()];
  let failure: unknown;
  stdin.on("error", (error) => {
    failure = error;
    abort.abort();
  });
  const ended = run({
    command: () => commandAs(null, { path, args, defaultEnv: {}, fileEnv: {}, forcedEnv: variables }),
    workingDirectory: "/",
    stdin,
    stdout,
    signal: abort.signal,
    // No timeout is needed here, because the agent notices when the archive process makes no progress.
    deadline: new Deadline(Number.POSITIVE_INFINITY),
  }).finally(() => stdout.end());
  try {
    yield* stdout as AsyncIterable<Buffer>;
    const end = await ended;
    if (failure !== undefined) throw failure as Error;
    if (end.how.startsWith("could not be started")) throw new Error(`${path} ${end.how}: install the package ${path}`);
    if (!end.ok) throw new Failure(`${path}: ${formatLastOutput(end)}`);
  } finally {
    abort.abort();
    stdin.destroy();
  }
}
