/** The versions of PostgreSQL whose files, settings and messages the engine knows. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Refusal } from "../../refusal.ts";

export const OLDEST_MAJOR = 13;
export const NEWEST_MAJOR = 18;

/** The major version of a data directory; null when it does not say. */
export function majorOfCluster(dataDirectory: string): number | null {
  try {
    const major = Number.parseInt(readFileSync(join(dataDirectory, "PG_VERSION"), "utf8"), 10);
    return Number.isInteger(major) ? major : null;
  } catch {
    return null;
  }
}

/** Whether a data directory is missing, or holds no cluster: that of a new host, or of one whose disk is not mounted. */
export function isWithoutCluster(dataDirectory: string): boolean {
  try {
    readFileSync(join(dataDirectory, "PG_VERSION"));
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ENOENT";
  }
}

/**
 * Throws a Refusal (`unsupported-version`) for a data directory of an untested version: its files and messages may
 * differ, and the agent might judge its log wrongly. A directory without a version fails at its start.
 * Spec: FOUND-7
 */
export function mustBeKnown(dataDirectory: string): void {
  const major = majorOfCluster(dataDirectory);
  if (major === null || isKnown(major)) return;
  throw new Refusal(
    "unsupported-version",
    `${dataDirectory} is of PostgreSQL ${major}: this agent knows ${OLDEST_MAJOR} to ${NEWEST_MAJOR}`,
  );
}

export function isKnown(major: number): boolean {
  return major >= OLDEST_MAJOR && major <= NEWEST_MAJOR;
}
