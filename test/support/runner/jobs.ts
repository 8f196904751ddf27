/** Declares which resources each test file needs, and builds the queue of jobs from that. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { JobNeeds } from "./lanes.ts";
import { matchTestFiles, LIVE, ROOT } from "./suites.ts";
import { estimateSeconds } from "./times.ts";

/**
 * Pure computation. These files read no clock, start no process and change no global, so they can share a process and
 * tolerate any delay.
 */
const COMPUTING = ["test/unit/{core,domain}/**", "test/sim/!(command.*)"];

/** These files need two cores: they generate a fixed load, or check the kernel's timing to within a second. */
const TWO_CORES = [
  "test/system/hosts/chaos.*",
  "test/servers/{applications/drivers,*/bulk-load,cluster/restarted-under-load}.*",
  "test/servers/{firewall/rules,interfaces/status-page}.*",
];

/**
 * Files with the same lock never run at the same time. A pattern ends in `.*` so that it matches whichever suite the
 * file is in.
 */
const LOCKS = {
  /** These use Debian's clusters, accounts and directories. */
  debian: ["test/servers/{setup/*,postgres/packaged*,console/installed,mariadb/tls}.*"],
  /** These use an nftables table with a fixed name. */
  nftables: ["test/servers/firewall/*"],
  /** These unpack released versions. */
  released: ["test/servers/{released-versions/*,cluster/upgrade}.*"],
  /** These freeze a file system, or run programs that call `sync`, which any frozen one blocks. */
  disks: [
    "test/system/{hosts/chaos.*,packages/*}",
    "test/servers/{*/disk,cluster/hanging-disk,cluster/harmless-disks,postgres/promoted-slots,postgres/slow-replica}.*",
  ],
};

export const JOB_PATTERNS = [...COMPUTING, ...TWO_CORES, ...Object.values(LOCKS).flat()];

/**
 * A file that matches this gets its own process, because a module may cache what it has read from the environment or
 * the clock.
 */
const CHANGES_GLOBALS = /\bvi\.(?:stub|spyOn|useFakeTimers|mock)|\bprocess\.(?:env|chdir|umask)/;

/** Starting vitest takes seconds, so short files are grouped into jobs of up to this duration. */
const JOB_SECONDS = 120;

/** One run of vitest. */
export interface Job extends JobNeeds {
  kind: "live" | "worker" | "computing" | "isolated" | "other";
  files: string[];
  seconds: number;
}

/** Returns one job for each file. */
export function singleJobs(files: string[]): Job[] {
  const [live, computing, twoCores] = [matchTestFiles(LIVE), matchTestFiles(COMPUTING), matchTestFiles(TWO_CORES)];
  const holders = Object.entries(LOCKS).map(([lock, patterns]) => ({ lock, held: matchTestFiles(patterns) }));
  const classify = (file: string): Job["kind"] => {
    if (live.includes(file)) return "live";
    if (computing.includes(file)) return "computing";
    if (file.startsWith("test/unit/worker/")) return "worker";
    return CHANGES_GLOBALS.test(readFileSync(join(ROOT, file), "utf8")) ? "isolated" : "other";
  };
  return files.map((file) => {
    const kind = classify(file);
    const cores = kind === "computing" ? 0 : twoCores.includes(file) ? 2 : 1;
    const locks = holders.filter(({ held }) => held.includes(file)).map(({ lock }) => lock);
    return { kind, cores, locks, files: [file], seconds: estimateSeconds(file) };
  });
}

/**
 * Builds the queue. Jobs that are hardest to schedule come first: those that need two cores, then those with a lock,
 * then the longest.
 */
export function buildQueue(files: string[]): Job[] {
  const jobs: Job[] = [];
  for (const job of singleJobs(files)) {
    const shared = jobs.find((other) => hasSameNeeds(job, other) && other.seconds + job.seconds <= JOB_SECONDS);
    if (shared === undefined) jobs.push(job);
    else Object.assign(shared, { files: [...shared.files, ...job.files], seconds: shared.seconds + job.seconds });
  }
  return jobs.toSorted((a, b) => b.cores - a.cores || b.locks.length - a.locks.length || b.seconds - a.seconds);
}

function hasSameNeeds(a: Job, b: Job): boolean {
  return a.kind === b.kind && a.cores === b.cores && a.locks.join() === b.locks.join();
}
