/**
 * Upgrades a replica without a copy of its data. `pg_upgrade --link` has given the primary's tables new names, and the
 * replica gives its own files the same ones. That is right only if it has replayed all of the old primary's WAL, so in any
 * doubt the job fails, and the replica is cloned. Spec: UPGRADE-4
 */
import { closeSync, createWriteStream, existsSync, openSync, readFileSync, readSync, rmSync, statSync } from "node:fs";
import { link, readdir, rm, stat } from "node:fs/promises";
import { join, relative } from "node:path";
import { finished } from "node:stream/promises";
import { setImmediate } from "node:timers/promises";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal } from "../../refusal.ts";
import { readControlFile } from "../files/control-file.ts";
import { giveToServer, killProcessesIn, makeOwnDirectory, runTool, type UpgradeHost } from "./host.ts";
import { type Layout, stagingDirectory, workDirectory } from "./layout.ts";
import { disableCluster, placeCluster } from "./sides.ts";

export const LINKS_FILE = "interrex-links.json";
const PAGE_BYTES = 8_192;
const EMPTY_PAGE = Buffer.alloc(PAGE_BYTES);
const TURN_MS = 20;
const RELATION_FILE = /^base\/\d+\/\d+(?:_fsm|_vm|_init)?(?:\.\d+)?$/;
/** The replica has a configuration of its own, and the primary's slots are not its own. */
const NOT_SENT = /^(?:[^/]+\.conf|postmaster\.opts|pg_replslot\/.*)$/;

/** A server extends a table by empty pages without telling its replicas, so their file may end after `usedBytes`. */
interface Link {
  from: string;
  to: string;
  bytes: number;
  usedBytes: number;
}

interface Links {
  /** The old cluster's, and its shutdown checkpoint. */
  systemId: string;
  checkpoint: string;
  links: Link[];
}

async function listPaths(directory: string): Promise<string[]> {
  const entries = await readdir(directory, { recursive: true, withFileTypes: true });
  return entries.map((entry) => relative(directory, join(entry.parentPath, entry.name)));
}

/** Divides the primary's new cluster into the links to its old one, and everything else. */
export async function listFiles(old: string, fresh: string): Promise<{ links: Link[]; others: string[] }> {
  const byInode = new Map<bigint, string>();
  await visit(await listPaths(old), (path) => {
    if (RELATION_FILE.test(path)) byInode.set(statSync(join(old, path), { bigint: true }).ino, path);
  });
  const [links, others]: [Link[], string[]] = [[], []];
  await visit(await listPaths(fresh), (to) => {
    const { ino, size } = statSync(join(fresh, to), { bigint: true });
    const [from, bytes] = [byInode.get(ino), Number(size)];
    if (from !== undefined) links.push({ from, to, bytes, usedBytes: findUsedBytes(join(fresh, to), bytes) });
    else if (!NOT_SENT.test(to)) others.push(to);
  });
  return { links, others };
}

/** Clients are waiting, and synchronous calls are several times faster. The agent still gets turns for its polls. */
async function visit(paths: string[], inspect: (path: string) => void): Promise<void> {
  const turn = new Deadline(TURN_MS);
  for (const path of paths) {
    inspect(path);
    if (turn.isExpired) await setImmediate().then(() => turn.restart());
  }
}

function findUsedBytes(path: string, bytes: number): number {
  const [file, page] = [openSync(path, "r"), Buffer.alloc(PAGE_BYTES)];
  try {
    for (let end = bytes; end > 0; end -= PAGE_BYTES) {
      const bytesRead = readSync(file, page, 0, PAGE_BYTES, Math.max(0, end - PAGE_BYTES));
      if (page.compare(EMPTY_PAGE, 0, bytesRead, 0, bytesRead) !== 0) return end;
    }
    return 0;
  } finally {
    closeSync(file);
  }
}

const doubt = (why: string): Refusal => new Refusal("clone-failed", why);

/** The job `link`. It fails with `clone-failed` if trying again would not help. */
export async function linkReplica(host: UpgradeHost, layout: Layout): Promise<void> {
  const { old, new: fresh } = layout;
  if (existsSync(join(fresh.data, "global", "pg_control"))) return;
  const [work, staging] = [workDirectory(layout), stagingDirectory(layout)];
  await killProcessesIn([work]);
  await rm(staging, { recursive: true, force: true });
  makeOwnDirectory(host, staging);
  const fetched = join(work, "fetched.tar");
  const into = createWriteStream(fetched, { mode: 0o600 });
  await Promise.all([finished(into), host.fetchCatalog(into)]).finally(() => into.destroy());
  giveToServer(host, fetched);
  await runTool(host, ["tar", "-xf", fetched, "-C", staging], { directory: work });
  const { systemId, checkpoint, links } = JSON.parse(readFileSync(join(staging, LINKS_FILE), "utf8")) as Links;
  for (const path of [fetched, join(staging, LINKS_FILE)]) rmSync(path);
  const own = readControlFile(old.data);
  if (own?.state !== "stopped-in-recovery") throw doubt("its old server was not shut down cleanly");
  if (own.systemId !== systemId || own.checkpoint.lsn !== checkpoint)
    throw doubt(
      `it has not replayed the old primary's last checkpoint at ${checkpoint}, but one at ${own.checkpoint.lsn}`,
    );
  for (const each of links) {
    host.signal.throwIfAborted();
    if (await mustLink(old.data, staging, each)) await link(join(old.data, each.from), join(staging, each.to));
  }
  await runTool(host, [join(fresh.bin, "initdb"), "--sync-only", "-D", staging], { directory: work });
  disableCluster(old.data);
  await placeCluster(host, layout);
}

async function mustLink(old: string, fresh: string, { from, to, bytes, usedBytes }: Link): Promise<boolean> {
  if (!RELATION_FILE.test(from) || !RELATION_FILE.test(to))
    throw doubt("the primary's list names a file that is no table's");
  // Of an unlogged table, a replica has only the file from which it is made empty.
  if (existsSync(join(fresh, to.replace(/(?:_fsm|_vm)?(?:\.\d+)?$/, "_init")))) return false;
  const own = (await stat(join(old, from)).catch(() => null))?.size;
  // Each server keeps maps of free space and visible pages that fit its own files, and can do without them.
  if (/_(?:fsm|vm)/.test(from) || (own === undefined && usedBytes === 0 && from.includes(".")))
    return own !== undefined;
  if (own === undefined) throw doubt(`it lacks the file ${from}`);
  if (own < usedBytes || own > bytes) throw doubt(`its file ${from} has ${own} bytes, and the primary's ${bytes}`);
  return true;
}
