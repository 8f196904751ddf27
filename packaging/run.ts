/** Runs the programs that packaging needs. */
import { spawnSync } from "node:child_process";

const PROGRAM_TIMEOUT_MS = 1_800_000;
const MAX_OUTPUT = 64 * 1_024 * 1_024;

/** Why no package is made. The message names the thing, its value and the remedy. */
export class CannotPackage extends Error {}

/** Returns the program's output. Throws `CannotPackage`. */
export function run(program: string, words: string[], cwd?: string): string {
  const env = { ...process.env, LC_ALL: "C" };
  const ended = spawnSync(program, words, {
    encoding: "utf8",
    timeout: PROGRAM_TIMEOUT_MS,
    maxBuffer: MAX_OUTPUT,
    env,
    cwd,
  });
  if (ended.status === 0) return ended.stdout;
  const why = ended.error?.message ?? `${ended.signal ?? `exit status ${ended.status}`}\n${ended.stderr.trim()}`;
  throw new CannotPackage(`${program} failed: ${why}`);
}

/** Throws `CannotPackage` unless the program is installed. `from` names Debian's packages. */
export function need(purpose: string, program: string, from: string, otherwise = ""): void {
  if (!isInstalled(program)) throw new CannotPackage(`${purpose} needs ${program}: install ${from}${otherwise}`);
}

/** Progress and warnings. Standard output is for the result. */
export function say(line: string): void {
  process.stderr.write(`${line}\n`);
}

export function lines(texts: string[]): string {
  return texts.map((text) => `${text.trimEnd()}\n`).join("");
}

export function isInstalled(program: string): boolean {
  return spawnSync(program, ["--version"], { stdio: "ignore", timeout: PROGRAM_TIMEOUT_MS }).status === 0;
}
