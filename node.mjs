/**
 * The Node that runs the sources. From 24 on it runs TypeScript as it stands. Where an older one is installed, micromamba
 * fetches Node 24 from conda-forge; without micromamba the old one runs the sources by tsx, more slowly. Plain
 * JavaScript: any Node from 20 on runs it.
 */
import { spawn, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { constants } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

const FIRST_WITH_TYPESCRIPT = 24;
const FETCHED = "24.16.0";
const FETCH_TIMEOUT_MS = 300_000;
/** `npm ci` removes it, and it is fetched again. */
const prefix = join(dirname(fileURLToPath(import.meta.url)), "node_modules", ".node");
const fetched = join(prefix, "bin", "node");

/** The program, and the flags that it needs for TypeScript. */
export function nodeForSources() {
  if (Number.parseInt(process.versions.node, 10) >= FIRST_WITH_TYPESCRIPT) return { node: process.execPath, flags: [] };
  if (existsSync(fetched) || fetchNode()) return { node: fetched, flags: [] };
  return { node: process.execPath, flags: ["--import", "tsx"] };
}

function fetchNode() {
  if (spawnSync("micromamba", ["--version"]).status !== 0) return false;
  process.stderr.write(`Node ${process.versions.node} is old: fetching ${FETCHED} from conda-forge ...\n`);
  const words = ["create", "--yes", "--quiet", "--prefix", prefix, "--channel", "conda-forge", `nodejs=${FETCHED}`];
  const { status } = spawnSync("micromamba", words, { stdio: ["ignore", 2, 2], timeout: FETCH_TIMEOUT_MS });
  return status === 0;
}

/** Runs a program of the sources in the place of this process: with its streams, its signals and its exit status. */
export function runSources(words) {
  const { node, flags } = nodeForSources();
  const child = spawn(node, [...flags, ...words], { stdio: "inherit" });
  // A terminal sends Ctrl-C to the whole group. The program clears up and ends, and only then does this process.
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => child.kill(signal));
  child.on("error", (error) => {
    process.stderr.write(`${node} could not be started: ${error.message}\n`);
    process.exit(1);
  });
  child.on("exit", (code, signal) => process.exit(code ?? 128 + constants.signals[signal]));
}
