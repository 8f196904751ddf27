/**
 * The temporary directory that holds everything a run creates. Its name contains the pid and start time of the owning
 * process. If a run is killed, the next one sees from the name that the process is gone, and removes what it left.
 */
import {
  accessSync,
  chmodSync,
  constants,
  existsSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { signal } from "../../../agent/os/processes.ts";
import { watchLogs } from "./evidence.ts";
import { isTraversable } from "../../../scripts/fetch/cache.mjs";
import { listFirewallTables, removeFirewalls } from "./firewalls.ts";
import { hasSegment, removeSharedMemory, listSharedMemory, type SharedMemory } from "./postgres.ts";
import { notYet, until } from "./until.ts";

const NAME = /^interrex-demo-(\d+)-(\d+)-[A-Za-z0-9]+$/;
const KILL_DEADLINE_MS = 20_000;
const POLL_EVERY_MS = 10;

/** Creates this process's temporary directory. Every account can traverse it, and only its owner can list it. */
export function makeTempdir(): string {
  const base = temporaryBase();
  const directory = mkdtempSync(join(base, `interrex-demo-${process.pid}-${readStartTime(process.pid) ?? 0}-`));
  chmodSync(directory, 0o711);
  watchLogs(directory);
  return directory;
}

/** Removes the directories of this account's runs whose process no longer exists. Returns their paths. */
export async function clearAbandoned(): Promise<string[]> {
  const base = temporaryBase();
  const abandoned = readdirSync(base)
    .filter((name) => isAbandoned(base, name))
    .map((name) => join(base, name));
  for (const directory of abandoned)
    await clearDirectory(directory, { files: [], segments: [] }).catch((error: NodeJS.ErrnoException) => {
      // Another run is removing it too.
      if (error.code !== "ENOENT") throw error;
    });
  return abandoned;
}

/**
 * Kills every process that runs in the directory, removes their shared memory and that in `known`, and then removes the
 * directory. Returns a description of each thing that is left behind, usually none.
 */
export async function clearDirectory(directory: string, known: SharedMemory): Promise<string[]> {
  const states = findStateDirectories(directory);
  const listPids = (): number[] => [
    ...new Set([...listProcessesInDirectory(directory), ...states.flatMap(listGuardianPids)]),
  ];
  const memories = [known, ...findDataDirectories(directory).map((data) => listSharedMemory(data))];
  await until(`ending what works in ${directory}`, { deadlineMs: KILL_DEADLINE_MS, everyMs: POLL_EVERY_MS }, () => {
    const pids = listPids();
    for (const pid of pids) signal(pid, "SIGKILL");
    return pids.length === 0 || notYet(`processes ${pids.join(", ")} are still there`);
  });
  for (const memory of memories) await removeSharedMemory(memory);
  const left = listPids();
  const firewalls = await removeFirewalls(listFirewallTables(findConfigFiles(directory)));
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  return [...listLeftovers(directory, { pids: left, memories }), ...firewalls];
}

/**
 * Returns the pid of the guardian of an agent's state directory, whatever its working directory is. Returns null if
 * none is running.
 */
export function findGuardianPid(stateDirectory: string): number | null {
  try {
    const pid = Number.parseInt(readFileSync(join(stateDirectory, "guardian.pid"), "ascii"), 10);
    return isGuardian(pid) ? pid : null;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
}

/** Returns the union of both, without duplicates. */
export function joinSharedMemory(a: SharedMemory, b: SharedMemory): SharedMemory {
  return { files: [...new Set([...a.files, ...b.files])], segments: [...new Set([...a.segments, ...b.segments])] };
}

/** Lists the processes whose working directory is in `directory`, except zombies and this process. */
export function listProcessesInDirectory(directory: string): number[] {
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => Number.isInteger(pid) && pid !== process.pid && hasCwdInside(pid, directory) && !isZombie(pid));
}

function listLeftovers(directory: string, known: { pids: number[]; memories: SharedMemory[] }): string[] {
  const { pids, memories } = known;
  return [
    ...[...new Set([...pids, ...listProcessesInDirectory(directory)])].map((pid) => `process ${pid}`),
    ...(existsSync(directory) ? [directory] : []),
    ...memories.flatMap(({ files }) => files).filter((path) => existsSync(path)),
    ...memories
      .flatMap((memory) => memory.segments)
      .filter(hasSegment)
      .map((id) => `System V shared memory segment ${id}`),
  ];
}

/**
 * Finds the directories in which a server runs or has run. Its postmaster.pid names its shared memory even after it has
 * died.
 */
function findDataDirectories(directory: string): string[] {
  return foldersWith("postmaster.pid", directory);
}

/** Directories in which an agent has stored its state, and may have left a guardian. */
function findStateDirectories(directory: string): string[] {
  return foldersWith("state.json", directory);
}

function findConfigFiles(directory: string): string[] {
  return foldersWith("agent.toml", directory).map((folder) => join(folder, "agent.toml"));
}

function foldersWith(file: string, directory: string): string[] {
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.name === file)
    .map((entry) => entry.parentPath);
}

function listGuardianPids(stateDirectory: string): number[] {
  const pid = findGuardianPid(stateDirectory);
  return pid === null ? [] : [pid];
}

/** The command line is checked because the pid may have been reused by another process. */
function isGuardian(pid: number): boolean {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, "latin1").includes("guardian") && !isZombie(pid);
  } catch {
    return false;
  }
}

/** The servers' account must be able to reach its files, so a private TMPDIR is not used when root starts them. */
function temporaryBase(): string {
  const wanted = resolve(tmpdir());
  accessSync(wanted, constants.W_OK);
  if (process.getuid?.() !== 0 || isTraversable(wanted)) return wanted;
  if (isTraversable("/tmp")) return "/tmp";
  throw new Error(`TMPDIR = "${wanted}" cannot be entered by other accounts, which the servers run as: use another`);
}

function isAbandoned(base: string, name: string): boolean {
  const match = NAME.exec(name);
  if (!match) return false;
  const { uid } = lstatSync(join(base, name), { throwIfNoEntry: false }) ?? {};
  return uid === process.getuid?.() && readStartTime(Number(match[1])) !== match[2];
}

/** Returns a process's start time in kernel ticks, or null if it is gone. A reused pid has a different start time. */
function readStartTime(pid: number): string | null {
  const fields = statFields(pid);
  return fields && fields[0] !== "Z" ? (fields[19] ?? null) : null;
}

function isZombie(pid: number): boolean {
  const state = statFields(pid)?.[0];
  return state === undefined || state === "Z" || state === "X";
}

/**
 * Returns the fields of `/proc/PID/stat`, beginning with the state. The command name before them may contain spaces.
 */
function statFields(pid: number): string[] | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
    return stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  } catch {
    return null;
  }
}

function hasCwdInside(pid: number, directory: string): boolean {
  try {
    const cwd = readlinkSync(`/proc/${pid}/cwd`);
    return cwd === directory || cwd.startsWith(`${directory}/`) || cwd === `${directory} (deleted)`;
  } catch {
    return false;
  }
}
