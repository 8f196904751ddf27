/**
 * Rebuilds a data directory with a command that copies another server into a fresh directory next to it. The old
 * directory is untouched until the copy is complete, and is then kept under another name.
 */
import {
  existsSync,
  lstatSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  realpathSync,
  rmSync,
  statSync,
} from "node:fs";
import { mkdir, rename, rm } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { DATA_DELETED } from "#shared/domain/loss.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { lockData } from "../../../os/lock.ts";
import { withDiskSpaceWatch } from "../../copy-watch.ts";
import type { CopyOptions } from "../../engine.ts";
import { CLONE_COMMAND, cloneVariables, parseBasebackupProgress } from "./clone-command.ts";
import { getErrorCode } from "../connection/connection.ts";
import { readControlFile } from "../files/control-file.ts";
import { formatLastOutput } from "../../../os/programs.ts";
import { runProgram } from "../host/programs.ts";
import { copyDirectoryAttributes } from "./files.ts";
import { clearTargets, listUnusedTargets, placeNewTablespaces, remedyForTarget } from "./new-tablespaces.ts";
import {
  linkPart,
  WAL_LINK,
  makeDirectories,
  listMountsUnder,
  partsOutside,
  removeEmptyDirectories,
  removeDirectories,
  sharedPart,
  type ExternalPart,
} from "./parts.ts";
import { readSourceTablespaces } from "./source.ts";
import { beforeTrial, stopServer, type TrialStart, runTrialStart } from "./trial.ts";
import { checkPages, CopyOutputScanner, assertUndamaged, assertHasTablespaces } from "./verify-copy.ts";
import { assertOk, assertNotCancelled, Refusal } from "../../refusal.ts";
import { rollBackOrStuck, CLONE_STUCK } from "../../exchange.ts";
import type { Control } from "../connection/control.ts";
import { measureDirectory } from "../../../os/files.ts";
import type { Restore } from "../../restore.ts";
import type { ProblemWithRemedy } from "../../requirements.ts";
import { listPids } from "../../../os/processes.ts";

const FAILED = "clone-failed";

export interface Clone extends Control, CopyOptions {
  upstream: Endpoint;
  onExit: () => void;
  /** Run by `/bin/sh -c`. */
  command: string;
  /** The label in the name under which the old data directory is kept. */
  oldAs: "diverged" | "replaced";
  /** Writes this host's configuration into the copy. */
  configure: (fresh: string) => Promise<void>;
}

/** The directories of one clone. They share a parent, so that they can be swapped by renaming. */
interface Directories {
  parent: string;
  data: string;
  fresh: string;
  old: string;
  /** The WAL directory and tablespaces outside the data directory, with their locations for the copy. */
  parts: ExternalPart[];
  /** The operator's directories that the copy fills with tablespaces, on a host that has no data yet. */
  filled: string[];
}

/**
 * Throws the Refusal `clone-failed` if the data directory cannot be replaced by renaming. A mount point could only be
 * emptied and refilled. A crash would then leave a mix of old and new files, and every base backup would contain the
 * old cluster.
 */
export function assertCanClone({ options }: Pick<Clone, "options">): void {
  const fault = whyNotReplaceable(options.dataDirectory);
  if (fault) throw new Refusal(FAILED, `${fault.found}: ${fault.remedy}`);
}

function mountPointFault(data: string): ProblemWithRemedy {
  return {
    found: `${data} is a mount point, and a clone takes the place of the directory itself`,
    remedy:
      'set server.rebuild = "rewind", which works within it, or stop the server, move all that is in it into a new directory below it, and name that one in server.data_directory',
  };
}

export function whyNotReplaceable(dataDirectory: string): ProblemWithRemedy | null {
  const data = realpathSync(dataDirectory);
  const [mounted] = listMountsUnder(data);
  if (mounted === data || statSync(data).dev !== statSync(dirname(data)).dev) {
    return mountPointFault(data);
  }
  if (mounted === undefined) return null;
  const found = `${mounted} is mounted within the data directory, and would not go with it`;
  return { found, remedy: "mount it elsewhere, and put a link in its place" };
}

/**
 * Runs the command, verifies the copy, stops the server and swaps the directories. Returns a description for the
 * operator.
 *
 * Throws a Refusal. After `clone-failed` and `called-off` the old data directory is unchanged and in place, and the
 * fresh one is removed. After `clone-stuck` the old one could not be put back. Spec: RECOVER-2
 */
