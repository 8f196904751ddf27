import { execFile } from "node:child_process";
import { mkdirSync } from "node:fs";
import { promisify } from "node:util";
import { ROOT } from "./hosts/page.ts";

/** Unpacks the sources of a release into `directory`, installs their npm packages, and returns that directory. */
export async function checkOutRelease(commit: string, directory: string): Promise<string> {
  mkdirSync(directory, { recursive: true });
  const script = 'git -C "$0" archive "$1" | tar -x; npm ci --prefer-offline';
  await promisify(execFile)("bash", ["-ec", script, ROOT, commit], { cwd: directory, timeout: 600_000 });
  return directory;
}
