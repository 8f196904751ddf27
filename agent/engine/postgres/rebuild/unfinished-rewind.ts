/**
 * Marks a data directory that pg_rewind has started to change but not finished. Such a directory looks normal, but
 * neither a server nor pg_rewind can use it, and its WAL cannot be trusted.
 *
 * The marker file is stored with the saved WAL, because pg_rewind deletes files from the data directory that the source
 * does not have. It contains the inode of `pg_control`, which pg_rewind overwrites in place. So the marker does not
 * apply to a different data directory that an operator has put there since. Spec: RECOVER-2
 */
import { existsSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { Deadline } from "../../../os/deadline.ts";
import { writeDurably } from "../../../os/files.ts";
import { listPids, isAlive, signal } from "../../../os/processes.ts";
import { waitFor } from "../../refusal.ts";
import { restoreConfiguration } from "./files.ts";
import { savedConfigurationPath } from "./keep-wal.ts";
import { migrate } from "../../../migrations.ts";

const MARKER = "rewind-begun";
/**
 * This file is written next to the marker once the host's configuration is restored. From then on an operator may edit
 * that configuration, so it is not restored again.
 */
const RESTORED = "configuration-restored";
/**
 * This file is written and removed together with the marker. Versions before 0.6.0 did not write it, and left the
 * marker behind after a clone had repaired the member. So it shows that a marker is not such a leftover.
 */
const UNREPAIRED = "not-repaired-yet";
const KILL_TIMEOUT_MS = 5_000;
const POLL_EVERY_MS = 20;

/** Writes the marker. From now on the data directory counts as damaged. Spec: RECOVER-2 */
export function markRewindStarted(kept: string, dataDirectory: string): void {
  writeDurably(join(kept, UNREPAIRED), "");
  writeDurably(join(kept, MARKER), readControlFileIdentity(dataDirectory));
}

/** Removes the marker once the data directory is usable again. */
export function clearRewindMarker(kept: string): void {
  for (const name of [MARKER, RESTORED, UNREPAIRED]) rmSync(join(kept, name), { force: true });
  syncDirectory(kept);
}

/**
 * Returns the directory with the saved WAL of a rewind that left this data directory unfinished, or null if there is
 * none. The rewind still counts if an operator has since emptied the data directory to make room for a clone.
 * Spec: RECOVER-2
 */
export function unfinishedRewind(keepDirectory: string | undefined, dataDirectory: string): string | null {
  if (keepDirectory === undefined || !isDirectory(keepDirectory)) return null;
  const kept = readdirSync(keepDirectory)
    .filter((name) => name !== "lost+found")
    .toSorted()
    .map((name) => join(keepDirectory, name))
    .filter(isDirectory);
  if (!hasControlFile(dataDirectory)) {
    const newest = kept.findLast((path) => existsSync(savedConfigurationPath(path)));
    if (newest === undefined) return null;
    const files = migrate("rewind", new Set(readdirSync(newest)));
    return files.has(MARKER) && files.has(UNREPAIRED) ? newest : null;
  }
  const identity = readControlFileIdentity(dataDirectory);
  return kept.find((path) => readIfExists(join(path, MARKER)) === identity) ?? null;
}

/**
 * Restores the host's configuration, which an unfinished rewind may have truncated or replaced with the source's. A
 * pg_rewind left running by a killed agent is killed first, because nobody waits for its result. Spec: RECOVER-2
 */
export async function restoreAfterRewind(keepDirectory: string | undefined, dataDirectory: string): Promise<void> {
  const kept = hasControlFile(dataDirectory) ? unfinishedRewind(keepDirectory, dataDirectory) : null;
  if (kept === null || existsSync(join(kept, RESTORED))) return;
  const rewindPids = findRewindProcesses(dataDirectory);
  for (const pid of rewindPids) signal(pid, "SIGKILL");
  const polling = { everyMs: POLL_EVERY_MS, deadline: new Deadline(KILL_TIMEOUT_MS) };
  await waitFor("the end of pg_rewind", polling, () => !rewindPids.some(isAlive));
  await restoreConfiguration(savedConfigurationPath(kept), dataDirectory);
  writeDurably(join(kept, RESTORED), "");
}

function hasControlFile(dataDirectory: string): boolean {
  return existsSync(join(dataDirectory, "global", "pg_control"));
}

/**
 * Returns the pids of the pg_rewind processes that work on a data directory. They can outlive the agent that started
 * them.
 */
export function findRewindProcesses(dataDirectory: string): number[] {
  const { dev, ino } = statSync(dataDirectory);
  return listPids().filter((pid) => isRewindProcess(pid, { dev, ino }));
}

function isRewindProcess(pid: number, directory: { dev: number; ino: number }): boolean {
  try {
    if (readFileSync(`/proc/${pid}/comm`, "latin1").trim() !== "pg_rewind" || !isAlive(pid)) return false;
    const { dev, ino } = statSync(`/proc/${pid}/cwd`);
    return dev === directory.dev && ino === directory.ino;
  } catch {
    return false;
  }
}

/**
 * Whether the path leads to a directory. An operator may have put a plain file among the saved WAL directories, or
 * replaced one with a symlink.
 */
function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
}

function readControlFileIdentity(dataDirectory: string): string {
  const { dev, ino, birthtimeNs } = statSync(join(dataDirectory, "global", "pg_control"), { bigint: true });
  return `${dev} ${ino} ${birthtimeNs}\n`;
}
