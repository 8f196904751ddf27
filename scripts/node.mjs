/**
 * The Node that runs the sources. From 24 on it runs TypeScript as it stands. Where an older one is installed, Node 24 is
 * fetched from conda-forge; where that cannot be done, the old one runs the sources by tsx, more slowly. Plain
 * JavaScript: any Node from 20 on runs it.
 */
import { spawn } from "node:child_process";
import { constants } from "node:os";
import { join } from "node:path";
import { NotFetched } from "../test/support/harness/fetch/cache.mjs";
import { fromConda } from "../test/support/harness/fetch/conda.mjs";

const FIRST_WITH_TYPESCRIPT = 24;
const FETCHED = "nodejs=24.16.0";

/** The program, and the flags that it needs for TypeScript. */
function nodeForSources() {
  if (Number.parseInt(process.versions.node, 10) >= FIRST_WITH_TYPESCRIPT) return { node: process.execPath, flags: [] };
  try {
    return { node: join(fromConda(FETCHED), "bin", "node"), flags: [] };
  } catch (error) {
    if (!(error instanceof NotFetched)) throw error;
    process.stderr.write(
      `Node 24 was not fetched (${error.message}): continuing with Node ${process.versions.node}.\n`,
    );
    return { node: process.execPath, flags: ["--import", "tsx"] };
  }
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
