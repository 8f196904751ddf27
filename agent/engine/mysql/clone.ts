/** Copies another server with MySQL's CLONE plugin. The own server fetches the copy, so it must run. */
import { setTimeout as pause } from "node:timers/promises";
import { copyFile, chown, readdir, rename, rm } from "node:fs/promises";
import { existsSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { serverProcesses } from "../../os/processes.ts";
import { Refusal } from "../refusal.ts";
import { quoted, ServerConnection } from "../binlog/connection/connection.ts";
import { ask } from "../binlog/control.ts";
import { watchGrowth, type Copier, FAILED, type Rebuilding, stop } from "../binlog/rebuild/rebuild.ts";
import { tryLogins } from "../binlog/replication/login.ts";
import { startServer } from "../binlog/server/start.ts";
import { isWithoutTables } from "../binlog/server/metadata.ts";
import { MYSQLD } from "./start.ts";

const POLL_EVERY_MS = 100;
const KILL_TIMEOUT_MS = 5_000;
/** Three weeks. The rebuild has a deadline of its own, which begins again while the copy grows. */
const ENDLESS_MS = 2_000_000_000;

export const CLONE_PLUGIN: Copier = {
  name: "CLONE",
  permission: 'server.rebuild = "clone"',
  program: MYSQLD,
  copy: async (control, fresh) => {
    if (isWithoutTables(control.options.dataDirectory)) {
      const remedy = "make one there with `mysqld --initialize-insecure`";
      throw new Refusal(FAILED, `the own server fetches the copy, and there is none: ${remedy}`);
    }
    await equip(control);
    // The server wants to create the directory.
    const directory = join(fresh, "data");
    const { dataDirectory } = control.options;
    const detour = detourOf(dataDirectory, confinementOf(dataDirectory));
    if (detour === null) await fetchInto(control, directory);
    else {
      const clear = () => rm(detour, { recursive: true, force: true, maxRetries: 5 });
      await clear();
      try {
        await fetchInto(control, detour);
        await rename(detour, directory);
      } finally {
        await clear();
      }
    }
    await carryKeyring(dataDirectory, directory);
    // A copy has the GTIDs of its source, though not in its log.
    return { directory, complete: async () => {} };
  },
};

/** The AppArmor profile of the running server, as the kernel names it; empty if that is not known. */
function confinementOf(dataDirectory: string): string {
  try {
    return readFileSync(`/proc/${serverProcesses(dataDirectory)[0]}/attr/current`, "utf8");
  } catch {
    return "";
  }
}

/**
 * Where a server under AppArmor writes the copy, which the agent then moves; null for any other. The packages' profile forbids a new directory
 * beside `/var/lib/mysql`, and allows `/var/lib/mysql-files`. Accounts with the FILE privilege can read there, so no other server uses it.
 */
export function detourOf(dataDirectory: string, confinement: string): string | null {
  const allowed = `${dataDirectory}-files`;
  if (!/mysqld.* \(enforce\)/.test(confinement) || !existsSync(allowed)) return null;
  if (statSync(allowed).dev === statSync(dataDirectory).dev) return join(allowed, "interrex.clone");
  const remedy = `put ${allowed} on the file system of ${dataDirectory}`;
  throw new Refusal(FAILED, `AppArmor lets the server write its copy only to ${allowed}, on another disk: ${remedy}`);
}

/** The files by which a server finds its keyring component may be in its data directory. A clone has none of them. */
async function carryKeyring(dataDirectory: string, copy: string): Promise<void> {
  const names = (await readdir(dataDirectory)).filter((name) => /^(?:mysqld\.my|component_\w+\.cnf)$/.test(name));
  for (const name of names) {
    const { uid, gid } = statSync(join(dataDirectory, name));
    await copyFile(join(dataDirectory, name), join(copy, name));
    if (process.getuid?.() === 0) await chown(join(copy, name), uid, gid);
  }
}

/** A read-only server takes the plugin only when it starts. */
async function equip(control: Rebuilding): Promise<void> {
  const { dataDirectory } = control.options;
  const isRunning = serverProcesses(dataDirectory).length > 0;
  if (isRunning) {
    const active = "plugin_name = 'clone' AND plugin_status = 'ACTIVE'";
    if ((await ask(control, `SELECT 1 FROM information_schema.plugins WHERE ${active}`)).length > 0) return;
    await stop(control);
  }
  await startServer(control, MYSQLD);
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
    const copied = connection.ask(sql, ENDLESS_MS).then(() => true);
    copied.catch(() => {});
    while (!(await Promise.race([copied, pause(POLL_EVERY_MS, false)]))) {
      const isCancelled = signal.aborted;
      if (isCancelled || deadline.isOver) {
        // The task's own time may be over.
        await control.connection.ask(`KILL CONNECTION ${id}`, KILL_TIMEOUT_MS).catch(() => {});
        throw isCancelled
          ? new Refusal("called-off", "the copy was cancelled")
          : new Refusal(FAILED, "the copy has stopped growing");
      }
    }
  } finally {
    stopWatching();
    connection.discard();
  }
}
