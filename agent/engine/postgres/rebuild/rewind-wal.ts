/**
 * Makes sure that a rewound server can get the WAL that it must replay: everything from the last checkpoint before the
 * fork onwards. pg_rewind does not check this, and a server that lacks a segment waits forever. Spec: RECOVER-1
 */
import { closeSync, existsSync, fstatSync, lchownSync, openSync } from "node:fs";
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn } from "#shared/domain/position.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { assertNotCancelled, Refusal } from "../../refusal.ts";
import type { Archive } from "../archive/command.ts";
import { segmentFileOnLineage, segmentNumberAt } from "../archive/lineage.ts";
import { walPath } from "../archive/status.ts";
import type { Control } from "../connection/control.ts";
import { withPages } from "../wal/pages.ts";
import { copyDurably } from "./files.ts";
import type { SourceFiles } from "./source.ts";

/** The offset of the redo pointer in a checkpoint record, after the record header and the data header. */
const REDO_OFFSET = 26;
/**
 * How many of the segments that only the archive can supply are looked up there, at each end of their range. A lookup
 * downloads the segment, and thousands may be needed. An archive most likely lacks the oldest or the newest ones.
 */
const LOOKUPS_AT_EACH_END = 16;

export interface NeededWal {
  /** The segments before the fork that this server has. pg_rewind removes those that the source no longer has. */
  own: string[];
  needsArchive: boolean;
}

/**
 * Works out where the WAL that the rewound server must replay will come from. Throws the Refusal `rebuild-not-allowed`
 * if a segment is not on this server, on the source or in the archive. Only a clone helps then.
 */
export async function findNeededWal(
  control: Control & { isArchived: Archive["has"] },
  source: SourceFiles,
  { fork, checkpoint }: { fork: string; checkpoint: LogPoint },
): Promise<NeededWal> {
  const { options, deadline, isArchived } = control;
  const { redo, segmentBytes } = readRedo(options.dataDirectory, checkpoint);
  const line = { timeline: source.timeline, history: source.history, segmentBytes };
  const own: string[] = [];
  const missing: string[] = [];
  for (let number = Math.floor(redo / segmentBytes); number < segmentNumberAt(source.lsn, line); number += 1) {
    const file = segmentFileOnLineage(line, number);
    if (number < segmentNumberAt(fork, line) && existsSync(walPath(options.dataDirectory, file))) own.push(file);
    else if (!source.sizes.has(`pg_wal/${file}`)) missing.push(file);
  }
  for (const file of new Set([...missing.slice(0, LOOKUPS_AT_EACH_END), ...missing.slice(-LOOKUPS_AT_EACH_END)])) {
    if (!(await isArchived?.(file).finally(() => assertNotCancelled(control)))) {
      const found = isArchived ? "restore_command does not find it" : "this server has no restore_command";
      throw cloneRequiredError(`a rewind needs the WAL segment ${file}, but the primary has removed it, and ${found}`);
    }
    deadline.restart();
  }
  return { own, needsArchive: missing.length > 0 };
}

export function cloneRequiredError(reason: string): Refusal {
  return new Refusal("rebuild-not-allowed", `${reason}: set server.rebuild = "clone"`);
}

function readRedo(dataDirectory: string, { timeline, lsn }: LogPoint): { redo: number; segmentBytes: number } {
  const found = withPages(dataDirectory, timeline, (pages) => {
    const { pageBytes, segmentBytes } = pages;
    const start = Number(parseLsn(lsn));
    const next = start - (start % pageBytes) + pageBytes;
    const continued = pages.page(next);
    const record = Buffer.concat([
      pages.raw(start, next),
      continued?.bytes.subarray(continued.headerBytes) ?? Buffer.alloc(0),
    ]);
    // The next page may be unreadable, because the segment with the fork may exist only under a later timeline's name.
    // The record's own position is used then.
    return {
      redo: record.length < REDO_OFFSET + 8 ? start : Number(record.readBigUInt64LE(REDO_OFFSET)),
      segmentBytes,
    };
  });
  if (!found) throw new Error(`pg_wal has no segment of timeline ${timeline}`);
  return found;
}

/**
 * Runs `work`, and then restores any of the segments that it removed. An open file descriptor keeps a deleted file
 * readable, so nothing has to be copied in advance.
 */
export async function withSegmentsPreserved(
  dataDirectory: string,
  files: string[],
  work: () => Promise<void>,
): Promise<void> {
  const opened = new Map<string, number>();
  try {
    for (const path of files.map((file) => walPath(dataDirectory, file))) opened.set(path, openSync(path, "r"));
    await work();
    for (const [path, fd] of opened) {
      const { uid, gid, size } = fstatSync(fd);
      if (existsSync(path) || size === 0) continue;
      await copyDurably(`/proc/self/fd/${fd}`, path);
      if (process.getuid?.() === 0) lchownSync(path, uid, gid);
    }
    syncDirectory(walPath(dataDirectory, ""));
  } finally {
    for (const fd of opened.values()) closeSync(fd);
  }
}
