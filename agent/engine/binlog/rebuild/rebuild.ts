/**
 * Rebuilds a data directory by copying another server into a new directory next to it. The old directory, with its
 * logs, is kept under another name.
 */
import { chownSync, existsSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { rename, rm } from "node:fs/promises";
import { basename, dirname, join, relative } from "node:path";
import { DATA_DELETED } from "#shared/domain/loss.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import { formatCommitTimes } from "#shared/domain/commit-times.ts";
import { formatErrant } from "#shared/domain/errant.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { makeJob } from "../../../os/job.ts";
import { lockData } from "../../../os/lock.ts";
import { emptyDirectory, measureDirectory, writeDurably } from "../../../os/files.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { assertNotCancelled, assertOk, Refusal } from "../../refusal.ts";
import type { CopyOptions, EngineOutcome } from "../../engine.ts";
import { rollBackOrStuck, CLONE_STUCK } from "../../exchange.ts";
import type { FenceLimits } from "../server/stop.ts";
import {
  type ConnectionTarget,
  isServerError,
  type ServerConnection,
  withConnection,
} from "../connection/connection.ts";
import { runQuery, type Control, isReadOnly } from "../control.ts";
import type { ErrantSearchResult } from "../errant/find.ts";
import type { RebuildOptions } from "../options.ts";
import { readDefaults } from "../server/defaults.ts";
import { isWithoutTables, readMetadata } from "../server/metadata.ts";
import { type Program, startServer } from "../server/start.ts";
import { withDiskSpaceWatch } from "../../copy-watch.ts";
import { withSourceWatch } from "./source-watch.ts";
import { carryOwnConfiguration, HOST_FILES } from "./own-configuration.ts";
import { putTablesAside, linkedTablesDirectory } from "./linked-tables.ts";
import { findExternalDataFiles, ExternalBinlog } from "./outside.ts";
import {
  findEmptiedTables,
  TABLES_TIMEOUT_MS,
  formatVolatileWarning,
  whyCopyIncomplete,
  whyUnreadable,
} from "./tables.ts";
import { labelLike } from "../../../os/selinux.ts";
import { repeat } from "../../../os/wait.ts";
import type { BinlogEngine } from "../settings.ts";

export const CLONE_FAILED = "clone-failed";
const REBUILD_ERROR_CODES = new Set([CLONE_FAILED, CLONE_STUCK, "called-off"]);
/** A stopping server is killed after `fastMs` without progress. The stop fails after `deadlineMs` without progress. */
const STOP_LIMITS = { fastMs: 20_000, deadlineMs: 30_000 };
/**
 * This file marks a copy that has not passed its test start yet. It contains the path to which the previous data
 * directory was moved.
 */
const UNTESTED_MARKER = "interrex.untried";

export interface RebuildContext extends Control, CopyOptions {
  upstream: Endpoint;
  allowed: RebuildOptions | null;
  /** The login for queries to the upstream. */
  upstreamTarget: ConnectionTarget;
  /** The suffix in the old directory's new name. */
  oldAs: "diverged" | "replaced";
  /** The server's errant transactions, if they are known. */
  found?: ErrantSearchResult | null;
  /** Stops the server that runs in the data directory. */
  stopServer: (limits: FenceLimits) => Promise<EngineOutcome>;
  /** The login for additional sessions on the local server. */
  ownTarget: ConnectionTarget;
  /** Called when the server's process exits. */
  onExit: () => void;
}

/** An engine's method of copying another server's data. */
export interface Copier {
  /** The method's name, as shown in messages. */
  name: string;
  engine: BinlogEngine;
  /** The configuration that an operator must set to allow rebuilds. */
  permission: string;
  program: Program;
  /** Copies the upstream into the empty directory `fresh`. The result says where the new data directory is. */
  copy: (control: RebuildContext, fresh: string) => Promise<Copy>;
  /** Stops a copy that is still running after its agent has exited. */
  stopOrphanedCopy?: (control: RebuildContext) => Promise<void>;
  /** Turns the backup that was restored to `fresh` into a data directory. */
  takeRestored: (control: RebuildContext, fresh: string) => Promise<Copy>;
  /** Rejects unless the primary's binary log continues where the running server's data ends. */
  assertCanFollow: (control: RebuildContext, primary: ServerConnection) => Promise<void>;
}

export interface Copy {
  directory: string;
  /** Called once the server runs on the copy, to set the position at which its log begins. */
  complete: (control: RebuildContext) => Promise<void>;
}

interface RebuildPaths {
  data: string;
  /**
   * `fresh` is the directory in which the copy is made, and `copy` is the new data directory, which may be inside it.
   */
  fresh: string;
  copy: string;
  old: string;
}

/**
 * Replaces the data directory with a copy of the upstream, or with a restored backup. Leaves the server stopped, and
 * returns a message that says where the old directory is.
 *
 * Throws a Refusal. After `rebuild-not-allowed`, `clone-failed` and `called-off` the old directory is still the data
 * directory, though the server may be stopped. After `clone-stuck` the old directory could not be moved back.
 */
export async function rebuild(control: RebuildContext, copier: Copier): Promise<string> {
  const { options } = control;
  const allowed = (control.oldAs === "replaced" ? options.provision : null) ?? control.allowed;
  if (allowed === null) {
    const why = "rebuilds are disabled on this host";
    throw new Refusal("rebuild-not-allowed", `${why}: set ${copier.permission}`);
  }
  const timestamp = directoryTimestamp();
  const data = options.dataDirectory;
  const fresh = `${data}.clone-${timestamp}`;
  const paths = { data, fresh, copy: fresh, old: `${data}.${control.oldAs}-${timestamp}` };
  const isNew = isWithoutData(data);
  const earlier = readIfExists(join(data, UNTESTED_MARKER));
  let method = allowed.command === "" ? copier.name : "clone_command";
  try {
    const elsewhere = findExternalDataFiles(
      options,
      await readDefaults(options, control.deadline, copier.program.name),
    );
    if (elsewhere !== null) throw new Refusal(CLONE_FAILED, `${elsewhere.found}: ${elsewhere.remedy}`);
    // If an earlier rebuild was interrupted during its test start, stop that server. It has no clients, and may be in
    // the middle of starting or stopping.
    if (earlier !== null) await stopForRebuild(control);
    if (serverProcesses(data).length > 0 && !(await isReadOnly(control)))
      throw new Refusal(CLONE_FAILED, "the server accepts writes: fence it first");
    if (!control.restore) await assertSourceCopyable(control);
    // A server whose files were deleted can hang, or spin on errors, and would hold up the copy.
    if (isWithoutTables(data) && serverProcesses(data).length > 0) await stopForRebuild(control);
    // Clean up the copies that killed agents have left behind.
    await copier.stopOrphanedCopy?.(control);
    for (const orphan of listSiblingDirectories(data, "clone")) await removeCopy(orphan);
    if (control.inPlace) await discardData(control);
    await control.saving?.ensureSpace(data);
    for (const path of [paths.old, join(allowed.keepDirectory, timestamp)]) await control.saving?.register(path);
    for (const path of [fresh, linkedTablesDirectory(fresh)]) createDirectoryLike(path, data);
    if (control.restore) method = `the backup ${await control.restore({ directory: fresh }, control)}`;
    const { directory, complete } = await (control.restore
      ? takeRestored(control, copier, fresh)
      : withDiskSpaceWatch({ ...control, allowed }, dirname(data), (task) =>
          withSourceWatch(task, (watched) => copier.copy(watched, fresh)),
        ));
    paths.copy = directory;
    assertNotCancelled(control);
    await carryOwnConfiguration(control, directory);
    writeDurably(join(directory, UNTESTED_MARKER), earlier ?? (isNew ? "" : paths.old));
    await stopForRebuild(control);
    const outside = await ExternalBinlog.save(data, join(allowed.keepDirectory, timestamp));
    await assertOk(control.mayReplace());
    await swapDirectories(paths);
    await testCopy(control, paths, { copier, complete, outside });
  } catch (error) {
    if (!(error instanceof Refusal && error.code === CLONE_STUCK)) await removeCopy(fresh);
    if (error instanceof Refusal && REBUILD_ERROR_CODES.has(error.code)) throw error;
    // A fence also terminates the session in which MySQL clones, so this error may really be a cancellation.
    assertNotCancelled(control);
    throw new Refusal(CLONE_FAILED, error instanceof Error ? error.message : String(error));
  }
  await rm(join(data, UNTESTED_MARKER), { force: true });
  if (paths.copy !== fresh) await rm(fresh, { recursive: true, force: true });
  const signal = AbortSignal.timeout(TABLES_TIMEOUT_MS);
  await putTablesAside(makeJob(options.runAs, signal, { warn: control.warn }), paths.old, data);
  for (const path of listSiblingDirectories(data, "tables"))
    await makeJob(null, signal).run(["find", path, "-type", "d", "-empty", "-delete"]).catch(String);
  if (isNew || control.inPlace) {
    await rm(paths.old, { recursive: true, force: true });
    return isNew ? method : `${method}; ${DATA_DELETED}`;
  }
  if (earlier)
    return `${method}; the data directory before it is ${earlier}, and an interrupted copy is in ${paths.old}`;
  const done = `${method}; the data directory before it is ${paths.old}`;
  return control.found
    ? `${done}. ${describeErrantLocation(control.found, paths, join(allowed.keepDirectory, timestamp))}`
    : done;
}

/** Deletes everything but the host's configuration, once the source has let this host in. Spec: RECOVER-6 */
async function discardData(control: RebuildContext): Promise<void> {
  await withPrimary(control, async () => {});
  await stopForRebuild(control);
  await assertOk(control.mayReplace());
  await emptyDirectory(control.options.dataDirectory, (name) => name.startsWith("interrex.") || HOST_FILES.test(name));
  control.deadline.restart();
}

/**
 * Fails early if the source has tables whose rows a copy would omit. `assertCopyComplete` would notice that only after
 * the copy. The source's agent is asked, because the replication account is not allowed to list tables.
 */
async function assertSourceCopyable({ fetchCopy, signal, deadline }: RebuildContext): Promise<void> {
  const blockers: string[] = [];
  // If the source does not respond, the copy itself is checked later.
  await fetchCopy?.({ into: null, signal, onBlocker: (why) => blockers.push(why) }).catch(() => {});
  if (blockers.length > 0) throw new Refusal(CLONE_FAILED, blockers.join());
  deadline.restart();
}

/** Whether MySQL's clone plugin created the directory, and no server has started in it since. */
function isFreshClone(directory: string): boolean {
  return existsSync(join(directory, "#clone", "#status_fix"));
}

/**
 * Checks that the copy has the rows of all tables. It queries the server that runs on the copy, which also has the
 * tables that were created while the copy was made. Spec: PROVISION-3
 */
async function assertCopyComplete(control: RebuildContext, engine: BinlogEngine, isClone: boolean): Promise<void> {
  const queryCopy = async (sql: string) => {
    assertNotCancelled(control);
    return control.connection.query(sql, TABLES_TIMEOUT_MS).finally(() => control.deadline.restart());
  };
  const emptied = await findEmptiedTables(queryCopy, engine, isClone);
  const why = whyCopyIncomplete(emptied) ?? (await whyUnreadable(queryCopy));
  assertNotCancelled(control);
  if (why !== null)
    throw new Refusal(CLONE_FAILED, control.restore ? `${why}. Then make a new backup, or use \`provision\`` : why);
  const volatile = formatVolatileWarning(emptied);
  if (volatile !== null) control.warn?.(volatile);
}

/**
 * Prepares a restored backup. Only a running server can say which dataservice the backup belongs to, so `complete`
 * checks that. On a host that had no data, the coordinator checks it. Spec: BACKUP-3
 */
async function takeRestored(control: RebuildContext, copier: Copier, fresh: string): Promise<Copy> {
  if (isWithoutTables(fresh))
    throw new Refusal(
      CLONE_FAILED,
      "the restored backup is no data directory: have server.backup_restore_command unpack it",
    );
  const { systemId } = readMetadata(control.options.dataDirectory);
  const copy = await copier.takeRestored(control, fresh);
  const complete = async (running: RebuildContext): Promise<void> => {
    const [row] = await runQuery(running, "SELECT id FROM interrex.service");
    const found = String(row?.["id"]);
    if (systemId !== null && found !== systemId) {
      const remedy = "keep the backups of each dataservice apart";
      throw new Refusal(
        CLONE_FAILED,
        `the backup has the system identifier ${found}, the server ${systemId}: ${remedy}`,
      );
    }
    await copy.complete(running);
    await withPrimary(running, (primary) =>
      copier.assertCanFollow(running, primary).catch(({ message }: Error) => {
        const why = `the backup cannot catch up with the primary (${message})`;
        throw new Refusal(CLONE_FAILED, `${why}: make a new backup, or use \`provision\``);
      }),
    );
  };
  return { ...copy, complete };
}

/** Connects to the primary. If it has failed meanwhile, the error says so, and does not blame the copy or the backup. */
export function withPrimary<T>(control: RebuildContext, use: (primary: ServerConnection) => Promise<T>): Promise<T> {
  return withConnection(control.upstreamTarget, async (primary) => {
    await primary.query("DO 0").catch((error: Error) => {
      if (isServerError(error)) throw error;
      const why = `the primary does not answer (${error.message})`;
      throw new Refusal(CLONE_FAILED, `${why}: repeat the command when a primary runs`);
    });
    return use(primary);
  });
}

/** Returns the current time in a form that suits directory names. */
export function directoryTimestamp(): string {
  return new Date().toISOString().replaceAll(/[-:.]/g, "");
}

/**
 * Describes where the errant transactions are now, and how to read them. `outside` is where a binary log was saved that
 * was not inside `old`.
 */
function describeErrantLocation(
  { errant, files, difference, wallMs }: ErrantSearchResult,
  { data, old }: RebuildPaths,
  outside: string,
): string {
  const kept = files.map((file) =>
    relative(data, file).startsWith("..") ? join(outside, basename(file)) : join(old, relative(data, file)),
  );
  const reading =
    kept.length === 0
      ? "A server that is started in that directory has their data"
      : `To read them: \`${difference.reader} ${kept.join(" ")}\``;
  const [first, last] = [wallMs[0], wallMs.at(-1)];
  const which = errant.unread > 0 ? "Those that were read" : "They";
  const when =
    first === undefined || last === undefined ? "" : ` ${which} were written ${formatCommitTimes(first, last)}.`;
  return `It had ${formatErrant(errant)}.${when} ${reading}`;
}

/** Whether a data directory is empty, apart from the agent's own files. */
function isWithoutData(data: string): boolean {
  return readdirSync(data).every((name) => name.startsWith("interrex."));
}

/** Lists the directories of one kind that rebuilds have created next to the data directory. */
function listSiblingDirectories(data: string, kind: "clone" | "tables"): string[] {
  const names = readdirSync(dirname(data)).filter((name) => name.startsWith(`${basename(data)}.${kind}-`));
  return names.map((name) => join(dirname(data), name));
}

async function removeCopy(fresh: string): Promise<void> {
  for (const path of [linkedTablesDirectory(fresh), fresh])
    await rm(path, { recursive: true, force: true, maxRetries: 5 });
}

/** Creates an empty directory with the owner, mode and SELinux label of `model`. */
function createDirectoryLike(path: string, model: string): void {
  const { uid, gid, mode } = statSync(model);
  mkdirSync(path, { mode: mode & 0o777 });
  if (process.getuid?.() === 0) chownSync(path, uid, gid);
  labelLike(path, model);
}

export async function stopForRebuild({ stopServer, deadline }: RebuildContext): Promise<void> {
  const outcome = await stopServer({ ...STOP_LIMITS, onProgress: () => deadline.restart() });
  if (!outcome.ok) throw new Refusal(CLONE_FAILED, `the server does not end: ${outcome.detail}`);
}

/**
 * Renames the data directory to `old`, and the copy to the data directory. After a crash between the two renames there
 * is no data directory: `undoExchange` then puts the old one back.
 */
async function swapDirectories({ data, copy, old }: RebuildPaths): Promise<void> {
  // The new directory is locked before the rename, so that another agent never finds the data directory unlocked.
  if (!lockData(copy)) throw new Refusal(CLONE_FAILED, `another agent uses ${copy}: stop that agent`);
  await rename(data, old);
  try {
    await rename(copy, data);
  } catch (error) {
    await rollBackOrStuck({ data, old }, () => rename(old, data));
    throw error;
  } finally {
    syncDirectory(dirname(data));
  }
}

/**
 * Starts the server on the copy as a test, and clears its replication settings. If that fails, the old directory is put
 * back.
 */
async function testCopy(
  control: RebuildContext,
  paths: RebuildPaths,
  { copier, complete, outside }: Pick<Copy, "complete"> & { copier: Copier; outside: ExternalBinlog | null },
): Promise<void> {
  try {
    await outside?.clear();
    const isClone = isFreshClone(paths.data);
    await startServer(control, copier.program).catch((error: Error) => {
      // A backup whose encryption key is missing fails with this message. MySQL's last log lines give no clearer hint.
      if (!control.restore || !error.message.includes("Data Dictionary initialization failed")) {
        const hasExited = error instanceof Refusal && error.code === "exited";
        throw hasExited ? new Refusal(CLONE_FAILED, `the server does not start in the copy: ${error.message}`) : error;
      }
      const remedy =
        "a backup with encrypted data needs the keyring of the member that made it, and `provision` does not";
      throw new Refusal(CLONE_FAILED, `the server does not start in the backup (${error.message}): ${remedy}`);
    });
    if (!(await isReadOnly(control))) throw new Refusal(CLONE_FAILED, "the server accepts writes after the clone");
    await runQuery(control, "RESET REPLICA ALL");
    await assertCopyComplete(control, copier.engine, isClone);
    await complete(control);
    await stopForRebuild(control);
  } catch (error) {
    await rollBackOrStuck(paths, async () => {
      await stopForRebuild(control);
      await rename(paths.data, paths.copy);
      await rename(paths.old, paths.data);
      await outside?.restore();
      syncDirectory(dirname(paths.data));
    });
    throw error;
  }
}

const POLL_EVERY_MS = 5_000;

/** Calls `onGrowth` whenever `directory` has grown. Returns a function that stops watching. */
export function watchGrowth(directory: string, onGrowth: (progress: CopyProgress) => void): () => void {
  const beganMs = performance.now();
  let copiedBytes = 0;
  const ending = new AbortController();
  void repeat({ everyMs: POLL_EVERY_MS, signal: ending.signal }, async (before) => {
    const bytes = before > 0 ? await measureDirectory(directory) : 0;
    if (ending.signal.aborted || bytes <= copiedBytes) return;
    copiedBytes = bytes;
    onGrowth({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
  });
  return () => ending.abort();
}
