/** What the test hosts of one run have in common is made once, by the first test file that needs it. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, mkdtempSync, openSync, renameSync } from "node:fs";
import { join } from "node:path";
import { TEMPLATES_VARIABLE } from "../members.ts";

const WAIT_S = 900;

/**
 * Returns the directory of this name, and calls `fill` if the run does not have it yet. Outside a test run it is made in
 * `fallback`.
 */
export async function makeTemplate(
  name: string,
  fallback: string,
  fill: (directory: string) => Promise<void>,
): Promise<string> {
  const template = join(process.env[TEMPLATES_VARIABLE] ?? fallback, name);
  const lock = openSync(`${template}.lock`, "a");
  try {
    // The lock belongs to the open file, so it is still held after `flock` exits.
    const flock = spawn("flock", ["--timeout", String(WAIT_S), "3"], { stdio: ["ignore", "ignore", "inherit", lock] });
    const [status] = (await once(flock, "exit")) as unknown[];
    if (status !== 0) throw new Error(`another test file has not finished ${template} within ${WAIT_S} s`);
    if (!existsSync(template)) {
      const draft = mkdtempSync(`${template}-`);
      await fill(draft);
      renameSync(draft, template);
    }
    return template;
  } finally {
    closeSync(lock);
  }
}
