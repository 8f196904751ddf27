/**
 * Checks what a dry run of pg_rewind does not: that the files in the data directory are writable, and that there is
 * enough disk space. Spec: RECOVER-1
 */
import { existsSync, statSync } from "node:fs";
import { stat } from "node:fs/promises";
import { join, relative } from "node:path";
import { freeBytes, MIB } from "../../../os/disks.ts";
import { formatLastOutput } from "../../../os/programs.ts";
import type { Control } from "../connection/control.ts";
import { findInaccessibleFiles } from "../host/access.ts";
import { runProgram } from "../host/programs.ts";
import type { SourceFiles } from "./source.ts";

/** These paths hold data or WAL. pg_rewind overwrites every other file completely, or removes it. */
const DATA_PATHS = /^(?:(?:base|global|pg_tblspc|pg_wal)\/(?!archive_status\/)|PG_VERSION$)/;
/** Matches the leading directory of a path that may be on a separate disk. */
const PART = /^(?:pg_wal|pg_tblspc\/\d+)(?=\/)/;

/**
 * A script that replaces each readable file with a writable copy, and removes any other path. Files are not simply
 * removed, because a read-only key or script may be needed to reach the source or the archive.
 */
const MAKE_WRITABLE = `set -e; for path do
  if test -f "$path" && test -r "$path"; then
    cat "$path" > "$path.interrex"; if test -x "$path"; then chmod u+x "$path.interrex"; fi; mv -f "$path.interrex" "$path"
  else rm -f "$path"; fi
done`;

/** Returns the read-only files that `makeWritable` must replace. Throws if one of them cannot be replaced. */
export async function findReadOnlyFiles({ options, deadline }: Control): Promise<string[]> {
  const found = await findInaccessibleFiles(options, "unwritable", deadline);
  const isReplaceable = (path: string): boolean =>
    !DATA_PATHS.test(relative(options.dataDirectory, path)) &&
    statSync(path, { throwIfNoEntry: false })?.isFile() === true;
  const irreplaceable = found.find((path) => !isReplaceable(path));
  if (irreplaceable === undefined) return found;
  throw new Error(
    `the server's account cannot write ${irreplaceable}, so pg_rewind would fail halfway: chown or chmod it`,
  );
}

/**
 * Replaces files and symlinks with files that pg_rewind can overwrite. It runs as the server's account and not as root,
 * because that account may have created the symlinks.
 */
export async function makeWritable({ options, deadline }: Control, paths: readonly string[]): Promise<void> {
  if (paths.length === 0) return;
  const args = ["-c", `umask 077; ${MAKE_WRITABLE}`, "sh", ...paths];
  const result = await runProgram({ path: "/bin/sh", args, owner: options, workingDirectory: "/", deadline });
  if (!result.ok) throw new Error(`pg_rewind could not replace a file: ${formatLastOutput(result)}`);
}

/**
 * Throws unless each disk has room for the growth of its files. Files to be deleted do not count, because pg_rewind
 * removes them only after it has copied everything.
 */
export async function assertRoomForRewind(dataDirectory: string, { sizes }: SourceFiles): Promise<void> {
  const growth = new Map<string, number>();
  for (const [path, bytes] of sizes) {
    const own = await stat(join(dataDirectory, path)).catch(() => null);
    const part = join(dataDirectory, PART.exec(path)?.[0] ?? "");
    growth.set(part, (growth.get(part) ?? 0) + Math.max(0, bytes - (own?.size ?? 0)));
  }
  const parts = [...growth].filter(([part]) => existsSync(part));
  for (const [part] of parts) {
    const onDisk = parts.filter(([other]) => statSync(other).dev === statSync(part).dev);
    const missingBytes = onDisk.reduce((sum, [, bytes]) => sum + bytes, 0) - freeBytes(part);
    if (missingBytes > 0)
      throw new Error(`pg_rewind would fill the disk of ${part}: free ${Math.ceil(missingBytes / MIB)} MiB there`);
  }
}
