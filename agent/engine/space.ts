/** What a server's probe reports of its disks. */
import { realpathSync, statfsSync, statSync } from "node:fs";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { FULL_BYTES, lowBytesOf, MIB } from "../os/disks.ts";
import { awakeMs } from "../os/standstill.ts";
import { problemReport, type Observation } from "./engine.ts";

/** Reports which of the disks that hold these directories are full, or soon will be, each by the first on it. */
export function diskTroubles(directories: readonly (string | undefined)[]): ProblemReport[] {
  const seen = new Set<number>();
  const disks = directories.flatMap((path) => {
    if (path === undefined) return [];
    try {
      const { dev } = statSync(path);
      if (seen.has(dev)) return [];
      seen.add(dev);
      const { bavail, blocks, bsize } = statfsSync(path);
      const [free, size] = [bavail * bsize, blocks * bsize];
      if (free >= lowBytesOf(size)) return [];
      const detail = `${realpathSync(path)}: ${Math.floor(free / MIB)} of ${Math.floor(size / MIB)} MiB are free`;
      return [{ isFull: free < FULL_BYTES, detail }];
    } catch {
      return [];
    }
  });
  const told = (isFull: boolean): string =>
    disks
      .filter((disk) => disk.isFull === isFull)
      .map(({ detail }) => detail)
      .join("; ");
  const [full, low] = [told(true), told(false)];
  return [...(full ? [problemReport("disk-full", full)] : []), ...(low ? [problemReport("disk-low", low)] : [])];
}

/** Spec: FENCE-10 */
export class SpaceWatch {
  #sinceMs: number | null = null;

  /** Adds `noSpaceMs` to an observation. Other disks than that of the data stop no client. */
  after(observation: Observation, dataDirectory: string): Observation {
    const { health } = observation;
    const isFull = health.troubles.some(({ code }) => code === "disk-full") && hasNoSpace(dataDirectory);
    this.#sinceMs = isFull ? (this.#sinceMs ?? awakeMs()) : null;
    if (this.#sinceMs === null) return observation;
    return { ...observation, health: { ...health, noSpaceMs: Math.round(awakeMs() - this.#sinceMs) } };
  }
}

function hasNoSpace(path: string): boolean {
  try {
    const { bavail, blocks, bsize } = statfsSync(path);
    // Some file systems report no size at all.
    return blocks > 0 && bavail * bsize < MIB;
  } catch {
    return false;
  }
}
