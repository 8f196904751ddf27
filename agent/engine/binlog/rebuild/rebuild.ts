/**
 * Rebuilds a data directory by copying another server into a new directory next to it. The old directory, with its
 * logs, is kept under another name.
 */
import { chownSync, existsSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { rename, rm } from "node:fs/promises";
import { basename, dirname, join, relative } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import { commitTimesText } from "#shared/domain/commit-times.ts";
import { errantText } from "#shared/domain/errant.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { jobOf } from "../../../os/job.ts";
import { lockData } from "../../../os/lock.ts";
import { sizeOf, writeDurably } from "../../../os/files.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { assertNotCancelled, assertOk, Refusal } from "../../refusal.ts";
import type { Copying, EngineOutcome } from "../../engine.ts";
import { orStuck, STUCK } from "../../exchange.ts";
import type { FenceLimits } from "../server/stop.ts";
import { type ConnectionTarget, type ServerConnection, withConnection } from "../connection/connection.ts";
import { ask, type Control, isReadOnly } from "../control.ts";
import type { Found } from "../errant/find.ts";
import type { RebuildOptions } from "../options.ts";
import { readDefaults } from "../server/defaults.ts";
import { isWithoutTables, readMetadata } from "../server/metadata.ts";
import { type Program, startServer } from "../server/start.ts";
import { withRoomWatch } from "../../copy-watch.ts";
import { withSourceWatch } from "./source-watch.ts";
import { carryOwnConfiguration } from "./own-configuration.ts";
import { putTablesAside, tablesOf } from "./linked-tables.ts";
import { filesOutside, LogOutside } from "./outside.ts";
import { emptiedTables, TABLES_TIMEOUT_MS, volatileText, whyNotWhole, whyUnreadable } from "./tables.ts";
import { labelLike } from "../../../os/selinux.ts";
import { repeat } from "../../../os/wait.ts";
import type { BinlogEngine } from "../settings.ts";

export const FAILED = "clone-failed";
const OWN_CODES = new Set([FAILED, STUCK, "called-off"]);
/** How long the server's stop may go without progress: until SIGKILL, and in total. */
const STOP = { fastMs: 20_000, deadlineMs: 30_000 };
/**
 * This file marks a copy that has not passed its test start yet. It contains the path of the data directory that the
 * copy has replaced.
 */
const UNTRIED = "interrex.untried";

export interface Rebuilding extends Control, Copying {
  upstream: Endpoint;
  allowed: RebuildOptions | null;
  /** The login for queries to the upstream. */
  upstreamTarget: ConnectionTarget;
  /** The suffix in the old directory's new name. */
  oldAs: "diverged" | "replaced";
  /** The server's errant transactions, if they are known. */
  found?: Found | null;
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
  copy: (control: Rebuilding, fresh: string) => Promise<Copy>;
  /** Stops a copy that is still running after its agent has exited. */
  endForsakenCopy?: (control: Rebuilding) => Promise<void>;
  /** Turns the backup that was restored to `fresh` into a data directory. */
  takeRestored: (control: Rebuilding, fresh: string) => Promise<Copy>;
  /** Rejects unless the primary's binary log continues where the running server's data ends. */
  assertCanFollow: (control: Rebuilding, primary: ServerConnection) => Promise<void>;
}

export interface Copy {
  directory: string;
  /** Called once the server runs on the copy, to set the position at which its log begins. */
  complete: (control: Rebuilding) => Promise<void>;
}

interface Places {
  data: string;
  /**
   * `fresh` is the directory in which the copy is made, and `copy` is the new data directory, which may be inside it.
   */
  fresh: string;
  copy: string;
  old: string;
}

/**
 * Leaves the server stopped, and returns a message that says where the old directory is. Throws a Refusal. After
 * `rebuild-not-allowed`, `clone-failed` and `called-off` the old directory is in its place, though the server may be
 * stopped. After `clone-stuck` it could not be put back.
 */
export async function rebuild(control: Rebuilding, copier: Copier): Promise<string> {
  const { options } = control;
  const allowed = (control.oldAs === "replaced" ? options.provision : null) ?? control.allowed;
  if (allowed === null) {
    const why = "rebuilds are disabled on this host";
    throw new Refusal("rebuild-not-allowed", `${why}: set ${copier.permission}`);
  }
  const moment = momentNow();
  const data = options.dataDirectory;
  const fresh = `${data}.clone-${moment}`;
  const places = { data, fresh, copy: fresh, old: `${data}.${control.oldAs}-${moment}` };
  const isNew = isWithoutData(data);
  const earlier = readIfExists(join(data, UNTRIED));
  let how = allowed.command === "" ? copier.name : "clone_command";
  try {
    const elsewhere = filesOutside(options, await readDefaults(options, control.deadline, copier.program.name));
    if (elsewhere !== null) throw new Refusal(FAILED, `${elsewhere.found}: ${elsewhere.remedy}`);
    // A server left over from an interrupted test start has no clients, and may be in the middle of starting or
    // stopping.
    if (earlier !== null) await stop(control);
    if (serverProcesses(data).length > 0 && !(await isReadOnly(control)))
      throw new Refusal(FAILED, "the server accepts writes: fence it first");
    if (!control.restore) await askSource(control);
    // Clean up the copies that killed agents have left behind.
    await copier.endForsakenCopy?.(control);
    for (const forsaken of beside(data, "clone")) await removeCopy(forsaken);
    await control.saving?.makeRoom(data);
    for (const path of [places.old, join(allowed.keepDirectory, moment)]) await control.saving?.enter(path);
    for (const path of [fresh, tablesOf(fresh)]) makeLike(path, data);
    if (control.restore) how = `the backup ${await control.restore({ directory: fresh }, control)}`;
    const { directory, complete } = await (control.restore
      ? takeRestored(control, copier, fresh)
      : withRoomWatch({ ...control, allowed }, dirname(data), (task) =>
          withSourceWatch(task, (watched) => copier.copy(watched, fresh)),
        ));
    places.copy = directory;
    assertNotCancelled(control);
    await carryOwnConfiguration(control, directory);
    writeDurably(join(directory, UNTRIED), earlier ?? (isNew ? "" : places.old));
    await stop(control);
    const outside = await LogOutside.keep(data, join(allowed.keepDirectory, moment));
    await assertOk(control.mayReplace());
    await exchange(places);
    await tryOut(control, places, { copier, complete, outside });
  } catch (error) {
    if (!(error instanceof Refusal && error.code === STUCK)) await removeCopy(fresh);
    if (error instanceof Refusal && OWN_CODES.has(error.code)) throw error;
    // A fence also terminates the session in which MySQL clones, so this error may really be a cancellation.
    assertNotCancelled(control);
    throw new Refusal(FAILED, error instanceof Error ? error.message : String(error));
  }
  await rm(join(data, UNTRIED), { force: true });
  if (places.copy !== fresh) await rm(fresh, { recursive: true, force: true });
  const signal = AbortSignal.timeout(TABLES_TIMEOUT_MS);
  await putTablesAside(jobOf(options.runAs, signal, { warn: control.warn }), places.old, data);
  for (const path of beside(data, "tables"))
    await jobOf(null, signal).run(["find", path, "-type", "d", "-empty", "-delete"]).catch(String);
  if (isNew) {
    await rm(places.old, { recursive: true, force: true });
    return how;
  }
  if (earlier) return `${how}; the data directory before it is ${earlier}, and an interrupted copy is in ${places.old}`;
  const done = `${how}; the data directory before it is ${places.old}`;
  return control.found ? `${done}. ${whereErrant(control.found, places, join(allowed.keepDirectory, moment))}` : done;
}

/**
 * Avoids making a copy that `assertCopyComplete` would refuse. The replication account may not list tables, so the
 * source's agent is asked instead.
 */
async function askSource({ fetchCopy, signal, deadline }: Rebuilding): Promise<void> {
  const obstacles: string[] = [];
  // If the source does not respond, the copy itself is checked later.
  await fetchCopy?.({ into: null, signal, onObstacle: (why) => obstacles.push(why) }).catch(() => {});
  if (obstacles.length > 0) throw new Refusal(FAILED, obstacles.join());
  deadline.beginAgain();
}

/** Whether MySQL's clone plugin created the directory, and no server has started in it since. */
function isFreshClone(directory: string): boolean {
  return existsSync(join(directory, "#clone", "#status_fix"));
}

/**
 * Checks that the copy has the rows of all tables. It queries the server that runs on the copy, which also has the
 * tables that were created while the copy was made. Spec: PROVISION-3
 */
async function assertWhole(control: Rebuilding, engine: BinlogEngine, isClone: boolean): Promise<void> {
  const askCopy = async (sql: string) => {
    assertNotCancelled(control);
    return control.connection.ask(sql, TABLES_TIMEOUT_MS).finally(() => control.deadline.beginAgain());
  };
  const emptied = await emptiedTables(askCopy, engine, isClone);
  const why = whyNotWhole(emptied) ?? (await whyUnreadable(askCopy));
  assertNotCancelled(control);
  if (why !== null)
    throw new Refusal(FAILED, control.restore ? `${why}. Then make a new backup, or use \`provision\`` : why);
  const volatile = volatileText(emptied);
  if (volatile !== null) control.warn?.(volatile);
}

/**
 * Prepares a restored backup. Only a running server can say which dataservice the backup belongs to, so `complete`
 * checks that. On a host that had no data, the coordinator checks it. Spec: BACKUP-3
 */
async function takeRestored(control: Rebuilding, copier: Copier, fresh: string): Promise<Copy> {
  if (isWithoutTables(fresh))
    throw new Refusal(FAILED, "the restored backup is no data directory: have server.backup_restore_command unpack it");
  const { systemId } = readMetadata(control.options.dataDirectory);
  const copy = await copier.takeRestored(control, fresh);
  const complete = async (running: Rebuilding): Promise<void> => {
    const [row] = await ask(running, "SELECT id FROM interrex.service");
    const found = String(row?.["id"]);
    if (systemId !== null && found !== systemId) {
      const remedy = "keep the backups of each dataservice apart";
      throw new Refusal(FAILED, `the backup has the system identifier ${found}, the server ${systemId}: ${remedy}`);
    }
    await copy.complete(running);
    try {
      await withConnection(running.upstreamTarget, (primary) => copier.assertCanFollow(running, primary));
    } catch (error) {
      const why = `the backup cannot catch up with the primary (${(error as Error).message})`;
      throw new Refusal(FAILED, `${why}: make a new backup, or use \`provision\``);
    }
  };
  return { ...copy, complete };
}

/** Returns the current time in a form that suits directory names. */
export function momentNow(): string {
  return new Date().toISOString().replaceAll(/[-:.]/g, "");
}

/**
 * Describes where the errant transactions are now, and how to read them. `outside` is where a binary log was saved that
 * was not inside `old`.
 */
function whereErrant({ errant, files, difference, wallMs }: Found, { data, old }: Places, outside: string): string {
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
    first === undefined || last === undefined ? "" : ` ${which} were written ${commitTimesText(first, last)}.`;
  return `It had ${errantText(errant)}.${when} ${reading}`;
}

/** Whether a data directory is empty, apart from the agent's own files. */
function isWithoutData(data: string): boolean {
  return readdirSync(data).every((name) => name.startsWith("interrex."));
}

/** Lists the directories of one kind that rebuilds have created next to the data directory. */
function beside(data: string, kind: "clone" | "tables"): string[] {
  const names = readdirSync(dirname(data)).filter((name) => name.startsWith(`${basename(data)}.${kind}-`));
  return names.map((name) => join(dirname(data), name));
}

async function removeCopy(fresh: string): Promise<void> {
  for (const path of [tablesOf(fresh), fresh]) await rm(path, { recursive: true, force: true, maxRetries: 5 });
}

/** Creates an empty directory with the owner, mode and SELinux label of `model`. */
function makeLike(path: string, model: string): void {
  const { uid, gid, mode } = statSync(model);
  mkdirSync(path, { mode: mode & 0o777 });
  if (process.getuid?.() === 0) chownSync(path, uid, gid);
  labelLike(path, model);
}

export async function stop({ stopServer, deadline }: Rebuilding): Promise<void> {
  const outcome = await stopServer({ ...STOP, onProgress: () => deadline.beginAgain() });
  if (!outcome.ok) throw new Refusal(FAILED, `the server does not end: ${outcome.detail}`);
}

/** After a crash between the two renames there is no data directory: `undoExchange` then puts the old one back. */
async function exchange({ data, copy, old }: Places): Promise<void> {
  // The new directory is locked before the rename, so that another agent never finds the data directory unlocked.
  if (!lockData(copy)) throw new Refusal(FAILED, `another agent uses ${copy}: stop that agent`);
  await rename(data, old);
  try {
    await rename(copy, data);
  } catch (error) {
    await orStuck({ data, old }, () => rename(old, data));
    throw error;
  } finally {
    syncDirectory(dirname(data));
  }
}

/**
 * Starts the server on the copy as a test, and clears its replication settings. If that fails, the old directory is put
 * back.
 */
async function tryOut(
  control: Rebuilding,
  places: Places,
  { copier, complete, outside }: Pick<Copy, "complete"> & { copier: Copier; outside: LogOutside | null },
): Promise<void> {
  try {
    await outside?.clear();
    const isClone = isFreshClone(places.data);
    await startServer(control, copier.program).catch((error: Error) => {
      // When a master key is missing, this is the only hint in MySQL's last log lines.
      if (!control.restore || !error.message.includes("Data Dictionary initialization failed")) {
        const hasExited = error instanceof Refusal && error.code === "exited";
        throw hasExited ? new Refusal(FAILED, `the server does not start in the copy: ${error.message}`) : error;
      }
      const remedy =
        "a backup with encrypted data needs the keyring of the member that made it, and `provision` does not";
      throw new Refusal(FAILED, `the server does not start in the backup (${error.message}): ${remedy}`);
    });
    if (!(await isReadOnly(control))) throw new Refusal(FAILED, "the server accepts writes after the clone");
    await ask(control, "RESET REPLICA ALL");
    await assertWhole(control, copier.engine, isClone);
    await complete(control);
    await stop(control);
  } catch (error) {
    await orStuck(places, async () => {
      await stop(control);
      await rename(places.data, places.copy);
      await rename(places.old, places.data);
      await outside?.putBack();
      syncDirectory(dirname(places.data));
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
    const bytes = before > 0 ? await sizeOf(directory) : 0;
    if (ending.signal.aborted || bytes <= copiedBytes) return;
    copiedBytes = bytes;
    onGrowth({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
  });
  return () => ending.abort();
}
