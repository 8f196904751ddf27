/**
 * Copies another server with MySQL's CLONE plugin. A running server has to fetch the copy; the member's own server is
 * used if it has one.
 */
import { chmod, rename, rm } from "node:fs/promises";
import { existsSync, statSync } from "node:fs";
import { join } from "node:path";
import { readAppArmorProfiles, confinesMysql } from "../../os/apparmor.ts";
import { Deadline } from "../../os/deadline.ts";
import { serverProcesses } from "../../os/processes.ts";
import { assertNotCancelled, Refusal } from "../refusal.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../os/files.ts";
import { findRoot } from "../server-key.ts";
import { readAccountOptions } from "../binlog/connection/option-file.ts";
import { isVerifiedByAgent, selectTlsOptions } from "../binlog/connection/tls.ts";
import { columnText, getErrorCode, quoteString, ServerConnection } from "../binlog/connection/connection.ts";
import { runQuery } from "../binlog/control.ts";
import {
  watchGrowth,
  type Copier,
  type Copy,
  CLONE_FAILED,
  type RebuildContext,
  stopForRebuild,
} from "../binlog/rebuild/rebuild.ts";
import { tryLogins } from "../binlog/replication/login.ts";
import { killSession } from "../binlog/server/sessions.ts";
import { startServer } from "../binlog/server/start.ts";
import { isWithoutTables } from "../binlog/server/metadata.ts";
import { withFetcher } from "./fetcher.ts";
import { MYSQLD } from "./start.ts";
import { TABLESPACE_REMEDY } from "./tablespaces.ts";
import { pollWhilePending, retry, until } from "../../os/wait.ts";

const POLL_EVERY_MS = 100;
const BUSY_RETRY_MS = 2_000;
/** A new primary installs the plugin only just after its promotion. */
const PLUGIN_TIMEOUT_MS = 10_000;
const LOGIN_TIMEOUT_MS = 10_000;
const KILL_TIMEOUT_MS = 5_000;
const ORPHAN_TIMEOUT_MS = 20_000;
const TOO_MANY_CLONES = 3_634;
const PLUGIN_IS_NOT_LOADED = 1_524;
/**
 * About three weeks, which amounts to no timeout. The rebuild has its own deadline, which restarts while the copy
 * grows.
 */
export const NO_TIMEOUT_MS = 2_000_000_000;
export const CLONE_PLUGIN_SQL =
  "SELECT 1 FROM information_schema.plugins WHERE plugin_name = 'clone' AND plugin_status = 'ACTIVE'";

export const CLONE_PLUGIN: Copier = {
  name: "CLONE",
  engine: "mysql",
  permission: 'server.rebuild = "clone"',
  program: MYSQLD,
  copy: async (control, copyDirectory) => {
    const { dataDirectory } = control.options;
    const hasServer = !isWithoutTables(dataDirectory) && (await ensureClonePlugin(control));
    const fetch = (into: string): Promise<void> =>
      hasServer
        ? fetchWithRetry(control, into)
        : withFetcher(control, `${into}-fetcher`, (own) => fetchWithRetry(own, into));
    // CLONE requires a directory that does not exist yet.
    const directory = join(copyDirectory, "data");
    const staging = findStagingDirectory(dataDirectory, readAppArmorProfiles(dataDirectory));
    if (staging === null) await fetch(directory);
    else {
      const clear = () => rm(staging, { recursive: true, force: true, maxRetries: 5 });
      await clear();
      try {
        await fetch(staging);
        await rename(staging, directory);
      } finally {
        await clear();
      }
    }
    return finish(control, directory);
  },
  stopOrphanedCopy: killOrphanedClone,
  takeRestored: async (control, copyDirectory) => {
    // A backup made by another tool may contain the UUID of its source.
    await rm(join(copyDirectory, "auto.cnf"), { force: true });
    return finish(control, copyDirectory);
  },
  assertCanFollow: async (control, primary) => {
    const [own] = await runQuery(control, "SELECT @@global.gtid_executed AS executed");
    const executed = quoteString(String(own?.["executed"]));
    const row = await primary.queryOne(`SELECT GTID_SUBSET(@@global.gtid_purged, ${executed}) AS has_purged`);
    if (Number(row["has_purged"]) !== 1) throw new Error("binary logs from after the backup are purged");
  },
};

