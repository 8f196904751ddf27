#!/usr/bin/env node
/**
 * The entry point of `rex`. It is plain JavaScript, so that every Node since 20 can load it. A package contains
 * bundles, which run on all of those. A checkout has TypeScript sources, for which an older Node needs tsx.
 */
import { existsSync, lstatSync, mkdirSync, writeFileSync } from "node:fs";
import module from "node:module";
import { homedir, setPriority } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

const OLDEST_MAJOR = 20;
const FIRST_WITH_TYPESCRIPT = 24;
const here = dirname(fileURLToPath(import.meta.url));
const sources = join(here, "main.ts");
const bundle = join(here, "..", "dist", "cli", "console.cjs");
const isCheckout = existsSync(sources);
const runningMajor = Number(process.versions.node.split(".")[0]);

// `AbortSignal.any` is the newest Node 20 feature that rex needs. Node 18 has it too, so the major version is checked
// as well.
if (runningMajor < OLDEST_MAJOR || typeof AbortSignal.any !== "function")
  printError(`rex needs Node ${OLDEST_MAJOR}.3 or newer; this is Node ${process.versions.node}.`);
else if (!isCheckout && !existsSync(bundle)) {
  printError(`${bundle} is missing.\nInstall Interrex again; from git, npm must be allowed to run its scripts.`);
} else {
  // The compile cache matters, because a short command spends most of its time compiling.
  const cache = findCacheDirectory();
  if (cache !== null) module.enableCompileCache?.(cache);
  process.once("beforeExit", endUnfinished);
  process.exitCode = await run(process.argv.slice(2));
  process.off("beforeExit", endUnfinished);
}

/**
 * Called if the command still waits for a promise that can never settle. Node would exit with status 13, and Node 20
 * would print nothing.
 */
function endUnfinished() {
  const detail = "rex has ended before the command was finished: it waited for something that can no longer happen";
  const remedy =
    "part of it may have been done: check the state, and run it again. This is a bug in rex: please report it";
  const error = { code: "unfinished", detail, remedy, retryable: false };
  printError(
    process.argv.includes("--json") ? JSON.stringify({ error }) : `ERROR: ${detail} (${error.code})\n  ${remedy}`,
  );
}

function printError(message) {
  process.stderr.write(`${message}\n`);
  process.exitCode = 1;
}

/** Runs the command line, and returns the exit status. */
async function run(args) {
  const [command, option, config] = args;
  // Hosts start their agent with exactly these arguments. Its lease may be about to expire, so it is started without
  // loading the console.
  if (command === "agent" && option === "--config" && args.length === 3) {
    raisePriority();
    const { AGENT, isBundleFresh } = await import(join(here, "..", "scripts", "bundled.mjs"));
    // On a Node that cannot run TypeScript, the agent must be bundled first, because it starts child programs that
    // could not load their sources.
    if (isCheckout && runningMajor < FIRST_WITH_TYPESCRIPT && !isBundleFresh() && !(await buildAgent())) return 1;
    if (isBundleFresh()) {
      const { agentMain } = module.createRequire(AGENT)(AGENT);
      return agentMain({ config });
    }
  }
  if (isCheckout && runningMajor < FIRST_WITH_TYPESCRIPT && !(await registerTsx())) {
    printError(
      `rex needs Node ${FIRST_WITH_TYPESCRIPT} or newer; this is Node ${process.versions.node}.\n` +
        `Install the dependencies beside it (npm install), or put a newer node first on the PATH.`,
    );
    return 1;
  }
  const { main } = isCheckout ? await import(sources) : module.createRequire(bundle)(bundle);
  return main(args);
}

/**
 * Raises this process's priority now, as the agent does once it is loaded (`agent/os/priority.ts`). On a busy host,
 * loading would otherwise take seconds.
 */
function raisePriority() {
  try {
    setPriority(0, -10);
    writeFileSync("/proc/self/autogroup", "-10");
  } catch {
    // The account lacks the permission, or the kernel has no autogroup scheduling.
  }
}

/** Returns the directory for the compile cache, or null if there is none that only this account can write to. */
function findCacheDirectory() {
  try {
    const directory = join(process.env.XDG_CACHE_HOME || join(homedir(), ".cache"), "rex");
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const { uid, mode } = lstatSync(directory);
    return uid === process.getuid() && (mode & 0o022) === 0 ? directory : null;
  } catch {
    return null;
  }
}

/** Bundles the agent of a checkout. Returns whether that succeeded, and prints the error if not. */
async function buildAgent() {
  try {
    await import(join(here, "..", "scripts", "build", "agent.mjs"));
    return true;
  } catch (error) {
    const remedy = `Run \`npm run build\` in ${dirname(here)}, as its owner.`;
    printError(`On Node ${process.versions.node} the agent must be built first: ${error.message}\n${remedy}`);
    return false;
  }
}

/** Registers tsx, so that this process can import TypeScript. Returns whether that succeeded. */
async function registerTsx() {
  try {
    const { register } = await import("tsx/esm/api");
    register();
    return true;
  } catch {
    return false;
  }
}
