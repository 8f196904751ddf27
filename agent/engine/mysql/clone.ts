/**
 * Copies another server with MySQL's CLONE plugin. A running server has to fetch the copy; the member's own server is
 * used if it has one.
 */
import { chmod, rename, rm } from "node:fs/promises";
import { existsSync, statSync } from "node:fs";
import { join } from "node:path";
import { confinementOf, confinesMysql } from "../../os/apparmor.ts";
import { Deadline } from "../../os/deadline.ts";
import { serverProcesses } from "../../os/processes.ts";
import { assertNotCancelled, Refusal } from "../refusal.ts";
import { codeOf, quoted, ServerConnection } from "../binlog/connection/connection.ts";
import { ask } from "../binlog/control.ts";
import { watchGrowth, type Copier, type Copy, FAILED, type Rebuilding, stop } from "../binlog/rebuild/rebuild.ts";
import { tryLogins } from "../binlog/replication/login.ts";
import { endSession } from "../binlog/server/sessions.ts";
import { startServer } from "../binlog/server/start.ts";
import { isWithoutTables } from "../binlog/server/metadata.ts";
import { withFetcher } from "./fetcher.ts";
import { MYSQLD } from "./start.ts";
import { MOVE_INSIDE } from "./tablespaces.ts";
import { meanwhile, retry, until } from "../../os/wait.ts";

const POLL_EVERY_MS = 100;
const BUSY_RETRY_MS = 2_000;
const KILL_TIMEOUT_MS = 5_000;
const FORSAKEN_MS = 20_000;
/**
 * About three weeks, which amounts to no timeout. The rebuild has its own deadline, which restarts while the copy
 * grows.
 */
export const ENDLESS_MS = 2_000_000_000;
export const PLUGIN_SQL =
  "SELECT 1 FROM information_schema.plugins WHERE plugin_name = 'clone' AND plugin_status = 'ACTIVE'";

export const CLONE_PLUGIN: Copier = {
  name: "CLONE",
  engine: "mysql",
  permission: 'server.rebuild = "clone"',
  program: MYSQLD,
  copy: async (control, fresh) => {
    const { dataDirectory } = control.options;
    const hasServer = !isWithoutTables(dataDirectory) && (await equip(control));
    const fetch = (into: string): Promise<void> =>
      hasServer ? inTurn(control, into) : withFetcher(control, `${into}-fetcher`, (own) => inTurn(own, into));
    // CLONE requires a directory that does not exist yet.
    const directory = join(fresh, "data");
    const detour = detourOf(dataDirectory, confinementOf(dataDirectory));
    if (detour === null) await fetch(directory);
    else {
      const clear = () => rm(detour, { recursive: true, force: true, maxRetries: 5 });
      await clear();
      try {
        await fetch(detour);
        await rename(detour, directory);
      } finally {
        await clear();
      }
    }
    return finish(control, directory);
  },
  endForsakenCopy,
  takeRestored: async (control, fresh) => {
    // A backup made by another tool may contain the UUID of its source.
    await rm(join(fresh, "auto.cnf"), { force: true });
    return finish(control, fresh);
  },
  assertCanFollow: async (control, primary) => {
    const [own] = await ask(control, "SELECT @@global.gtid_executed AS executed");
    const executed = quoted(String(own?.["executed"]));
    const row = await primary.askOne(`SELECT GTID_SUBSET(@@global.gtid_purged, ${executed}) AS has_purged`);
    if (Number(row["has_purged"]) !== 1) throw new Error("binary logs from after the backup are purged");
  },
};

async function finish({ options: { dataDirectory } }: Rebuilding, directory: string): Promise<Copy> {
  // The socket may be in the data directory, so its mode decides who can connect.
  await chmod(directory, statSync(dataDirectory).mode);
  // No GTID state needs to be set: a clone has the GTIDs of its source, although they are not in its log.
  return { directory, complete: async () => {} };
}

/**
 * Returns the directory to which a server under AppArmor writes the copy before the agent moves it, or null for an
 * unconfined server. The packages' profile forbids a new directory next to `/var/lib/mysql`, but allows
 * `/var/lib/mysql-files`. Accounts with the FILE privilege can read there, so it is only used when necessary.
 */
export function detourOf(dataDirectory: string, confinement: string): string | null {
  const allowed = `${dataDirectory}-files`;
  if (!confinesMysql(confinement) || !existsSync(allowed)) return null;
  if (statSync(allowed).dev === statSync(dataDirectory).dev) return join(allowed, "interrex.clone");
  const remedy = `put ${allowed} on the file system of ${dataDirectory}`;
  throw new Refusal(FAILED, `AppArmor lets the server write its copy only to ${allowed}, on another disk: ${remedy}`);
}

