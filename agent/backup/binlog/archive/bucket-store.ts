/** An archive in an S3 bucket, whose objects cannot be appended to. Spec: BINLOG-1 */
import { randomUUID } from "node:crypto";
import { type FileHandle, open, readdir, rm } from "node:fs/promises";
import { text } from "node:stream/consumers";
import { isBucket } from "../../../config/backup-keys.ts";
import { buildRcloneVariables } from "../../bucket.ts";
import { CHUNK_BYTES, type LogReadOptions } from "./log-file.ts";
import { formatSegmentName, type Segment } from "./names.ts";
import { append, ArchiveStore, pipe } from "./store.ts";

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

class BucketStore extends ArchiveStore {
  /** Files are smaller than in a directory, because a merge uploads the whole file. */
  override readonly fileBytes: number = 32 * 1_048_576;
  override readonly canAppend: boolean = false;
  /** The bucket checks its objects itself, and each download costs money. */
  override readonly isReread: boolean = false;
  /** The size of each object at the last listing. */
  #sizes = new Map<string, number>();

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

  /** rclone prints nothing for a missing object, and succeeds. */
  protected override async *read(segment: Segment): AsyncGenerator<Buffer> {
    const path = this.segmentPath(segment);
    let isFound = false;
    for await (const chunk of rclone(["cat", `--count=${segment.bytes}`, path])) {
      isFound = true;
      yield chunk;
    }
    if (!isFound && !(await this.listNames()).includes(formatSegmentName(segment)))
      throw Object.assign(new Error(`${path} is gone`), { code: "ENOENT", path });
  }

  /** The name has the size and the checksum, so the file is made locally first. That copy is unlinked at once. */
  override async write(
    _: unknown,
    plain: AsyncIterable<Buffer>,
    next: Omit<Segment, "bytes" | "crc">,
  ): Promise<Segment> {
    const [path, segment] = [`/var/tmp/interrex-archive-${randomUUID()}`, { ...next, bytes: 0, crc: 0 }];
    await using file = await open(path, "wx+", 0o600);
    await rm(path);
    await append(file, segment, this.#report(plain));
    const upload = ["rcat", `--size=${segment.bytes}`, this.segmentPath(segment)];
    await text(rclone(upload, this.#report(readStart(file, segment.bytes))));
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
