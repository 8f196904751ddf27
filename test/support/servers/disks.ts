/** Loop-mounted disks for a test. Mounting them, and making them hang with `fsfreeze`, needs root. */
import { execFileSync } from "node:child_process";
import { closeSync, openSync, readdirSync, rmSync, statSync, statfsSync, writeSync } from "node:fs";
import { join } from "node:path";

const PROGRAM_MS = 30_000;

export function run(...[program = "", ...args]: string[]): void {
  execFileSync(program, args, { stdio: ["ignore", "ignore", "pipe"], timeout: PROGRAM_MS });
}

/** Mounts a new file system over a directory, with the same content. It reserves no blocks for root. */
export function moveToDisk(
  data: string,
  { mib, image = join(data, "..", "disk.img") }: { mib: number; image?: string },
): void {
  run("truncate", "-s", `${mib}M`, image);
  run("mkfs.ext4", "-q", "-m", "0", "-d", data, image);
  const { uid, gid, mode } = statSync(data);
  run("mount", "-o", "loop", image, data);
  run("chown", `${uid}:${gid}`, data);
  run("chmod", (mode & 0o777).toString(8), data);
}

const FILLER = "filler";

/**
 * Takes all free space of the file system that is mounted at `mount`. A second call takes any space that has been freed
 * since.
 */
export function fillDisk(mount: string): void {
  if (statSync(mount).dev === statSync(join(mount, "..")).dev) throw new Error(`${mount} is no disk of the test's own`);
  const path = join(mount, FILLER);
  const file = openSync(path, "a");
  try {
    const { bavail, bsize } = statfsSync(mount);
    // Allocating is faster than writing. It leaves a margin, because the server may be writing too.
    const bulkBytes = bavail * bsize - 8 * 1_048_576;
    if (bulkBytes > 0) run("fallocate", "-o", String(statSync(path).size), "-l", String(bulkBytes), path);
    const block = Buffer.alloc(bsize);
    for (let left = bavail; left >= 0; left -= 1) writeSync(file, block);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOSPC") throw error;
  } finally {
    closeSync(file);
  }
}

/** Frees the space that `fillDisk` took. */
export function makeRoom(mount: string): void {
  rmSync(join(mount, FILLER), { force: true });
}

/**
 * Allocates the holes of sparse files. A copy has holes where a server preallocated its log, and on a full disk a write
 * to one would fail.
 */
export function fillHoles(directory: string): void {
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name);
    const { size = 0, blocks = 0 } = entry.isFile() ? statSync(path) : {};
    if (blocks * 512 < size) run("fallocate", "-l", String(size), path);
  }
}
