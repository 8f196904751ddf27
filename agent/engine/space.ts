/**
 * Checks the free space on a server's disks. It queries the file systems, so it also works while the server hangs or is
 * down.
 */
import { existsSync, realpathSync, statfsSync, statSync } from "node:fs";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { FULL_BYTES, computeLowSpaceLimit, MIB } from "../os/disks.ts";
import { awakeMs } from "../os/awake-clock.ts";
import { problemReport, type Observation } from "./engine.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

/**
 * How long `wasDiskFull` stays set after the disk was last full. MariaDB and MySQL retry a write that found no space
 * only once a minute. An agent that restarts forgets that a disk was full. Spec: FENCE-10
 */
const RETRY_MS = 70_000;

export interface ServerDirectories {
  /** Clients cannot write while one of these has no space at all. */
  essential: readonly string[];
  /** The server may continue without free space here, as PostgreSQL does while it can reuse WAL segments. */
  others: readonly string[];
}

interface Disk {
  device: number;
  level: "full" | "low" | "ok";
  hasNoSpace: boolean;
  detail: string;
}

/**
 * Tracks how long a disk has been full, so that the coordinator can replace a primary that has no space left. That
 * means less than 1 MiB free. A disk without a free inode is reported too, but ends a reign only by a stall.
 * Spec: FENCE-10
 */
export class SpaceWatch {
  readonly #stateDirectory: string | undefined;
  #noSpaceSinceMs: number | null = null;
  #lastFullMs = Number.NEGATIVE_INFINITY;

  constructor(stateDirectory: string | undefined) {
    this.#stateDirectory = stateDirectory;
  }

  /** Adds `data-missing`, `disk-full`, `disk-low`, `noSpaceMs` and `wasDiskFull` to an observation. */
  annotate(observation: Observation, directories: ServerDirectories): Observation {
    const nowMs = awakeMs();
    const essential = directories.essential.flatMap(readDisk);
    const serverDisks = [...essential, ...directories.others.flatMap(readDisk)];
    const all = [...serverDisks, ...(this.#stateDirectory === undefined ? [] : readDisk(this.#stateDirectory))];
    this.#noSpaceSinceMs = essential.some(({ hasNoSpace }) => hasNoSpace) ? (this.#noSpaceSinceMs ?? nowMs) : null;
    if (serverDisks.some(({ level }) => level === "full")) this.#lastFullMs = nowMs;
    // A full disk goes first, because it is the usual cause of the other problems, and a poll only has room for a
    // limited number.
    const missing = directories.essential.filter((path) => !existsSync(path)).slice(0, 1);
    const troubles = [
      ...missing.map((path) => problemReport("data-missing", path)),
      ...reportDisks(all, "full"),
      ...observation.health.troubles,
      ...reportDisks(all, "low"),
    ];
    const health = {
      ...observation.health,
      troubles: troubles.slice(0, MAX_HEALTH_REPORT.count),
      ...(this.#noSpaceSinceMs !== null && { noSpaceMs: Math.round(nowMs - this.#noSpaceSinceMs) }),
      ...(nowMs - this.#lastFullMs < RETRY_MS && { wasDiskFull: true }),
    };
    return { ...observation, health };
  }
}

export function isDiskFull(directory: string): boolean {
  return readDisk(directory).some(({ level }) => level === "full");
}

/** Names each disk once, by the first directory on it. */
function reportDisks(disks: readonly Disk[], level: "full" | "low"): ProblemReport[] {
  const details = disks
    .filter((disk) => disk.level === level && disks.find(({ device }) => device === disk.device) === disk)
    .map(({ detail }) => detail);
  return details.length === 0 ? [] : [problemReport(`disk-${level}`, details.join("; "))];
}

/** Returns nothing if the directory is missing, or its file system reports no size. */
function readDisk(directory: string): Disk[] {
  try {
    const { bavail, blocks, bsize, files, ffree } = statfsSync(directory);
    if (blocks === 0) return [];
    const [free, size] = [bavail * bsize, blocks * bsize];
    // A file system without a fixed number of inodes reports 0 of 0.
    const hasNoInode = files > 0 && ffree === 0;
    const level = free < FULL_BYTES || hasNoInode ? "full" : free < computeLowSpaceLimit(size) ? "low" : "ok";
    const left = hasNoInode ? "no inode is" : `${Math.floor(free / MIB)} of ${Math.floor(size / MIB)} MiB are`;
    const detail = level === "ok" ? "" : `${realpathSync(directory)}: ${left} free`;
    return [{ device: statSync(directory).dev, level, hasNoSpace: free < MIB, detail }];
  } catch {
    return [];
  }
}
