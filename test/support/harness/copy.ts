/** Copies the files from which test servers and hosts start. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";

/** On a busy machine, even an empty server's data directory can take half a minute. */
const TIMEOUT_MS = 300_000;

/** Copies like `cp -a`, with owners, modes and the attributes of an overlay. */
export async function copyFiles(sources: readonly string[], target: string): Promise<void> {
  await promisify(execFile)("cp", ["-a", "--reflink=auto", ...sources, target], { timeout: TIMEOUT_MS });
}
