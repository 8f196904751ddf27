/** Records which configuration the running agent has loaded, so that setup can compare it with the current files. */
import { createHash } from "node:crypto";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { ConfigError, parseConfig, readText, type AgentConfig } from "../../config/config.ts";

export const LOADED_FILE = "loaded.json";
/** How long setup waits for a new connector. */
export const IN_EFFECT_TIMEOUT_MS = 10_000;

/** The configuration file and the token are stored as digests. */
interface LoadedRecord {
  pid: number;
  file: string;
  token: string;
  /** Whether the agent's connector, if it has one, has replaced the connector of the previous configuration. */
  isInEffect?: true;
}

export function recordLoaded(config: AgentConfig, text: string): void {
  writeRecord(config.state_directory, { pid: process.pid, file: sha256(text), token: sha256(config.token) });
}

export function recordInEffect(stateDirectory: string): void {
  const loaded = readRecord(stateDirectory);
  if (loaded) writeRecord(stateDirectory, { ...loaded, isInEffect: true });
}

export function isInEffect(stateDirectory: string, pid: number | null): boolean {
  const loaded = readRecord(stateDirectory);
  return loaded?.pid === pid && loaded.isInEffect === true;
}

function writeRecord(stateDirectory: string, loaded: LoadedRecord): void {
  const path = join(stateDirectory, LOADED_FILE);
  try {
    rmSync(path, { force: true });
    writeFileSync(path, JSON.stringify(loaded), { mode: 0o600, flag: "wx" });
  } catch {
    // Usually the disk is full. Setup then falls back to the files' modification times.
  }
}

/**
 * Whether the agent `pid` runs with the current content of `file` and its current token. Returns null if the agent left
 * no record, as on a full disk.
 */
export function hasLoaded(stateDirectory: string, pid: number, file: string): boolean | null {
  const loaded = readRecord(stateDirectory);
  if (loaded?.pid !== pid) return null;
  try {
    const text = readText(file);
    const { token, rotated } = parseConfig(file, text);
    // An agent uses a rotated token without a restart.
    const hasToken = sha256(token) === loaded.token || token === rotated.token?.text;
    return hasToken && sha256(text) === loaded.file;
  } catch (error) {
    if (error instanceof ConfigError) return false;
    throw error;
  }
}

function readRecord(stateDirectory: string): LoadedRecord | null {
  return readJsonIfReadable(join(stateDirectory, LOADED_FILE)) as LoadedRecord | null;
}

function sha256(text: string): string {
  return createHash("sha256").update(text).digest("hex");
}
