/**
 * Handles the `backup_label` that an exclusive `pg_start_backup` writes into the data directory of a running primary,
 * up to PostgreSQL 14. If the server is killed before `pg_stop_backup`, its next start mistakes the directory for a
 * base backup, and as a standby it waits forever for the end of that backup.
 *
 * A copy of the directory has the same label, and would be corrupt without it. So the agent renames only the exact file
 * that it saw while the primary was running. It identifies that file by inode and ctime, which no copy preserves. A
 * snapshot that is rolled back together with the agent's state directory counts as a crash. Spec: OPEN-4
 */
import { existsSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { writeDurably } from "../../../os/files.ts";
import type { PostgresOptions } from "../options.ts";

type ServerPaths = Pick<PostgresOptions, "dataDirectory" | "stateDirectory">;

const LABEL = "backup_label";
export const INTERRUPTED_LABEL = "backup_label.interrupted";
/** The file in the agent's state directory that records the label's identity. */
const RECORD_FILE = "backup-label";

/** Identifies the label in the data directory; empty if there is none. */
export function labelIdentity(dataDirectory: string): string {
  const stat = statSync(join(dataDirectory, LABEL), { bigint: true, throwIfNoEntry: false });
  return stat ? `${stat.ino}:${stat.ctimeNs}` : "";
}

/** Records which label the running primary has. An empty `identity` means that it has none. */
export function recordLabel({ stateDirectory }: ServerPaths, identity: string): void {
  if (stateDirectory === undefined) return;
  if (identity === "") rmSync(join(stateDirectory, RECORD_FILE), { force: true });
  else writeDurably(join(stateDirectory, RECORD_FILE), identity);
}

function isRecorded({ dataDirectory, stateDirectory }: ServerPaths): boolean {
  const recorded = stateDirectory === undefined ? null : readIfExists(join(stateDirectory, RECORD_FILE));
  return recorded !== null && recorded === labelIdentity(dataDirectory);
}

/**
 * Renames the label of an interrupted backup. The server must be down. Returns true if there was such a label.
 * Spec: OPEN-4
 */
export function renameInterruptedLabel(server: ServerPaths): boolean {
  if (!isRecorded(server)) return false;
  const { dataDirectory } = server;
  renameSync(join(dataDirectory, LABEL), join(dataDirectory, INTERRUPTED_LABEL));
  syncDirectory(dataDirectory);
  recordLabel(server, "");
  return true;
}

/**
 * Whether the agent cannot tell if `backup_label` belongs to a killed server or to a restored copy. That is the case if
 * it has not recorded the label, and there is a `postmaster.pid`, which a restored copy should not contain.
 * Spec: OPEN-4
 */
export function isLabelInDoubt(server: ServerPaths): boolean {
  const { dataDirectory } = server;
  const isExclusive = /^BACKUP METHOD: pg_start_backup$/m.test(readIfExists(join(dataDirectory, LABEL)) ?? "");
  return isExclusive && existsSync(join(dataDirectory, "postmaster.pid")) && !isRecorded(server);
}
