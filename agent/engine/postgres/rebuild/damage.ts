/**
 * Marks a data directory that pg_rewind has begun to change and not finished. It looks like any other, but neither a
 * server nor pg_rewind can use it, and its log proves nothing.
 *
 * The mark is beside the kept log, because pg_rewind removes files from the data directory that its source does not
 * have. It names the inode of the control file, which pg_rewind writes in place. So it does not apply to a data
 * directory that an operator has put there since.
 */
import { existsSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { Deadline } from "../../../os/deadline.ts";
import { writeDurably } from "../../../os/files.ts";
import { isAlive, signal } from "../../../os/processes.ts";
import { waitFor } from "../../refusal.ts";
import { restoreConfiguration } from "./files.ts";
import { configurationOf } from "./log.ts";

const MARK = "rewind-begun";
/** Beside the mark once the data directory has the host's configuration again. An operator may change it there from then on. */
const RESTORED = "configuration-restored";
/** Versions before 0.6.0 left the mark behind after the clone that repaired the member. This file says that a mark is not one of theirs. */
const UNREPAIRED = "not-repaired-yet";
const KILL_TIMEOUT_MS = 5_000;
const POLL_EVERY_MS = 20;

/** From now on the data directory counts as damaged. Spec: RECOVER-2 */
export function markBegun(kept: string, dataDirectory: string): void {
  writeDurably(join(kept, UNREPAIRED), "");
  writeDurably(join(kept, MARK), identityOf(dataDirectory));
}

/** The data directory is whole again: removes the mark. */
export function markEnded(kept: string): void {
  for (const name of [MARK, RESTORED, UNREPAIRED]) rmSync(join(kept, name), { force: true });
  syncDirectory(kept);
}

/**
 * The kept log of the rewind that has left this data directory unfinished; null when there is none. It also counts if an
 * operator has emptied the directory since, to make room for a clone. Spec: RECOVER-2
 */
export function unfinishedRewind(keepDirectory: string | undefined, dataDirectory: string): string | null {
  if (keepDirectory === undefined || !isDirectory(keepDirectory)) return null;
  const kept = readdirSync(keepDirectory)
    .filter((name) => name !== "lost+found")
    .toSorted()
    .map((name) => join(keepDirectory, name))
    .filter(isDirectory);
  if (!hasControlFile(dataDirectory)) {
    const newest = kept.findLast((path) => existsSync(configurationOf(path)));
    if (newest === undefined) return null;
    const has = (name: string): boolean => existsSync(join(newest, name));
    // A rewind that a version before 0.6.0 began has no UNREPAIRED. RESTORED then shows that this version found it unfinished.
    return has(MARK) && (has(UNREPAIRED) || has(RESTORED)) ? newest : null;
  }
  const identity = identityOf(dataDirectory);
  return kept.find((path) => readIfExists(join(path, MARK)) === identity) ?? null;
}

/**
 * Gives a data directory the host's configuration back, which an unfinished rewind has emptied or replaced by the source's.
 * The pg_rewind of an agent that was killed is ended first: nobody waits for its result. Spec: RECOVER-2
 */
export async function restoreAfterRewind(keepDirectory: string | undefined, dataDirectory: string): Promise<void> {
  const kept = hasControlFile(dataDirectory) ? unfinishedRewind(keepDirectory, dataDirectory) : null;
  if (kept === null || existsSync(join(kept, RESTORED))) return;
  const rewinders = rewindersOf(dataDirectory);
  for (const pid of rewinders) signal(pid, "SIGKILL");
  const polling = { everyMs: POLL_EVERY_MS, deadline: new Deadline(KILL_TIMEOUT_MS) };
  await waitFor("the end of pg_rewind", polling, () => !rewinders.some(isAlive));
  await restoreConfiguration(configurationOf(kept), dataDirectory);
  writeDurably(join(kept, RESTORED), "");
}

function hasControlFile(dataDirectory: string): boolean {
  return existsSync(join(dataDirectory, "global", "pg_control"));
}

/** The processes of pg_rewind that work on a data directory. An agent that has ended may have left them. */
export function rewindersOf(dataDirectory: string): number[] {
  const { dev, ino } = statSync(dataDirectory);
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => Number.isInteger(pid) && isRewinder(pid, { dev, ino }));
}

function isRewinder(pid: number, directory: { dev: number; ino: number }): boolean {
  try {
    if (readFileSync(`/proc/${pid}/comm`, "latin1").trim() !== "pg_rewind" || !isAlive(pid)) return false;
    const { dev, ino } = statSync(`/proc/${pid}/cwd`);
    return dev === directory.dev && ino === directory.ino;
  } catch {
    return false;
  }
}

/** An operator may have put a file beside the kept logs, or a link to where one was moved. */
function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
}

function identityOf(dataDirectory: string): string {
  const { dev, ino, birthtimeNs } = statSync(join(dataDirectory, "global", "pg_control"), { bigint: true });
  return `${dev} ${ino} ${birthtimeNs}\n`;
}