export async function clone(control: Clone): Promise<string> {
  const data = realpathSync(control.options.dataDirectory);
  const isNew = isWithoutData(data);
  const directories = planDirectories(data, new Date().toISOString().replaceAll(/[-:.]/g, ""), control.oldAs);
  let method = control.command === CLONE_COMMAND ? "pg_basebackup" : "clone_command";
  try {
    await removeAbandonedCopies(data);
    await control.saving?.ensureSpace(data);
    await control.saving?.register(directories.old);
    await mkdir(directories.fresh, { mode: 0o700 });
    copyDirectoryAttributes(directories.fresh, data);
    makeDirectories(directories.parts, data);
    const restored = control.restore && (await restoreBackup(control, control.restore, directories));
    if (restored) method = `the backup ${restored.label}`;
    else await withDiskSpaceWatch(control, directories.parent, (watched) => runCommand(watched, directories));
    assertSameCluster(directories, restored ? BACKUP_MESSAGES : CLONE_MESSAGES);
    if (restored) await assertHasTablespaces(control, directories.fresh, directories.parts);
    await placeParts(control, directories);
    await prepareCopy(control, directories);
    assertNotCancelled(control);
    await stopServer(control, FAILED);
    await assertOk(control.mayReplace());
    await swapDirectories(directories);
    await startOrRollBack({ ...control, ...restored }, directories);
  } catch (error) {
    // If the removal fails, the next clone cleans up. After `clone-stuck` nothing is removed, because the copy may be
    // in place as the data directory.
    if (!(error instanceof Refusal && error.code === CLONE_STUCK)) await removeCopy(directories).catch(() => {});
    if (error instanceof Refusal) throw error;
    throw new Refusal(FAILED, `${(error as Error).message}: ${remedyForError(error, directories)}`);
  }
  await removeEmptyDirectories(directories.parts);
  if (isNew) {
    await rm(directories.old, { recursive: true, force: true });
    return method;
  }
  if (control.inPlace && control.oldAs === "replaced")
    return `${method}; ${DATA_DELETED}, and the other files are in ${directories.old}`;
  const outside = directories.parts.map(({ now }) => now).join(", ");
  return `${method}; the data directory before it is ${directories.old}${outside && `, with ${outside}`}`;
}

/** Whether the data directory is empty, apart from the agent's own files. */
export function isWithoutData(data: string): boolean {
  try {
    return !existsSync(join(data, "PG_VERSION")) && readdirSync(data).every((name) => name.startsWith("interrex."));
  } catch {
    // A directory that cannot be read may contain data.
    return false;
  }
}

function planDirectories(data: string, timestamp: string, oldAs: Clone["oldAs"] = "diverged"): Directories {
  const parts = partsOutside(data, timestamp);
  return {
    parent: dirname(data),
    data,
    fresh: `${data}.clone-${timestamp}`,
    old: `${data}.${oldAs}-${timestamp}`,
    parts,
    filled: [],
  };
}

/** Removes unfinished copies left by agents that were killed. */
async function removeAbandonedCopies(data: string): Promise<void> {
  const prefix = `${basename(data)}.clone-`;
  for (const name of readdirSync(dirname(data))) {
    const timestamp = name.slice(prefix.length);
    if (!name.startsWith(prefix) || !/^\d{8}T\d{9}Z$/.test(timestamp)) continue;
    killCopyProcesses(join(dirname(data), name));
    await removeCopy(planDirectories(data, timestamp));
  }
}

/** Kills the processes that still write into a copy. A clone command outlives an agent that was killed. */
function killCopyProcesses(fresh: string): void {
  for (const pid of listPids()) {
    try {
      if (readlinkSync(`/proc/${pid}/cwd`) === realpathSync(fresh)) process.kill(pid, "SIGKILL");
    } catch {
      // The process has exited, or belongs to another user.
    }
  }
}

/**
 * Removes all directories of a copy. Its data directory goes last, because after an interruption the next cleanup needs
 * the timestamp in that name to find the others.
 */
async function removeCopy({ fresh, parts, filled }: Directories): Promise<void> {
  await clearTargets(filled);
  await removeDirectories(parts);
  // The retries are for a process that was just killed and may still complete a write there.
  await rm(fresh, { recursive: true, force: true, maxRetries: 5 });
}

