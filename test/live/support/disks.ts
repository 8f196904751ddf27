/** Disks of a test's own. Only root may mount them, and make them hang by the kernel's own command, `fsfreeze`. */
import { execFileSync } from "node:child_process";
import { statSync } from "node:fs";
import { join } from "node:path";

const PROGRAM_MS = 30_000;

export function run(...[program = "", ...words]: string[]): void {
  execFileSync(program, words, { stdio: ["ignore", "ignore", "pipe"], timeout: PROGRAM_MS });
}

/** Mounts a file system of its own over a data directory, with the same content. */
export function moveToDisk(data: string, { mib }: { mib: number }): void {
  const image = join(data, "..", "disk.img");
  run("truncate", "-s", `${mib}M`, image);
  run("mkfs.ext4", "-q", "-d", data, image);
  const { uid, gid, mode } = statSync(data);
  run("mount", "-o", "loop", image, data);
  run("chown", `${uid}:${gid}`, data);
  run("chmod", (mode & 0o777).toString(8), data);
}
