/** Creates cgroups for a test, with cgroup v1 or v2. This needs root. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { onTestFinished } from "vitest";

const VERSION_1 = "/sys/fs/cgroup/blkio";
const isVersion1 = existsSync(VERSION_1);
const ROOT = isVersion1 ? VERSION_1 : "/sys/fs/cgroup";

/** Moves a process into a new group until the test ends, and returns the group's directory. */
export function moveToGroup(pid: number, name: string): string {
  const group = join(ROOT, name);
  mkdirSync(group);
  onTestFinished(() => {
    for (const left of readFileSync(join(group, "cgroup.procs"), "utf8").match(/\d+/g) ?? [])
      writeFileSync(join(ROOT, "cgroup.procs"), left);
    rmdirSync(group);
  });
  writeFileSync(join(group, "cgroup.procs"), String(pid));
  return group;
}

/**
 * Limits how fast a process writes to `device` ("7:0"), until the test ends. Returns false if the kernel does not offer
 * I/O throttling here.
 */
export function limitWrites(pid: number, device: string, bytesPerS: number): boolean {
  const group = moveToGroup(pid, `interrex-test-${process.pid}`);
  const file = join(group, isVersion1 ? "blkio.throttle.write_bps_device" : "io.max");
  if (!existsSync(file)) return false;
  writeFileSync(file, `${device} ${isVersion1 ? "" : "wbps="}${bytesPerS}`);
  return true;
}