async function finish({ options: { dataDirectory } }: RebuildContext, directory: string): Promise<Copy> {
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
export function findStagingDirectory(dataDirectory: string, confinement: string): string | null {
  const allowed = `${dataDirectory}-files`;
  if (!confinesMysql(confinement) || !existsSync(allowed)) return null;
  if (statSync(allowed).dev === statSync(dataDirectory).dev) return join(allowed, "interrex.clone");
  const remedy = `put ${allowed} on the file system of ${dataDirectory}`;
  throw new Refusal(
    CLONE_FAILED,
    `AppArmor lets the server write its copy only to ${allowed}, on another disk: ${remedy}`,
  );
}

/**
 * Terminates a CLONE that a killed agent left running. The server would continue it, and refuse a second one meanwhile.
 */
async function killOrphanedClone(control: RebuildContext): Promise<void> {
  if (serverProcesses(control.options.dataDirectory).length === 0) return;
  const sql = `SELECT id AS id FROM information_schema.processlist
    WHERE info LIKE 'CLONE INSTANCE%' AND (info LIKE '%.clone-%' OR info LIKE '%/interrex.clone%')`;
  await until({ everyMs: POLL_EVERY_MS, deadline: new Deadline(ORPHAN_TIMEOUT_MS) }, async () => {
    const [copy] = await runQuery(control, sql);
    if (copy) await killSession(control, Number(copy["id"]), KILL_TIMEOUT_MS);
    return copy === undefined;
  });
}

/**
 * Makes sure that the server runs with the clone plugin. A read-only server can only load it at startup. Returns false
 * if the server does not start.
 */
async function ensureClonePlugin(control: RebuildContext): Promise<boolean> {
  const { dataDirectory } = control.options;
  const isRunning = serverProcesses(dataDirectory).length > 0;
  if (isRunning) {
    if ((await runQuery(control, CLONE_PLUGIN_SQL)).length > 0) return true;
    await stopForRebuild(control);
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

/** Whether this is ER_CLONE_DONOR, with the source's own error `code` in its message. */
function isSourceError(error: unknown, code: number): boolean {
  return getErrorCode(error) === 3_862 && new RegExp(String.raw`\b${code}\b`).test(String(error));
}

function findRemedy({ message }: Error): string | null {
  if (/\.ibd' already exists/.test(message))
    return `the clone plugin overwrites no tablespace outside the data directory, so ${TABLESPACE_REMEDY}`;
  if (message.includes("BACKUP_ADMIN")) return "grant it to the replication account on the primary";
  if (message.includes("Connection lost"))
    return "this member's server has stopped during the copy, or somebody has killed the session of the CLONE";
  return /keyring|master key/i.test(message) ? "the source has encrypted data, so give this server a keyring" : null;
}

/** Retries while the source is busy: a server sends one copy at a time, and several hosts may be set up at once. */
async function fetchWithRetry(control: RebuildContext, directory: string): Promise<void> {
  const fetch = (attemptIndex: number) => {
    if (attemptIndex > 0) assertNotCancelled(control);
    return fetchInto(control, directory);
  };
  const pluginDeadline = new Deadline(Math.min(PLUGIN_TIMEOUT_MS, control.deadline.remainingMs - BUSY_RETRY_MS));
  await retry({ everyMs: BUSY_RETRY_MS }, fetch, async (error) => {
    // Check for cancellation first: a fence stops the server, and so also makes the CLONE statement fail.
    assertNotCancelled(control);
    const remedy = findRemedy(error);
    if (remedy !== null) throw new Refusal(CLONE_FAILED, `${error.message}: ${remedy}`);
    const isBusy = isSourceError(error, TOO_MANY_CLONES);
    const awaitsPlugin = isSourceError(error, PLUGIN_IS_NOT_LOADED) && !pluginDeadline.isExpired;
    if (!isBusy && !awaitsPlugin) return false;
    if (isBusy && control.deadline.remainingMs <= BUSY_RETRY_MS)
      throw new Refusal(CLONE_FAILED, "the source is sending another copy: try again when that is done");
    await rm(directory, { recursive: true, force: true });
    return true;
  });
}

async function fetchInto(control: RebuildContext, directory: string): Promise<void> {
  const { options, upstream, ownTarget, deadline, signal, onProgress } = control;
  const { replicationUser } = options;
  const source = `${quoteString(replicationUser)}@${quoteString(upstream.host)}:${upstream.port}`;
  const password = quoteString((await tryLogins([control.upstreamTarget], LOGIN_TIMEOUT_MS)).password);
  await runQuery(control, `SET GLOBAL clone_valid_donor_list = ${quoteString(`${upstream.host}:${upstream.port}`)}`);
  const caFile = `${directory}-ca.pem`;
  const encryption = await prepareTls(control, caFile);
  const connection = new ServerConnection(ownTarget);
  const stopWatching = watchGrowth(directory, (progress) => {
    deadline.restart();
    onProgress(progress);
  });
  try {
    await connection.connect();
    const { id } = connection;
    const sql = `CLONE INSTANCE FROM ${source} IDENTIFIED BY ${password} DATA DIRECTORY = ${quoteString(directory)}${encryption}`;
    await pollWhilePending(connection.query(sql, NO_TIMEOUT_MS), POLL_EVERY_MS, async () => {
      const isCancelled = signal.aborted;
      if (!isCancelled && !deadline.isExpired) return;
      // This has its own timeout, because the task's deadline may have passed.
      await control.connection.query(`KILL CONNECTION ${id}`, KILL_TIMEOUT_MS).catch(() => {});
      throw isCancelled
        ? new Refusal("called-off", "the copy was cancelled")
        : new Refusal(CLONE_FAILED, "the copy has stopped growing");
    });
  } finally {
    stopWatching();
    connection.discard();
    await rm(caFile, { force: true });
  }
}

/** Makes the server verify the source as its stream would. Returns the clause that demands TLS. Spec: TLS-6 */
async function prepareTls(control: RebuildContext, caFile: string): Promise<string> {
  const { options, upstream } = control;
  const own = selectTlsOptions(readAccountOptions(options.passwordFile, options.replicationUser));
  const [row] = await runQuery(control, "SELECT @@global.clone_ssl_ca AS ca");
  const hasTls = !!options.keys?.find(upstream)?.hash;
  const clause = hasTls ? " REQUIRE SSL" : "";
  // The operator's own `clone_ssl_ca` stays.
  if (!/(?:^|(?:data|clone)-ca\.pem)$/.test(columnText(row?.["ca"]))) return clause;
  const sighting = hasTls && isVerifiedByAgent(own) ? options.keys?.findSighting(upstream) : null;
  if (sighting === undefined)
    throw new Refusal(
      CLONE_FAILED,
      "the source cannot be reached, or shows another certificate than its agent reports",
    );
  const root = sighting
    ? findRoot(sighting.chain)?.toString()
    : own?.has("ssl-ca") && readIfExists(own.get("ssl-ca") ?? "");
  if (root) writeDurably(caFile, root);
  await runQuery(control, `SET GLOBAL clone_ssl_ca = ${root ? quoteString(caFile) : "DEFAULT"}`);
  return clause;
}
