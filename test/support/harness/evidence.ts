/**
 * Collects what helps to understand a failed test: the events of the running dataservices, and the last lines of the
 * logs of this process's runs.
 */
import { closeSync, fstatSync, openSync, readdirSync, readSync } from "node:fs";
import { join } from "node:path";

const LOG_LINES = 30;
const LOG_BYTES = 32_768;
const LINE_LENGTH = 400;
/** How deep to search for logs. The deepest one is `run-1/db1-agent/state/guardian.log`. */
const DEPTH = 4;
/** These directories are skipped: a server has many files, and any of its data files may be named like a log. */
const NOT_SEARCHED = new Set(["data", "kept", "node_modules"]);

interface EvidenceSource {
  title: string;
  tell: () => Promise<string>;
}

const directories = new Set<string>();
const sources = new Set<EvidenceSource>();

/** Includes every `*.log` below the directory in the evidence, for as long as the file exists. */
export function watchLogs(directory: string): void {
  directories.add(directory);
}

/**
 * Includes the text that `describe` returns in the evidence, until the returned function is called. `describe` must
 * have its own timeout.
 */
export function addEvidenceSource(title: string, describe: () => Promise<string>): () => void {
  const source = { title, tell: describe };
  sources.add(source);
  return () => void sources.delete(source);
}

/**
 * Returns all evidence, in sections, or an empty string if nothing runs. Never throws, because that would hide the
 * test's own failure.
 */
export async function gatherEvidence(): Promise<string> {
  const logs = [...directories]
    .flatMap((directory) => findLogs(directory, DEPTH))
    .map((path) => [path, readTail(path)]);
  const reports = await Promise.all(
    [...sources].map(async ({ title, tell }) => [title, await tell().catch((error) => `unknown: ${String(error)}`)]),
  );
  return [...reports, ...logs]
    .filter(([, text]) => text !== "")
    .map(([title, text]) => `\n--- ${title}\n${text}`)
    .join("");
}

function findLogs(directory: string, depth: number): string[] {
  try {
    return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
      const path = join(directory, entry.name);
      if (entry.isFile()) return entry.name.endsWith(".log") ? [path] : [];
      return entry.isDirectory() && depth > 1 && !NOT_SEARCHED.has(entry.name) ? findLogs(path, depth - 1) : [];
    });
  } catch {
    // The directory has been removed.
    return [];
  }
}

function readTail(path: string): string {
  let file: number | null = null;
  try {
    file = openSync(path, "r");
    const buffer = Buffer.alloc(LOG_BYTES);
    const length = readSync(file, buffer, 0, LOG_BYTES, Math.max(0, fstatSync(file).size - LOG_BYTES));
    const lines = buffer.toString("utf8", 0, length).trimEnd().split("\n").slice(-LOG_LINES);
    return lines.map((line) => line.slice(0, LINE_LENGTH)).join("\n");
  } catch (error) {
    return `unreadable: ${String(error)}`;
  } finally {
    if (file !== null) closeSync(file);
  }
}
