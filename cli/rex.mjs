#!/usr/bin/env node
/**
 * The entry point of `rex`. A package contains bundles, and a checkout has TypeScript sources. This file is plain
 * JavaScript, because Node runs no TypeScript below `node_modules`.
 */
import "./require-node.mjs";
import { existsSync, lstatSync, mkdirSync, writeFileSync } from "node:fs";
import module from "node:module";
import { homedir, setPriority } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

const here = dirname(fileURLToPath(import.meta.url));
const sources = join(here, "main.ts");
const bundle = join(here, "..", "dist", "cli", "console.cjs");
const isCheckout = existsSync(sources);

if (!isCheckout && !existsSync(bundle)) {
  printError(`${bundle} is missing.\nInstall Interrex again; from git, npm must be allowed to run its scripts.`);
} else if (isCheckout && !existsSync(join(here, "..", "node_modules"))) {
  printError(`The packages are not installed: run \`npm ci\` in ${dirname(here)}.`);
} else {
  // The compile cache matters, because a short command spends most of its time compiling.
  const cache = findCacheDirectory();
  if (cache !== null) module.enableCompileCache(cache);
  process.once("beforeExit", endUnfinished);
  process.exitCode = await run(process.argv.slice(2));
  process.off("beforeExit", endUnfinished);
}

/** Called if the command still waits for a promise that can never settle. Node would only exit with status 13. */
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
    if (isBundleFresh()) {
      const { agentMain } = module.createRequire(AGENT)(AGENT);
      return agentMain({ config });
    }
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
