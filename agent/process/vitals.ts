/** The health figures that each Interrex process measures about itself. */
import { longestDelayMs } from "../os/awake-clock.ts";
import { faultCount } from "./faults.ts";

export interface Vitals {
  loopDelayMs: number;
  faults: number;
  residentBytes: number;
}

export function readVitals(): Vitals {
  return { loopDelayMs: longestDelayMs(), faults: faultCount(), residentBytes: residentBytes() };
}

/**
 * The resident memory, or 0 if it cannot be read. Node reads it from /proc, and a connector with too many clients has
 * no file descriptor left for that.
 */
function residentBytes(): number {
  try {
    return process.memoryUsage.rss();
  } catch {
    return 0;
  }
}
