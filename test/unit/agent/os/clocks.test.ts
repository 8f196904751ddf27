import { execFileSync } from "node:child_process";
import { closeSync, mkdtempSync, readdirSync, readlinkSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, test } from "vitest";
import { largestElapsedMs } from "#shared/domain/clocks.ts";
import { readClocks, uptimeClock } from "../../../../agent/os/clocks.ts";

const CHILD_TIMEOUT_MS = 10_000;

test("two processes of one boot read the same clocks", () => {
  const module = new URL("../../../../agent/os/clocks.ts", import.meta.url).href;
  const script = `import(${JSON.stringify(module)}).then((m) => console.log(JSON.stringify(m.readClocks())))`;
  const before = readClocks();
  const text = execFileSync(process.execPath, ["-e", script], { encoding: "utf8", timeout: CHILD_TIMEOUT_MS });
  const inChild = JSON.parse(text) as typeof before;
  const after = readClocks();
  expect(inChild.monoMs).toBeGreaterThanOrEqual(before.monoMs);
  expect(inChild.monoMs).toBeLessThanOrEqual(after.monoMs);
  expect(largestElapsedMs(before, inChild)).toBeLessThan(CHILD_TIMEOUT_MS);
});

test("the clock of time since boot keeps running while /proc/uptime is unreadable, and follows that file again once it is readable", async () => {
  const directory = mkdtempSync(join(tmpdir(), "interrex-clock-"));
  const path = join(directory, "uptime");
  try {
    const now = uptimeClock(path);
    expect(now).toThrow("ENOENT");
    writeFileSync(path, "100.25 7.00\n");
    expect(now()).toBe(100_250);
    writeFileSync(path, "");
    await pause(50);
    const later = now();
    expect(later).toBeGreaterThanOrEqual(100_290);
    expect(later % 10).toBe(0);
    rmSync(path);
    expect(now()).toBeGreaterThanOrEqual(later);
    writeFileSync(path, "200.50 7.00\n");
    expect(now()).toBe(200_500);
    // Where lxcfs has ended, closing the file fails as well.
    const opened = readdirSync("/proc/self/fd").find((fd) => linkOf(fd) === path);
    closeSync(Number(opened));
    expect(now()).toBeGreaterThanOrEqual(200_500);
    writeFileSync(path, "300.75 7.00\n");
    expect(now()).toBe(300_750);
  } finally {
    rmSync(directory, { recursive: true });
  }
});

/** What a file descriptor leads to; that of the listing itself is closed by now. */
function linkOf(fd: string): string | null {
  try {
    return readlinkSync(`/proc/self/fd/${fd}`);
  } catch {
    return null;
  }
}
