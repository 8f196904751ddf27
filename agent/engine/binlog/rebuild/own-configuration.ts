/**
 * Carries over the host's own configuration files from the old data directory. A copy has either none of them, or those
 * of its source.
 */
import { cp, lchown, lstat, readdir } from "node:fs/promises";
import { join } from "node:path";
import { processSeen } from "../../../os/processes.ts";
import type { Control } from "../control.ts";
import { delayOf } from "../replication/delay.ts";
import { readMetadata, updateMetadata } from "../server/metadata.ts";

/** Option files, MySQL's persisted variables and keyring manifest, and certificates with their keys. */
const OWN = /\.(?:cnf|my|pem|crt|key)$/;
/** These belong to the data, not to the host: the server's UUID, and the options of `mariadb-backup`. */
const OF_THE_DATA = new Set(["auto.cnf", "backup-my.cnf"]);

/**
 * Also carries over the replication delay, which only a running server can report. It is set again when the copy
 * follows.
 */
export async function carryOwnConfiguration(control: Control, copy: string): Promise<void> {
  const { dataDirectory } = control.options;
  for (const name of await readdir(dataDirectory)) {
    if (!OWN.test(name) || OF_THE_DATA.has(name)) continue;
    const [from, to] = [join(dataDirectory, name), join(copy, name)];
    const found = await lstat(from);
    if (found.isDirectory()) continue;
    await cp(from, to, { verbatimSymlinks: true });
    if (process.getuid?.() === 0) await lchown(to, found.uid, found.gid);
  }
  const delayS = processSeen(dataDirectory) === null ? 0 : await delayOf(control).catch(() => 0);
  updateMetadata(copy, { endedDelayS: delayS || readMetadata(dataDirectory).endedDelayS });
}