/** Restores a backup into the fresh directory, instead of copying a running server. Spec: BACKUP-3 */
async function restoreBackup(control: Clone, restore: Restore, { fresh, parts }: Directories) {
  const beganMs = performance.now();
  const tablespaces = new Map(
    parts.filter(({ link }) => link !== WAL_LINK).map(({ link, next }) => [basename(link), next]),
  );
  const variables = cloneVariables({ ...control, target: fresh, parts, locations: new Map() });
  const label = await restore({ directory: fresh, tablespaces, variables }, control).finally(() =>
    assertNotCancelled(control),
  );
  const copiedBytes = await measureDirectory(fresh);
  const onReplay = () => control.onProgress({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
  return { label, onReplay };
}

async function runCommand(control: Clone, { data, fresh, parts, filled }: Directories): Promise<void> {
  const { options, upstream, command, deadline, signal, onProgress } = control;
  const locations = await readSourceTablespaces(upstream, options);
  const added = placeNewTablespaces(locations, parts);
  // A server that has data may still be replaying, and could begin to use these directories itself.
  if (isWithoutData(data)) filled.push(...listUnusedTargets(added));
  const copying = beforeTrial(deadline);
  const beganMs = performance.now();
  let copiedBytes = 0;
  const toolOutput = new CopyOutputScanner(control);
  const onOutput = (output: string) => {
    toolOutput.read(output);
    const copied = parseBasebackupProgress(output);
    if (copied === null || copied.copiedBytes <= copiedBytes) return;
    ({ copiedBytes } = copied);
    // The timeouts restart on progress, so a server of any size can be copied as long as the copy grows.
    for (const each of [deadline, copying]) each.restart();
    onProgress({ ...copied, forMs: performance.now() - beganMs });
  };
  const result = await runProgram({
    path: "/bin/sh",
    args: ["-c", command],
    owner: options,
    workingDirectory: fresh,
    environment: cloneVariables({ upstream, options, target: fresh, parts, locations, added }),
    deadline: copying,
    onOutput,
    signal,
  });
  assertNotCancelled(control);
  await assertUndamaged(control, toolOutput, CLONE_MESSAGES.ifDamaged);
  if (result.ok) return;
  const remedy = remedyForTarget(result.output, added) ?? remedyForOutput(result.output, parts);
  throw new Refusal(FAILED, `clone_command: ${formatLastOutput(result)}${remedy === null ? "" : `: ${remedy}`}`);
}

function remedyForOutput(output: string, parts: readonly ExternalPart[]): string | null {
  if (/could not open \w+ "\.\/.*Permission denied/.test(output))
    return "that path is in the data directory of the source: let the server's account read it there, or move it away";
  const isOccupied = /exists but is not empty/.test(output) && parts.length > 0;
  return isOccupied ? "give pg_basebackup $INTERREX_BASEBACKUP_OPTIONS, or leave server.clone_command out" : null;
}

/**
 * Moves the WAL and the tablespaces to their own disks, unless the command put them there. The copy must not share a
 * directory with the old server.
 */
async function placeParts({ options, deadline }: Clone, { fresh, parts }: Directories): Promise<void> {
  const shared = sharedPart(fresh, parts);
  if (shared !== null) {
    throw new Refusal(FAILED, `the clone uses ${shared.now}, as the server does: map it to ${shared.next}`);
  }
  for (const part of parts) {
    if (lstatSync(join(fresh, part.link), { throwIfNoEntry: false })?.isDirectory() !== true) continue;
    const copied = await runProgram({
      path: "/bin/cp",
      args: ["-a", `${join(fresh, part.link)}/.`, part.next],
      owner: options,
      workingDirectory: fresh,
      deadline,
    });
    if (!copied.ok)
      throw new Refusal(FAILED, `${part.link} could not be moved to ${part.next}: ${formatLastOutput(copied)}`);
    await linkPart(fresh, part);
  }
}

const CLONE_MESSAGES = {
  name: "the clone",
  ifEmpty: "clone_command succeeded, but left no data directory in $INTERREX_TARGET_DIRECTORY: have it copied there",
  ifForeign: "clone the primary of this dataservice",
  ifDamaged: "provision from a member that is sound, or restore a backup",
};
const BACKUP_MESSAGES: typeof CLONE_MESSAGES = {
  name: "the backup",
  ifEmpty: "the restored backup is no data directory: have server.backup_restore_command unpack it",
  ifForeign: "keep the backups of each dataservice apart",
  ifDamaged: "make a new backup, or provision from a member that is sound",
};

/** Throws unless the copy has the same system identifier and major version as the old data directory. */
function assertSameCluster({ data, fresh }: Directories, { name, ifEmpty, ifForeign }: typeof CLONE_MESSAGES): void {
  const readVersion = (directory: string) => readFileSync(join(directory, "PG_VERSION"), "utf8").trim();
  if (!existsSync(join(fresh, "PG_VERSION")) || !existsSync(join(fresh, "global", "pg_control"))) {
    throw new Refusal(FAILED, ifEmpty);
  }
  if (!existsSync(join(data, "PG_VERSION"))) return;
  if (readVersion(fresh) !== readVersion(data)) {
    throw new Refusal(FAILED, `${name} is of version ${readVersion(fresh)}, the server of ${readVersion(data)}`);
  }
  const [found, wanted] = [readControlFile(fresh)?.systemId, readControlFile(data)?.systemId];
  // Without the old control file the coordinator checks the copy, as on a host that had no data.
  if (found !== undefined && found === (wanted ?? found)) return;
  throw new Refusal(
    FAILED,
    `${name} has the system identifier ${found ?? "unknown (no valid pg_control)"}, the server ${wanted ?? "none"}: ${ifForeign}`,
  );
}

/**
 * Gives the copy this host's configuration, removes the source's `postmaster.pid` and `recovery.signal`, and syncs the
 * copy to disk.
 */
async function prepareCopy({ options, deadline, configure }: Clone, { fresh, data }: Directories): Promise<void> {
  copyDirectoryAttributes(fresh, data);
  for (const name of ["postmaster.pid", "recovery.signal"]) rmSync(join(fresh, name), { force: true });
  await configure(fresh);
  const synced = await runProgram({
    path: join(options.binDirectory, "initdb"),
    args: ["--sync-only", "-D", fresh],
    owner: options,
    workingDirectory: fresh,
    deadline,
  });
  if (!synced.ok) throw new Refusal(FAILED, `the clone could not be flushed to disk: ${formatLastOutput(synced)}`);
}

/**
 * Renames the data directory to `old`, and the copy to the data directory. A crash between the two renames leaves no
 * data directory, but both directories survive under names that tell them apart.
 */
async function swapDirectories({ parent, data, fresh, old }: Directories): Promise<void> {
  // The new directory is locked before the swap, so that another agent never finds the data directory unlocked.
  if (!lockData(fresh)) throw new Refusal(FAILED, `another agent uses ${fresh}: stop that agent`);
  await rename(data, old);
  try {
    await rename(fresh, data);
  } catch (error) {
    await rollBackOrStuck({ data, old }, () => rename(old, data));
    throw error;
  } finally {
    syncDirectory(parent);
  }
}

/** Starts the server once in the copy. If that fails or a page is damaged, the old directory is put back. */
async function startOrRollBack(control: Clone & Pick<TrialStart, "onReplay">, directories: Directories): Promise<void> {
  try {
    // A pg_basebackup copy includes all the WAL that it needs, and the source has verified each page that it sent.
    const isBaseBackup = !control.restore && control.command === CLONE_COMMAND;
    await runTrialStart({ ...control, code: FAILED, needsArchive: !isBaseBackup });
    if (!isBaseBackup) await checkCopy(control);
  } catch (error) {
    await rollBackOrStuck(directories, async () => {
      await stopServer(control, CLONE_STUCK);
      await rename(directories.data, directories.fresh);
      await rename(directories.old, directories.data);
      syncDirectory(directories.parent);
    });
    throw error;
  }
}

async function checkCopy(control: Clone): Promise<void> {
  const beganMs = performance.now();
  const copiedBytes = await measureDirectory(control.options.dataDirectory);
  const onProgress = () => control.onProgress({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
  await checkPages(control, (control.restore ? BACKUP_MESSAGES : CLONE_MESSAGES).ifDamaged, onProgress);
}

function remedyForError(error: unknown, { parent, data }: Directories): string {
  const mountRemedy = Object.values(mountPointFault(data)).join(": ");
  const { path = data } = error as NodeJS.ErrnoException;
  const permissionRemedy = `let the agent's account create and rename directories in ${dirname(path)}`;
  const remedies: Record<string, string> = {
    EACCES: permissionRemedy,
    EPERM: permissionRemedy,
    EBUSY: mountRemedy,
    EXDEV: mountRemedy,
    ENOSPC: `there must be room for a second copy of the cluster in ${parent}`,
  };
  return remedies[getErrorCode(error)] ?? "the data directory is as it was";
}
