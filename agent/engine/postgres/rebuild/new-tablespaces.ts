/**
 * Places the source's tablespaces that this server does not have yet, as on a host that joins. Such a tablespace is
 * copied into the directory that the operator has prepared for it.
 */
import { existsSync } from "node:fs";
import { readdir, rm } from "node:fs/promises";
import { basename, join } from "node:path";
import { type ExternalPart, withoutTimestamp } from "./parts.ts";
import { isEmptyDirectory } from "./verify-copy.ts";

export interface NewTablespace {
  /** Its location on the source. */
  source: string;
  /** Its location on this host. */
  target: string;
}

/**
 * `locations` has the source's tablespaces by OID. A source that was itself cloned has a timestamp in its locations.
 * An operator is unlikely to prepare such a path, so the original one is used if it is an empty directory here.
 */
export function placeNewTablespaces(
  locations: ReadonlyMap<string, string>,
  parts: readonly ExternalPart[],
): NewTablespace[] {
  const known = new Set(parts.map(({ link }) => basename(link)));
  return [...locations]
    .filter(([oid, source]) => source !== "" && !known.has(oid))
    .map(([, source]) => {
      const original = withoutTimestamp(source);
      return { source, target: !isEmptyDirectory(source) && isEmptyDirectory(original) ? original : source };
    });
}

/** Lists the targets that hold nothing yet. Whatever they hold after the copy therefore belongs to it. */
export function listUnusedTargets(tablespaces: readonly NewTablespace[]): string[] {
  return tablespaces.map(({ target }) => target).filter((path) => !existsSync(path) || isEmptyDirectory(path));
}

/** Removes what a failed copy wrote there. `pg_basebackup` leaves that behind, and then refuses the next attempt. */
export async function clearTargets(directories: readonly string[]): Promise<void> {
  for (const directory of directories.filter((path) => existsSync(path))) {
    const names = (await readdir(directory)).filter((name) => /^PG_\d+_\d+$/.test(name));
    for (const name of names) await rm(join(directory, name), { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Returns the remedy if `pg_basebackup` has failed because of the target of a new tablespace, or else null. */
export function remedyForTarget(output: string, tablespaces: readonly NewTablespace[]): string | null {
  const failed = tablespaces.find(({ target }) => output.includes(`directory "${target}"`));
  if (!failed) return null;
  const directory = withoutTimestamp(failed.target);
  return `a tablespace needs ${directory}: make that an empty directory of the server's account here, and try again`;
}
