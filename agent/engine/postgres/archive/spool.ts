/**
 * The spool: a directory that keeps copies of an old primary's unarchived WAL until the archive accepts them. The
 * originals do not last: a standby removes them at a restartpoint, and a rebuild replaces them. Spec: SLOT-2
 */
import { existsSync, readdirSync } from "node:fs";
import { mkdir, rm, stat, statfs } from "node:fs/promises";
import { dirname, join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import { computeLowSpaceLimit } from "../../../os/disks.ts";
import type { PostgresOptions } from "../options.ts";
import type { Archive } from "./command.ts";
import { storeEach, storeOnce } from "./name-conflict.ts";
import { readValidSegmentHeader, copyDurably } from "./segment-file.ts";
import { walPath, isReady } from "./status.ts";

const SEGMENT = /^[0-9A-F]{24}$/;

/**
 * Copies the segments among `files` to the spool. Rejects if the disk runs low on space; the copies made until then are
 * kept.
 */
export async function spool(options: PostgresOptions, files: readonly string[], onCopied?: () => void): Promise<void> {
  const { dataDirectory, spoolDirectory: directory } = options;
  const wanted = files.filter((file) => SEGMENT.test(file) && !existsSync(join(directory ?? "", file)));
  if (directory === undefined || wanted.length === 0) return;
  await mkdir(directory, { recursive: true, mode: 0o700 });
  syncDirectory(dirname(directory));
  for (const file of wanted) {
    const source = walPath(dataDirectory, file);
    try {
      const [{ bavail, blocks, bsize }, { size }] = [await statfs(directory), await stat(source)];
      if (bavail * bsize - size < computeLowSpaceLimit(blocks * bsize))
        throw new Error(`${directory} has no room for ${file}`);
      await copyDurably(source, join(directory, file));
    } catch (error) {
      if (existsSync(source)) throw error;
    }
    onCopied?.();
  }
  options.log.warn({ directory, count: wanted.length }, "WAL that the archive has not taken is kept until it does");
}

export function listSpooled({ spoolDirectory: directory }: PostgresOptions): string[] {
  const names = directory !== undefined && existsSync(directory) ? readdirSync(directory) : [];
  return names.filter((name) => SEGMENT.test(name)).toSorted();
}

/**
 * Archives the spooled segments in order, and removes each one afterward. A segment that is not part of the surviving
 * history is only removed, because the rebuild has saved it elsewhere. Returns an error message, or null on success.
 */
export async function drainSpool(
  options: PostgresOptions,
  archive: Archive,
  { systemId, survives }: { systemId: string; survives: (file: string) => boolean },
): Promise<string | null> {
  const spoolPath = (file: string) => join(options.spoolDirectory ?? "", file);
  // An original that is still marked `.ready` is being archived from `pg_wal`.
  const files = listSpooled(options).filter((file) => !isReady(options.dataDirectory, file));
  const failure = await storeEach(archive, files, async (file) => {
    const path = spoolPath(file);
    const isWanted = survives(file) && (await readValidSegmentHeader(path))?.systemId === systemId;
    const error = isWanted ? await storeOnce(options, archive, path) : null;
    if (error === null) await rm(path, { force: true });
    return error;
  });
  return failure && `${spoolPath(failure.file)} waits, and may be deleted if the archive has it (${failure.said})`;
}
