/**
 * Carries over the host's own configuration files from the old data directory. A copy has either none of them, or those
 * of its source.
 */
import { cp, lchown, lstat, readdir } from "node:fs/promises";
import { join } from "node:path";
import { tryFindServerProcess } from "../../../os/processes.ts";
import type { Control } from "../control.ts";
import { readReplicaDelay } from "../replication/delay.ts";
import { readMetadata, updateMetadata } from "../server/metadata.ts";

/** Option files, MySQL's persisted variables and keyring manifest, and certificates with their keys. */
export const HOST_FILES = /\.(?:cnf|my|pem|crt|key)$/;
/** These belong to the data, not to the host: the server's UUID, and the options of `mariadb-backup`. */
const DATA_SPECIFIC_FILES = new Set(["auto.cnf", "backup-my.cnf"]);

/**
 * Copies the host's configuration files from the data directory into `copy`. It also stores the replication delay in
 * the copy's metadata, from where it is set again when the copy follows. Only a running server can report its delay.
 */
export async function carryOwnConfiguration(control: Control, copy: string): Promise<void> {
  const { dataDirectory } = control.options;
  for (const name of await readdir(dataDirectory)) {
    if (!HOST_FILES.test(name) || DATA_SPECIFIC_FILES.has(name)) continue;
    const [from, to] = [join(dataDirectory, name), join(copy, name)];
    const found = await lstat(from);
    if (found.isDirectory()) continue;
    await cp(from, to, { verbatimSymlinks: true });
    if (process.getuid?.() === 0) await lchown(to, found.uid, found.gid);
  }
  const delayS = tryFindServerProcess(dataDirectory) === null ? 0 : await readReplicaDelay(control).catch(() => 0);
  updateMetadata(copy, { endedDelayS: delayS || readMetadata(dataDirectory).endedDelayS });
}
