/** What helps to understand a failure: the events of the dataservices that run, and the ends of the logs of this process's runs. */
import { closeSync, fstatSync, openSync, readdirSync, readSync } from "node:fs";
import { join } from "node:path";

const LOG_LINES = 30;
const LOG_BYTES = 32_768;
const LINE_LENGTH = 400;
/** `run-1/db1-agent/state/guardian.log` is the deepest. */
const DEPTH = 4;
/** A server's own files are many, and a database may call any of them a log. */
const NOT_SEARCHED = new Set(["data", "kept", "node_modules"]);

interface Witness {
  title: string;
  tell: () => Promise<string>;
}

const directories = new Set<string>();
const witnesses = new Set<Witness>();

/** Every `*.log` below the directory is evidence for as long as it exists. */
export function watchLogsIn(directory: string): void {
  directories.add(directory);
}

/** What `tell` says is evidence until the returned function is called. It must have a deadline. */
export function addWitness(title: string, tell: () => Promise<string>): () => void {
  const witness = { title, tell };
  witnesses.add(witness);
  return () => void witnesses.delete(witness);
}

/** All of it, in sections; empty if nothing runs. Never throws: the failure itself must not get lost. */
export async function gatherEvidence(): Promise<string> {
  const logs = [...directories].flatMap((directory) => logsIn(directory, DEPTH)).map((path) => [path, endOf(path)]);
  const told = await Promise.all(
    [...witnesses].map(async ({ title, tell }) => [title, await tell().catch((error) => `unknown: ${String(error)}`)]),
  );
  return [...told, ...logs]
    .filter(([, text]) => text !== "")
    .map(([title, text]) => `\n--- ${title}\n${text}`)
    .join("");
}

function logsIn(directory: string, depth: number): string[] {
  try {
    return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
      const path = join(directory, entry.name);
      if (entry.isFile()) return entry.name.endsWith(".log") ? [path] : [];
      return entry.isDirectory() && depth > 1 && !NOT_SEARCHED.has(entry.name) ? logsIn(path, depth - 1) : [];
    });
  } catch {
    // It has been removed.
    return [];
  }
}

function endOf(path: string): string {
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
