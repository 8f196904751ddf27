/** A temporary directory for a segment that is fetched from the archive. */
import { rm } from "node:fs/promises";
import type { Job } from "../../os/job.ts";

/** The directory belongs to the server's account, and is removed when `use` has settled. */
export async function inTemporaryDirectory<T>(job: Job, use: (directory: string) => Promise<T>): Promise<T> {
  const directory = (await job.run(["mktemp", "-d", "-t", "interrex-wal.XXXXXXXX"])).trim();
  if (!/^\/.*interrex-wal\.\w{8}$/.test(directory)) throw new Error(`mktemp has made no directory: ${directory}`);
  try {
    return await use(directory);
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
