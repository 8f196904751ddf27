/** The cache directory for downloaded programs. */
import { spawnSync } from "node:child_process";
import { accessSync, closeSync, constants, existsSync, lstatSync, mkdirSync, openSync } from "node:fs";
import { realpathSync, rmSync, statSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, isAbsolute, join } from "node:path";

const VARIABLE = "INTERREX_CACHE";
/**
 * This marker is written last, so an interrupted download is repeated. Renaming a finished directory would not work,
 * because a conda environment cannot be moved.
 */
const COMPLETE = ".complete";
const STEP_MS = 900_000;

/** Nothing was fetched; the message says why. */
export class NotFetched extends Error {}

/** Lists the directories that may hold the cache, in order of preference. */
function candidateDirectories() {
  const named = process.env[VARIABLE];
  if (named && !isAbsolute(named)) throw new NotFetched(`${VARIABLE} = "${named}": give an absolute path`);
  if (named) return [named];
  const { XDG_CACHE_HOME = "" } = process.env;
  const own = join(isAbsolute(XDG_CACHE_HOME) ? XDG_CACHE_HOME : join(homedir(), ".cache"), "interrex");
  return [own, isRoot() ? "/var/cache/interrex" : `/var/tmp/interrex-cache-${process.getuid()}`];
}

const isRoot = () => process.getuid() === 0;

/**
 * Programs are run from the cache, so no other account may write to it. Under root the servers run as another account,
 * which must be able to reach it.
 */
function isUsable(directory) {
  try {
    let existing = directory;
    while (!existsSync(existing)) existing = dirname(existing);
    accessSync(existing, constants.W_OK);
    const { uid, mode } = statSync(existing);
    const isOwn = uid === process.getuid() && lstatSync(existing).uid === uid && (mode & 0o022) === 0;
    return (existing !== directory || isOwn) && (!isRoot() || isTraversable(realpathSync(existing)));
  } catch {
    return false;
  }
}

/** Whether every account may pass through the directory and its parents. */
export function isTraversable(directory) {
  const parent = dirname(directory);
  const isOpen = (lstatSync(directory).mode & 0o001) !== 0;
  return isOpen && (parent === directory || isTraversable(parent));
}

/** Returns the cache's directory, which may not exist yet. */
export function cacheDirectory() {
  const directory = candidateDirectories().find(isUsable);
  if (directory) return directory;
  const who = isRoot() ? "only root can write to and every account can enter" : "only you can write to";
  throw new NotFetched(
    `${candidateDirectories().join(" and ")} cannot be the cache: name a directory that ${who} in ${VARIABLE}`,
  );
}

/** Returns the directory of what was fetched under this name, or null if nothing was. */
export function cached(name) {
  try {
    const directory = join(cacheDirectory(), name);
    return existsSync(join(directory, COMPLETE)) ? directory : null;
  } catch (error) {
    if (error instanceof NotFetched) return null;
    throw error;
  }
}

/**
 * Returns the cache entry of this name, and calls `fill` to create it if it is missing. Only one process fetches at a
 * time.
 */
export function fetchOnce(name, fill) {
  const umask = process.umask(0o022);
  try {
    mkdirSync(cacheDirectory(), { recursive: true });
    const directory = join(cacheDirectory(), name);
    whileLocked(() => {
      if (cached(name)) return;
      rmSync(directory, { recursive: true, force: true });
      try {
        fill(directory);
        writeFileSync(join(directory, COMPLETE), "");
      } finally {
        if (!cached(name)) rmSync(directory, { recursive: true, force: true });
      }
    });
    return directory;
  } catch (error) {
    // A system call failed, for example because the disk is full.
    throw error.syscall ? new NotFetched(error.message) : error;
  } finally {
    process.umask(umask);
  }
}

/**
 * The lock belongs to the open file, so it is still held after `flock` exits, and is released when this process ends.
 */
function whileLocked(work) {
  const lock = openSync(join(cacheDirectory(), "lock"), "a");
  try {
    const take = (...args) => spawnSync("flock", [...args, "3"], { stdio: ["ignore", 2, 2, lock] }).status;
    if (take("--nonblock") === 1) {
      process.stderr.write("Another run is fetching: waiting for it ...\n");
      if (take("--timeout", String(STEP_MS / 1_000)) !== 0) throw new NotFetched("another run is still fetching");
    }
    work();
  } finally {
    closeSync(lock);
  }
}

/** Runs a package manager. Its progress goes to stderr, so that scripts can print JSON on stdout. */
export function runWithProgress(program, args, environment = {}) {
  const options = { stdio: ["ignore", 2, 2], timeout: STEP_MS, env: { ...process.env, ...environment } };
  const { status, signal, error } = spawnSync(program, args, options);
  if (status !== 0) throw new NotFetched(`${program} failed (${error?.message ?? signal ?? `exit status ${status}`})`);
}

export function isInstalled(program) {
  return spawnSync(program, ["--version"], { stdio: "ignore", timeout: STEP_MS }).status === 0;
}
