/**
 * The `backup_label` that `pg_start_backup` writes into the data directory of a running primary, up to PostgreSQL 14.
 * If the server is killed before `pg_stop_backup`, its next start takes the directory for a base backup, and as a standby
 * waits for ever for that backup's end.
 *
 * A copy of the directory has the same label, and would be corrupt without it. So the agent puts aside only the very
 * file that it has seen beside the running primary. It knows that file by inode and change time, which no copy keeps.
 */
import { existsSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { writeDurably } from "../../../os/files.ts";
import type { PostgresOptions } from "../options.ts";

type Server = Pick<PostgresOptions, "dataDirectory" | "stateDirectory">;

const LABEL = "backup_label";
export const LABEL_ASIDE = "backup_label.interrupted";
/** In the agent's state directory. */
const RECORD = "backup-label";

/** Identifies the label in the data directory; empty if there is none. */
export function labelIdentity(dataDirectory: string): string {
  const stat = statSync(join(dataDirectory, LABEL), { bigint: true, throwIfNoEntry: false });
  return stat ? `${stat.ino}:${stat.ctimeNs}` : "";
}

/** Stores which label the running primary has; an empty `identity` for none. */
export function recordLabel({ stateDirectory }: Server, identity: string): void {
  if (stateDirectory === undefined) return;
  if (identity === "") rmSync(join(stateDirectory, RECORD), { force: true });
  else writeDurably(join(stateDirectory, RECORD), identity);
}

function isRecorded({ dataDirectory, stateDirectory }: Server): boolean {
  const recorded = stateDirectory === undefined ? null : readIfExists(join(stateDirectory, RECORD));
  return recorded !== null && recorded === labelIdentity(dataDirectory);
}

/** Puts the label of an interrupted backup aside, while the server is down. True if there was one. Spec: OPEN-4 */
export function putLabelAside(server: Server): boolean {
  if (!isRecorded(server)) return false;
  const { dataDirectory } = server;
  renameSync(join(dataDirectory, LABEL), join(dataDirectory, LABEL_ASIDE));
  syncDirectory(dataDirectory);
  recordLabel(server, "");
  return true;
}

/** Whether the directory may be a killed server's as well as a restored copy, which should hold no `postmaster.pid`. */
export function isLabelInDoubt(server: Server): boolean {
  const { dataDirectory } = server;
  const isExclusive = /^BACKUP METHOD: pg_start_backup$/m.test(readIfExists(join(dataDirectory, LABEL)) ?? "");
  return isExclusive && existsSync(join(dataDirectory, "postmaster.pid")) && !isRecorded(server);
}
