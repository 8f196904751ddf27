#!/usr/bin/env node
/**
 * The entry of `rex`, in plain JavaScript so that every Node since 20 can read it. A package contains bundles, which
 * run on all of these. A checkout has the sources, for which an older Node needs tsx.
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

// The youngest function of Node 20 that is needed. Node 18 got it as well.
if (runningMajor < OLDEST_MAJOR || typeof AbortSignal.any !== "function")
  refuse(`rex needs Node ${OLDEST_MAJOR}.3 or newer; this is Node ${process.versions.node}.`);
else if (!isCheckout && !existsSync(bundle)) {
  refuse(`${bundle} is missing.\nInstall Interrex again; from git, npm must be allowed to run its scripts.`);
} else {
  // A short command spends most of its time compiling.
  const cache = ownCache();
  if (cache !== null) module.enableCompileCache?.(cache);
  process.once("beforeExit", endUnfinished);
  process.exitCode = await run(process.argv.slice(2));
  process.off("beforeExit", endUnfinished);
}

/** The command waits for a promise that nothing can settle any more. Node would end with status 13, and Node 20 without a word. */
function endUnfinished() {
  const detail = "rex has ended before the command was finished: it waited for something that can no longer happen";
  const remedy =
    "part of it may have been done: check the state, and run it again. This is a bug in rex: please report it";
  const error = { code: "unfinished", detail, remedy, retryable: false };
  refuse(process.argv.includes("--json") ? JSON.stringify({ error }) : `ERROR: ${detail} (${error.code})\n  ${remedy}`);
}

function refuse(message) {
  process.stderr.write(`${message}\n`);
  process.exitCode = 1;
}

/** Runs what the words ask for, and returns the exit status. */
async function run(words) {
  const [command, option, config] = words;
  // Hosts start their agent with these words. Its lease may be about to end, so it does not wait for the console to
  // load.
  if (command === "agent" && option === "--config" && words.length === 3) {
    raisePriority();
    const { AGENT, isBundleFresh } = await import(join(here, "..", "scripts", "bundled.mjs"));
    // The agent starts programs of its own, whose sources an older Node could not read.
    if (isCheckout && runningMajor < FIRST_WITH_TYPESCRIPT && !isBundleFresh() && !(await buildAgent())) return 1;
    if (isBundleFresh()) {
      const { agentMain } = module.createRequire(AGENT)(AGENT);
      return agentMain({ config });
    }
  }
  if (isCheckout && runningMajor < FIRST_WITH_TYPESCRIPT && !(await readTypeScript())) {
    refuse(
      `rex needs Node ${FIRST_WITH_TYPESCRIPT} or newer; this is Node ${process.versions.node}.\n` +
        `Install the dependencies beside it (npm install), or put a newer node first on the PATH.`,
    );
    return 1;
  }
  const { main } = isCheckout ? await import(sources) : module.createRequire(bundle)(bundle);
  return main(words);
}

/**
 * Gives this process the priority that the agent gives itself as soon as it is loaded (`agent/os/priority.ts`): on a busy host
 * loading it would take seconds.
 */
function raisePriority() {
  try {
    setPriority(0, -10);
    writeFileSync("/proc/self/autogroup", "-10");
  } catch {
    // The account may not do that, or the kernel does not share the processor out by session.
  }
}

/** The cache directory for compiled code. Only this account can write there. Null if there is none. */
function ownCache() {
  try {
    const directory = join(process.env.XDG_CACHE_HOME || join(homedir(), ".cache"), "rex");
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const { uid, mode } = lstatSync(directory);
    return uid === process.getuid() && (mode & 0o022) === 0 ? directory : null;
  } catch {
    return null;
  }
}

/** Bundles the agent of a checkout. Returns whether that was possible, and says why not. */
async function buildAgent() {
  try {
    await import(join(here, "..", "scripts", "build", "agent.mjs"));
    return true;
  } catch (error) {
    const remedy = `Run \`npm run build\` in ${dirname(here)}, as its owner.`;
    refuse(`On Node ${process.versions.node} the agent must be built first: ${error.message}\n${remedy}`);
    return false;
  }
}

/** Lets this process import TypeScript. Returns whether it can. */
async function readTypeScript() {
  try {
    const { register } = await import("tsx/esm/api");
    register();
    return true;
  } catch {
    return false;
  }
}
