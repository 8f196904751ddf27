/**
 * Marks a data directory that pg_rewind has begun to change and not finished. It looks like any other, but neither a
 * server nor pg_rewind can use it, and its log proves nothing.
 *
 * The mark is beside the kept log, because pg_rewind removes files from the data directory that its source does not
 * have. It names the inode of the control file, which pg_rewind writes in place. So it does not apply to a data
 * directory that an operator has put there since.
 */
import { existsSync, readdirSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { readIfThere, writeDurably, syncDirectory } from "../../../os/files.ts";

const MARK = "rewind-begun";

/** From now on the data directory counts as damaged. Spec: RECOVER-2 */
export function markBegun(kept: string, dataDirectory: string): void {
  writeDurably(join(kept, MARK), identityOf(dataDirectory));
}

/** The rewind has succeeded: removes the mark. */
export function markEnded(kept: string): void {
  rmSync(join(kept, MARK), { force: true });
  syncDirectory(kept);
}

/** The kept log of the rewind that has left this data directory unfinished; null when there is none. Spec: RECOVER-2 */
export function unfinishedRewind(keepDirectory: string, dataDirectory: string): string | null {
  if (!existsSync(keepDirectory)) return null;
  const identity = identityOf(dataDirectory);
  const kept = readdirSync(keepDirectory).map((name) => join(keepDirectory, name));
  return kept.find((path) => isDirectory(path) && readIfThere(join(path, MARK)) === identity) ?? null;
}

/** An operator may have put a file beside the kept logs, or a link to where one was moved. */
function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
}

function identityOf(dataDirectory: string): string {
  const { dev, ino, birthtimeNs } = statSync(join(dataDirectory, "global", "pg_control"), { bigint: true });
  return `${dev} ${ino} ${birthtimeNs}\n`;
}
