/**
 * The agent as one file, which starts in a fraction of the time that its sources take. Plain JavaScript, because the
 * entry of `rex` uses it, and so does the build.
 */
import { readFileSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

export const ROOT = dirname(dirname(fileURLToPath(import.meta.url)));
/** Holds the agent, its guardian, and the list of their sources. */
export const BUNDLE = join(ROOT, "dist", "agent");
export const AGENT = join(BUNDLE, "agent.cjs");
/** The state of each source when the bundle was made, by its path from the root. */
export const SOURCES = join(BUNDLE, "sources.json");

/** Tells two states of a file apart; null without a file. */
export function stateOf(source) {
  // Not `join`: for hundreds of sources V8 would optimise it, and its compiler then takes 5 MiB of the agent's memory.
  const stat = statSync(`${ROOT}/${source}`, { throwIfNoEntry: false });
  return stat ? `${stat.mtimeMs} ${stat.size}` : null;
}

/** Whether the bundle exists and matches its sources. An installed package has no sources that could differ. */
export function isBundleFresh() {
  let sources;
  try {
    sources = Object.entries(JSON.parse(readFileSync(SOURCES, "utf8")));
  } catch {
    return false;
  }
  const isInstalled = stateOf("agent/main.ts") === null;
  return isInstalled || sources.every(([source, state]) => stateOf(source) === state);
}
