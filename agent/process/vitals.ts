/** What each process of a host measures of itself. */
import { longestDelayMs } from "../os/standstill.ts";
import { faultCount } from "./faults.ts";

export interface Vitals {
  loopDelayMs: number;
  faults: number;
  residentBytes: number;
}

export function readVitals(): Vitals {
  return { loopDelayMs: longestDelayMs(), faults: faultCount(), residentBytes: residentBytes() };
}

/** It is read from a file, for which a connector with too many clients has no descriptor left. */
function residentBytes(): number {
  try {
    return process.memoryUsage.rss();
  } catch {
    return 0;
  }
}
