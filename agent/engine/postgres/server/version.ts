/** The versions of PostgreSQL that the engine works with. */
import { join } from "node:path";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { isAbsent } from "../../../os/files.ts";
import { Refusal } from "../../refusal.ts";
import { isTestedVersion } from "../../versions.ts";
import { readControlFile } from "../files/control-file.ts";

export const OLDEST_MAJOR = 13;
export const TOO_OLD_REASON = `before ${OLDEST_MAJOR} a standby needs a restart to follow another primary`;
export const UNREADABLE_CONTROL_FILE_REASON =
  "its pg_controldata is missing, or does not tell what the agent needs of the control file";

/** Returns the major version from `PG_VERSION`, or null if that is missing or invalid. */
export function readMajorVersion(dataDirectory: string): number | null {
  const major = Number.parseInt(readOrEmpty(join(dataDirectory, "PG_VERSION")), 10);
  return Number.isInteger(major) ? major : null;
}

/** Whether a data directory is missing or holds no cluster, as on a new host or when its disk is not mounted. */
export function isWithoutCluster(dataDirectory: string): boolean {
  return isAbsent(join(dataDirectory, "PG_VERSION"));
}

/**
 * Throws the Refusal `unsupported-version` if the data directory is too old, or is from an untested version whose
 * control file cannot be read. A directory without a version passes here, and fails when the server starts.
 * Spec: FOUND-7
 */
export function assertSupportedVersion(dataDirectory: string): void {
  const major = readMajorVersion(dataDirectory);
  if (major === null || isTestedVersion("postgres", String(major))) return;
  if (major >= OLDEST_MAJOR && readControlFile(dataDirectory) !== null) return;
  const reason = major < OLDEST_MAJOR ? TOO_OLD_REASON : UNREADABLE_CONTROL_FILE_REASON;
  throw new Refusal("unsupported-version", `${dataDirectory} is of PostgreSQL ${major}: ${reason}`);
}
