/**
 * An archive in an S3 bucket. An object cannot be appended to, so a file that grows is uploaded again under its next
 * name, and only then is its previous name deleted. Spec: BINLOG-1
 */
import { randomUUID } from "node:crypto";
import { type FileHandle, open, readdir, rm } from "node:fs/promises";
import { text } from "node:stream/consumers";
import { isBucket } from "../../../config/backup-keys.ts";
import { buildRcloneVariables } from "../../bucket.ts";
import { CHUNK_BYTES, type LogReadOptions } from "./log-file.ts";
import { formatSegmentName, type Segment } from "./names.ts";
import { append, ArchiveStore, OPEN_ATTEMPTS, pipe } from "./store.ts";

/** One file grows at the end of the archive, and one may grow in a hole. */
const MAX_GROWING_FILES = 2;

export function openStore(backupDirectory: string, reading: LogReadOptions): ArchiveStore {
  return new (isBucket(backupDirectory) ? BucketStore : ArchiveStore)(backupDirectory, reading);
}

/** In a bucket, the result also has each backup's `files`, because only that shows that its upload has ended. */
export async function listDirectory(path: string): Promise<string[]> {
  if (!isBucket(path)) return readdir(path);
  const depth = path.endsWith("/archive") ? [] : ["-R", "--max-depth=2", "--include=/*/files"];
  return (await text(rclone(["lsf", "--dir-slash=false", ...depth, path]))).split("\n").filter(Boolean).toSorted();
}

function rclone(args: string[], input?: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  return pipe("rclone", args, { input, variables: buildRcloneVariables() });
}

function missingError(path: string): Error {
  return Object.assign(new Error(`${path} is gone`), { code: "ENOENT", path });
}

class BucketStore extends ArchiveStore {
  /** Files are smaller than in a directory, because each append uploads the whole file. */
  override readonly fileBytes: number = 32 * 1_048_576;
  /** The bucket checks its objects itself, and each download costs money. */
  override readonly isReread: boolean = false;
  /** The size of each object at the last listing. */
  #sizes = new Map<string, number>();
  /** Local copies of the files that were written last, by id. They have no name, so a killed process leaves none. */
  readonly #copies = new Map<string, FileHandle>();

  override async create(): Promise<void> {}

  protected override async listNames(): Promise<string[]> {
    const listing = await text(this.#report(rclone(["lsf", "--files-only", "--format=ps", this.path])));
    this.#sizes = new Map([...listing.matchAll(/^(.+);(\d+)$/gm)].map(([, name = "", size]) => [name, Number(size)]));
    return [...this.#sizes.keys()];
  }

  override async stat(segment: Segment): Promise<{ size: number; mtimeMs: number } | null> {
    const size = this.#sizes.get(formatSegmentName(segment));
    return size === undefined ? null : { size: Math.min(size, segment.bytes), mtimeMs: 0 };
  }

  /** rclone prints nothing for a missing object, and succeeds. The file may then have grown since it was listed. */
  protected override async *read(segment: Segment): AsyncGenerator<Buffer> {
    let named: Segment | undefined = segment;
    for (let attempt = 1; named && attempt <= OPEN_ATTEMPTS; attempt += 1) {
      let isFound = false;
      for await (const chunk of rclone(["cat", `--count=${segment.bytes}`, this.segmentPath(named)])) {
        isFound = true;
        yield chunk;
      }
      if (isFound) return;
      named = (await this.list()).find(({ id, after }) => id === segment.id && after === segment.after);
      if (named && (await this.stat(named))?.size === 0) return;
    }
    throw missingError(this.segmentPath(segment));
  }

  override async write(
    before: Segment | { partial: string },
    plain: AsyncIterable<Buffer>,
    next: Omit<Segment, "bytes" | "crc">,
  ): Promise<Segment> {
    const previous = "partial" in before ? null : before;
    const segment = { ...next, bytes: previous?.bytes ?? 0, crc: previous?.crc ?? 0 };
    const file = this.#copies.get(next.id) ?? (previous ? null : await this.#createCopy(next.id));
    if (!file) throw missingError(this.segmentPath(segment));
    await append(file, segment, this.#report(plain));
    const upload = ["rcat", `--size=${segment.bytes}`, this.segmentPath(segment)];
    await text(rclone(upload, this.#report(readStart(file, segment.bytes))));
    // If the previous name stays, `list` ignores it, and retention deletes it in the end.
    if (previous) await this.remove(previous).catch(() => {});
    return segment;
  }

  override async rename(segment: Segment, change: Partial<Segment>): Promise<Segment> {
    const next = { ...segment, ...change };
    await text(this.#report(rclone(["moveto", this.segmentPath(segment), this.segmentPath(next)])));
    return next;
  }

  override async remove(segment: Segment): Promise<void> {
    await text(this.#report(rclone(["deletefile", this.segmentPath(segment)])));
  }

  async #createCopy(id: string): Promise<FileHandle> {
    for (const [oldId, old] of [...this.#copies].slice(0, 1 - MAX_GROWING_FILES)) {
      this.#copies.delete(oldId);
      await old.close();
    }
    const path = `/var/tmp/interrex-archive-${randomUUID()}`;
    const file = await open(path, "wx+", 0o600);
    this.#copies.set(id, file);
    await rm(path);
    return file;
  }

  /** Passes the chunks on, and reports each of them and their end as progress. */
  async *#report(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
    for await (const chunk of chunks) {
      this.reading.onProgress();
      yield chunk;
    }
    this.reading.onProgress();
  }
}

/** A read stream is not used, because one that is abandoned closes the file. */
async function* readStart(file: FileHandle, bytes: number): AsyncGenerator<Buffer> {
  for (let at = 0; at < bytes; at += CHUNK_BYTES) {
    const length = Math.min(CHUNK_BYTES, bytes - at);
    const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, at);
    if (bytesRead < length) throw new Error("the local copy of an archived file has become shorter");
    yield buffer;
  }
}
