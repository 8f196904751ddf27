/** The three clocks of this host, and the id of its kernel's boot. */
import { closeSync, openSync, readFileSync, readSync, statSync } from "node:fs";
import { performance } from "node:perf_hooks";
import type { Clocks } from "#shared/domain/clocks.ts";

/** The kernel gives the time since its boot in such steps. */
const UPTIME_STEP_MS = 10;

/**
 * Milliseconds since the kernel booted, including sleep, in steps of ten. A connector's proof must run out even while the
 * machine sleeps.
 * Spec: DOOR-2
 */
export const bootNowMs = uptimeClock("/proc/uptime");

/**
 * A clock that reads a file like `/proc/uptime`. While that cannot be read, as in a container whose lxcfs has ended, it
 * continues without counting sleep. It throws only if it was never read. It never goes back: the coordinator would take
 * that for two agents.
 * Spec: ID-10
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
  const forget = (): void => {
    const broken = file;
    file = null;
    try {
      if (broken !== null) closeSync(broken);
    } catch {
      // Where lxcfs has ended, closing fails as reading does.
    }
  };
  return () => {
    const monoMs = performance.now();
    try {
      last = { uptimeMs: read(), monoMs };
      return last.uptimeMs;
    } catch (error) {
      forget();
      if (last === null) throw error;
      return last.uptimeMs + Math.floor((monoMs - last.monoMs) / UPTIME_STEP_MS) * UPTIME_STEP_MS;
    }
  };
}

/**
 * Reads the three clocks together, in whole milliseconds. All processes of one boot read the same monotonic clock, so
 * the guardian and the next agent can count a lease that this agent has stored.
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
 * Identifies a directory of this host under this boot. A copy of it, on this host or another, has another id.
 * Spec: ID-13
 */
export function readStateLocation(directory: string): string {
  const { dev, ino } = statSync(directory, { bigint: true });
  return `${readBootId()}/${dev}:${ino}`;
}
