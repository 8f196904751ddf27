/**
 * Runs the operator's `archive_command` and `restore_command` as the server would, but on a copy of one file in a
 * temporary directory.
 *
 * The separate directory hides the other `.ready` files from the command. Tools such as pgBackRest and WAL-G would
 * archive those too, although they may be WAL from after a timeline fork. And pgBackRest's `archive-push-queue-max`
 * drops the given file if too much WAL is marked `.ready`.
 */
import { createHash } from "node:crypto";
import { existsSync, realpathSync } from "node:fs";
import { lchown, lstat, mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import { basename, join, relative } from "node:path";
import { KEPT_RESTORE_COMMAND } from "../files/configuration.ts";
import { operatorRestoreCommand, operatorValues } from "../files/operator-arguments.ts";
import { Deadline } from "../../../os/deadline.ts";
import { freeBytes, MIB } from "../../../os/disks.ts";
import type { PostgresOptions } from "../options.ts";
import { runProgram } from "../host/programs.ts";
import { copyUnrecycled, readValidSegmentHeader, withFile } from "./segment-file.ts";
import { formatLastOutput, type ProgramResult } from "../../../os/programs.ts";
import { until } from "../../../os/wait.ts";
import { isAlive } from "../../../os/processes.ts";

const BUFFER_BYTES = 256 * 1_024;
const FILE_TIMEOUT_MS = 60_000;
/** A file in the archive that has not changed for this long is no longer being copied. */
const STEADY_MS = 1_000;
/** Base backups skip names that start with `pgsql_tmp`. */
const WORK_DIRECTORY_PREFIX = "pgsql_tmp.interrex.archive-";
/** With less space the directory is made in memory, because only archiving can empty a disk that WAL has filled. */
const MIN_FREE_BYTES = 64 * MIB;
const IN_MEMORY = "/dev/shm";
/**
 * A `restore_command` may delete all segments older than `%r`. This is the lowest possible segment name, so nothing is
 * deleted.
 */
const KEEP_ALL = { "%r": "0".repeat(24) };
const ON = /^(?:on|true|yes|1)$/i;

/**
 * How the archived file of the same name compares with the local file. A `piece` is shorter than the local file, as
 * after a crash during the copy. If the local file is gone, nothing can be compared, and the result is `same`.
 */
export type ArchivedState = "same" | "piece" | "different" | "absent";

/** Access to the WAL archive. `path` is the path of a local file whose base name is also its name in the archive. */
export interface Archive {
  /** Archives the file. Returns an error message, or null on success. */
  store: (path: string) => Promise<string | null>;
  /**
   * `has`, `fetch` and `find` are null without a `restore_command`. If the archive is unreachable, every file appears
   * to be missing.
   */
  has: ((file: string) => Promise<boolean>) | null;
  /** Reads the file into memory, so use it only for small files. */
  fetch: ((file: string) => Promise<Buffer | null>) | null;
  find: ((path: string) => Promise<ArchivedState>) | null;
}

/**
 * Returns access to the server's WAL archive. Returns null if the server does not archive, if it archives even as a
 * standby (`archive_mode = always`), or if it uses an `archive_library`, which only the server can run. The settings
 * are read from the configuration files, because a fence or a start would mistake `postgres -C` for a server process.
 */
export function getArchive(options: PostgresOptions, signal?: AbortSignal): Archive | null {
  const names = ["archive_mode", "archive_command", "archive_library", "restore_command", KEPT_RESTORE_COMMAND];
  const values = operatorValues(options, names);
  const [mode = "", command, library, own, kept] = names.map(
    (name) => values.find((each) => each.name === name)?.value,
  );
  if (!ON.test(mode) || !command || library) return null;
  const restore = own || kept;
  const { dataDirectory } = options;
  const store = (path: string) =>
    withWorkspace(dataDirectory, async (workspace) => {
      const file = basename(path);
      const [copy, statuses] = [join(workspace.directory, file), join(workspace.directory, "archive_status")];
      await copyUnrecycled(path, copy);
      if (/^[0-9A-F]{24}$/.test(file) && !(await readValidSegmentHeader(copy)))
        return `${path} does not hold the WAL that its name says`;
      await mkdir(statuses, { mode: 0o700 });
      await writeFile(join(statuses, `${file}.ready`), "");
      await chownToServer(dataDirectory, [copy, statuses]);
      const result = await runCommand(options, command, { ...workspace, signal }, { "%f": file });
      return result.ok ? null : formatLastOutput(result);
    });
  if (!restore) return { store, has: null, fetch: null, find: null };
  const withFetched = <T>(file: string, use: (path: string) => Promise<T>) =>
    withWorkspace(dataDirectory, async (workspace) => {
      const { ok } = await runCommand(options, restore, { ...workspace, signal }, { "%f": file, ...KEEP_ALL });
      signal?.throwIfAborted();
      workspace.ending.throwIfAborted();
      return ok ? unlessMissing(use(join(workspace.directory, file))) : null;
    });
  const has = async (file: string) => (await withFetched(file, (path) => stat(path))) !== null;
  const fetch = (file: string) => withFetched(file, (path) => readFile(path));
  const find = (path: string): Promise<ArchivedState> => {
    const deadline = new Deadline(FILE_TIMEOUT_MS);
    let previousDigest: string | null = null;
    return until<ArchivedState>({ everyMs: STEADY_MS, ref: false }, async () => {
      const stored = await withFetched(basename(path), hashFile);
      if (stored === null) return "absent";
      const local = (await unlessMissing(hashFile(path))) ?? stored;
      if (stored.digest === local.digest) return "same";
      if (stored.digest === previousDigest || deadline.isExpired)
        return stored.bytes < local.bytes ? "piece" : "different";
      previousDigest = stored.digest;
      return null;
    });
  };
  return { store, has, fetch, find };
}

/**
 * Returns a function that checks whether `restore_command` finds a file, even if a freeze has disabled the command.
 * Returns null if there is no command. Unlike with `getArchive`, `withoutArchiveCommands` neither prevents these
 * lookups nor waits for them, so the caller must wait for each result.
 */
export function createArchiveLookup(options: PostgresOptions, ending: AbortSignal): Archive["has"] {
  const restore = operatorRestoreCommand(options);
  if (restore === "") return null;
  return (file) =>
    withTemporaryDirectory(options.dataDirectory, async (directory) => {
      const { ok } = await runCommand(options, restore, { directory, ending }, { "%f": file, ...KEEP_ALL });
      return ok && existsSync(join(directory, file));
    });
}

async function runCommand(
  options: PostgresOptions,
  text: string,
  { directory, ending, signal }: Workspace & { signal?: AbortSignal | undefined },
  given: { "%f": string },
): Promise<ProgramResult> {
  const placeholders: Record<string, string> = {
    "%p": toRelativePath(options, directory, given["%f"]),
    "%%": "%",
    ...given,
  };
  await chownToServer(options.dataDirectory, [directory]);
  signal?.throwIfAborted();
  return runProgram({
    path: "/bin/sh",
    args: ["-c", text.replaceAll(/%[pfr%]/g, (placeholder) => placeholders[placeholder] ?? placeholder)],
    owner: options,
    workingDirectory: options.dataDirectory,
    // Turns off pgBackRest's asynchronous mode. Its spool belongs to the server, and records a dropped segment as
    // archived.
    environment: { PGBACKREST_ARCHIVE_ASYNC: "n" },
    signal: signal ? AbortSignal.any([signal, ending]) : ending,
    deadline: new Deadline(FILE_TIMEOUT_MS),
  });
}

/** Commands may expect a path that is relative to the data directory, as the server gives. */
function toRelativePath({ dataDirectory }: PostgresOptions, directory: string, file: string): string {
  return relative(realpathSync(dataDirectory), join(realpathSync(directory), file));
}

interface Workspace {
  directory: string;
  ending: AbortSignal;
}

/** The running commands of each data directory, and the controller that aborts them. */
const activeCommands = new Map<string, { ending: AbortController; running: Set<Promise<unknown>> }>();

function getActiveCommands(dataDirectory: string) {
  const found = activeCommands.get(dataDirectory) ?? {
    ending: new AbortController(),
    running: new Set<Promise<unknown>>(),
  };
  activeCommands.set(dataDirectory, found);
  return found;
}

/**
 * Aborts all archive commands, and starts no new ones until `work` has settled. pg_rewind fails if a file vanishes
 * while it runs.
 */
export async function withoutArchiveCommands<T>(dataDirectory: string, work: () => Promise<T>): Promise<T> {
  const { ending, running } = getActiveCommands(dataDirectory);
  ending.abort(new Error("the data directory is being replaced"));
  try {
    await Promise.allSettled(running);
    return await work();
  } finally {
    activeCommands.delete(dataDirectory);
  }
}

async function withWorkspace<T>(dataDirectory: string, use: (workspace: Workspace) => Promise<T>): Promise<T> {
  const { ending, running } = getActiveCommands(dataDirectory);
  ending.signal.throwIfAborted();
  const done = withTemporaryDirectory(dataDirectory, (directory) => use({ directory, ending: ending.signal }));
  running.add(done);
  return done.finally(() => running.delete(done));
}

async function withTemporaryDirectory<T>(dataDirectory: string, use: (directory: string) => Promise<T>): Promise<T> {
  const parent = freeBytes(dataDirectory) < MIN_FREE_BYTES && existsSync(IN_MEMORY) ? IN_MEMORY : dataDirectory;
  const directory = await mkdtemp(join(parent, `${WORK_DIRECTORY_PREFIX}${process.pid}-`));
  try {
    return await use(directory);
  } finally {
    await rm(directory, { recursive: true, force: true, maxRetries: 3 });
  }
}

/**
 * Removes the temporary directories that killed processes left behind. Those of live processes stay, because the backup
 * process creates such directories too.
 */
export async function removeStaleWorkDirectories(dataDirectory: string): Promise<void> {
  const { uid } = await stat(dataDirectory);
  for (const parent of [dataDirectory, IN_MEMORY].filter((each) => existsSync(each)))
    for (const name of (await readdir(parent)).filter((each) => each.startsWith(WORK_DIRECTORY_PREFIX))) {
      const [path, owner] = [join(parent, name), Number(/-(\d+)-/.exec(name)?.[1])];
      // Any account can make such a name in memory.
      const isOwn = [uid, process.getuid?.()].includes((await unlessMissing(lstat(path)))?.uid ?? -1);
      if (isOwn && (!owner || !isAlive(owner))) await rm(path, { recursive: true, force: true });
    }
}

async function chownToServer(dataDirectory: string, paths: string[]): Promise<void> {
  if (process.getuid?.() !== 0) return;
  const { uid, gid } = await stat(dataDirectory);
  for (const path of paths) await lchown(path, uid, gid);
}

/**
 * Hashes the file through one small buffer, because a segment can be 1 GB and the agent would not release that memory.
 */
function hashFile(path: string): Promise<{ bytes: number; digest: string }> {
  return withFile(path, async (file) => {
    const [hash, buffer] = [createHash("sha256"), Buffer.allocUnsafe(BUFFER_BYTES)];
    for (let bytes = 0; ;) {
      const { bytesRead } = await file.read(buffer, 0, buffer.length, bytes);
      if (bytesRead === 0) return { bytes, digest: hash.digest("hex") };
      hash.update(buffer.subarray(0, bytesRead));
      bytes += bytesRead;
    }
  });
}

async function unlessMissing<T>(reading: Promise<T>): Promise<T | null> {
  try {
    return await reading;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
}
