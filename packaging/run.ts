/** Runs the programs that packaging needs. */
import { spawnSync } from "node:child_process";

const PROGRAM_TIMEOUT_MS = 1_800_000;

/** Why no package is made. The message names the thing, its value and the remedy. */
export class CannotPackage extends Error {}

/** Returns the program's output. Throws `CannotPackage`. */
export function run(program: string, words: string[]): string {
  const env = { ...process.env, LC_ALL: "C" };
  const ended = spawnSync(program, words, { encoding: "utf8", timeout: PROGRAM_TIMEOUT_MS, env });
  if (ended.status === 0) return ended.stdout;
  const why = ended.error?.message ?? `${ended.signal ?? `exit status ${ended.status}`}\n${ended.stderr.trim()}`;
  throw new CannotPackage(`${program} failed: ${why}`);
}

export function isInstalled(program: string): boolean {
  return spawnSync(program, ["--version"], { stdio: "ignore", timeout: PROGRAM_TIMEOUT_MS }).status === 0;
}
