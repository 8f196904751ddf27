/** The host's monotonic, boot and wall clocks, and the kernel's boot id. */
import { closeSync, openSync, readFileSync, readSync, statSync } from "node:fs";
import { performance } from "node:perf_hooks";
import type { Clocks } from "#shared/domain/clocks.ts";

/** The resolution of /proc/uptime. */
const UPTIME_STEP_MS = 10;

/**
 * Milliseconds since the kernel booted, including time in suspend, in steps of ten. Suspend must count, because a
 * connector's permission to forward to the primary must expire even while the machine is suspended. Spec: DOOR-2
 */
export const bootNowMs = uptimeClock("/proc/uptime");

/**
 * Creates a clock that reads a file like `/proc/uptime`. While the file is unreadable, as in a container whose lxcfs
 * has died, the clock keeps running but does not count suspend. It only throws if the file was never read. It never
 * goes backwards: the coordinator would then assume that two agents are running as this host. Spec: ID-10, DOOR-2
 */
export function uptimeClock(path: string): () => number {
  const text = Buffer.alloc(64);
  let file: number | null = null;
  let last: { uptimeMs: number; monoMs: number } | null = null;
  const read = (): number => {
    file ??= openSync(path, "r");
    const length = readSync(file, text, 0, text.length, 0);
    const uptimeMs = Math.round(Number.parseFloat(text.toString("latin1", 0, length)) * 1_000);
    if (Number.isNaN(uptimeMs)) throw new Error(`${path} holds no time`);
    return uptimeMs;
  };
  const closeFile = (): void => {
    const broken = file;
    file = null;
    try {
      if (broken !== null) closeSync(broken);
    } catch {
      // If lxcfs has died, closing fails just like reading.
    }
  };
  return () => {
    const monoMs = performance.now();
    try {
      last = { uptimeMs: read(), monoMs };
      return last.uptimeMs;
    } catch (error) {
      closeFile();
      if (last === null) throw error;
      return last.uptimeMs + Math.floor((monoMs - last.monoMs) / UPTIME_STEP_MS) * UPTIME_STEP_MS;
    }
  };
}

/**
 * Reads the three clocks together, in whole milliseconds. All processes of one boot share the monotonic clock, so the
 * guardian and the next agent can time a lease that this agent has stored.
 */
export function readClocks(): Clocks {
  const [seconds, nanoseconds] = process.hrtime();
  return { monoMs: seconds * 1_000 + Math.round(nanoseconds / 1_000_000), bootMs: bootNowMs(), wallMs: Date.now() };
}

/** Identifies one boot of the kernel: a lease does not survive a reboot. Spec: LEASE-6 */
export function readBootId(): string {
  return readFileSync("/proc/sys/kernel/random/boot_id", "ascii").trim();
}

/**
 * Identifies a directory on this host during this boot. A copy of the directory, on any host, has a different id.
 * Spec: ID-13
 */
export function readStateLocation(directory: string): string {
  const { dev, ino } = statSync(directory, { bigint: true });
  return `${readBootId()}/${dev}:${ino}`;
}
