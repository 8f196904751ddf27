/** What the running agent has read from its files. Setup compares that with their present content. */
import { createHash } from "node:crypto";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { ConfigError, parseConfig, readText, type AgentConfig } from "../../config/config.ts";

export const LOADED_FILE = "loaded.json";
/** Setup waits so long for a new connector. */
export const IN_EFFECT_TIMEOUT_MS = 10_000;

/** The file and the token are kept as digests. */
interface Loaded {
  pid: number;
  file: string;
  token: string;
  /** Whether its connector, if it has one, has replaced that of the earlier configuration. */
  isInEffect?: true;
}

export function noteLoaded(config: AgentConfig, text: string): void {
  writeNote(config.state_directory, { pid: process.pid, file: digestOf(text), token: digestOf(config.token) });
}

export function noteInEffect(stateDirectory: string): void {
  const loaded = readNote(stateDirectory);
  if (loaded) writeNote(stateDirectory, { ...loaded, isInEffect: true });
}

export function isInEffect(stateDirectory: string, pid: number | null): boolean {
  const loaded = readNote(stateDirectory);
  return loaded?.pid === pid && loaded.isInEffect === true;
}

function writeNote(stateDirectory: string, loaded: Loaded): void {
  const path = join(stateDirectory, LOADED_FILE);
  try {
    rmSync(path, { force: true });
    writeFileSync(path, JSON.stringify(loaded), { mode: 0o600, flag: "wx" });
  } catch {
    // Usually the disk is full. Setup then goes by the files' times.
  }
}

/** Whether the agent `pid` runs with today's content of `file` and its token. Null if it has left no note, like those before 0.5.0. */
export function hasLoaded(stateDirectory: string, pid: number, file: string): boolean | null {
  const loaded = readNote(stateDirectory);
  if (loaded?.pid !== pid) return null;
  try {
    const text = readText(file);
    const { token, rotated } = parseConfig(file, text);
    // An agent uses a rotated token without a restart.
    const hasToken = digestOf(token) === loaded.token || token === rotated.token?.text;
    return hasToken && digestOf(text) === loaded.file;
  } catch (error) {
    if (error instanceof ConfigError) return false;
    throw error;
  }
}

function readNote(stateDirectory: string): Loaded | null {
  return readJsonIfReadable(join(stateDirectory, LOADED_FILE)) as Loaded | null;
}

function digestOf(text: string): string {
  return createHash("sha256").update(text).digest("hex");
}