/** If the agent is killed, the server continues the clone, and refuses a second one meanwhile. */
async function endForsakenCopy(control: Rebuilding): Promise<void> {
  if (serverProcesses(control.options.dataDirectory).length === 0) return;
  const sql = `SELECT id AS id FROM information_schema.processlist
    WHERE info LIKE 'CLONE INSTANCE%' AND (info LIKE '%.clone-%' OR info LIKE '%/interrex.clone%')`;
  await until({ everyMs: POLL_EVERY_MS, deadline: new Deadline(FORSAKEN_MS) }, async () => {
    const [copy] = await ask(control, sql);
    if (copy) await endSession(control, Number(copy["id"]), KILL_TIMEOUT_MS);
    return copy === undefined;
  });
}

/**
 * Makes sure that the server runs with the clone plugin. A read-only server can only load it at startup. Returns false
 * if the server does not start.
 */
async function equip(control: Rebuilding): Promise<boolean> {
  const { dataDirectory } = control.options;
  const isRunning = serverProcesses(dataDirectory).length > 0;
  if (isRunning) {
    if ((await ask(control, PLUGIN_SQL)).length > 0) return true;
    await stop(control);
  }
  try {
    await startServer(control, MYSQLD);
    return true;
  } catch (error) {
    assertNotCancelled(control);
    if (serverProcesses(dataDirectory).length > 0) throw error;
    return false;
  }
}

/** ER_CLONE_DONOR, and the source's own ER_CLONE_TOO_MANY_CONCURRENT_CLONES in its message. */
function isSourceBusy(error: unknown): boolean {
  return codeOf(error) === 3_862 && /\b3634\b/.test(String(error));
}

function remedyOf({ message }: Error): string | null {
  if (/\.ibd' already exists/.test(message))
    return `the clone plugin overwrites no tablespace outside the data directory, so ${MOVE_INSIDE}`;
  if (message.includes("BACKUP_ADMIN")) return "grant it to the replication account on the primary";
  if (message.includes("Connection lost"))
    return "this member's server has stopped during the copy, or somebody has killed the session of the CLONE";
  return /keyring|master key/i.test(message) ? "the source has encrypted data, so give this server a keyring" : null;
}

/** Retries while the source is busy: a server sends one copy at a time, and several hosts may be set up at once. */
async function inTurn(control: Rebuilding, directory: string): Promise<void> {
  const fetch = (before: number) => {
    if (before > 0) assertNotCancelled(control);
    return fetchInto(control, directory);
  };
  await retry({ everyMs: BUSY_RETRY_MS }, fetch, async (error) => {
    // Check for cancellation first: a fence stops the server, and so also makes the CLONE statement fail.
    assertNotCancelled(control);
    const remedy = remedyOf(error);
    if (remedy !== null) throw new Refusal(FAILED, `${error.message}: ${remedy}`);
    if (!isSourceBusy(error)) return false;
    if (control.deadline.remainingMs <= BUSY_RETRY_MS)
      throw new Refusal(FAILED, "the source is sending another copy: try again when that is done");
    await rm(directory, { recursive: true, force: true });
    return true;
  });
}

async function fetchInto(control: Rebuilding, directory: string): Promise<void> {
  const { options, upstream, ownTarget, deadline, signal, onProgress } = control;
  const { replicationUser } = options;
  const source = `${quoted(replicationUser)}@${quoted(upstream.host)}:${upstream.port}`;
  const password = quoted((await tryLogins([control.upstreamTarget])).password);
  await ask(control, `SET GLOBAL clone_valid_donor_list = ${quoted(`${upstream.host}:${upstream.port}`)}`);
  const connection = new ServerConnection(ownTarget);
  const stopWatching = watchGrowth(directory, (progress) => {
    deadline.beginAgain();
    onProgress(progress);
  });
  try {
    await connection.connect();
    const { id } = connection;
    const sql = `CLONE INSTANCE FROM ${source} IDENTIFIED BY ${password} DATA DIRECTORY = ${quoted(directory)}`;
    await meanwhile(connection.ask(sql, ENDLESS_MS), POLL_EVERY_MS, async () => {
      const isCancelled = signal.aborted;
      if (!isCancelled && !deadline.isOver) return;
      // This has its own timeout, because the task's deadline may have passed.
      await control.connection.ask(`KILL CONNECTION ${id}`, KILL_TIMEOUT_MS).catch(() => {});
      throw isCancelled
        ? new Refusal("called-off", "the copy was cancelled")
        : new Refusal(FAILED, "the copy has stopped growing");
    });
  } finally {
    stopWatching();
    connection.discard();
  }
}
