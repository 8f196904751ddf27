/** Which test files `npm test` runs, and which files may run at the same time. */
import { readdirSync, readFileSync } from "node:fs";
import { join, matchesGlob } from "node:path";
import type { Limits } from "./lanes.ts";

export const ROOT = join(import.meta.dirname, "..", "..");

/** Tests of real servers and processes. */
export const LIVE = [
  "test/{live,hosts}/**/*.test.ts",
  "test/worker/selfhost.test.ts",
  "test/agent/connector/postgres.test.ts",
];

/** The only ones of them in `npm test`: of each engine a failover under load and its contract, and a few more. */
const SHORT_LIVE = [
  "test/live/{cluster/kill-primary,cluster/sync,released/storage}.test.ts",
  "test/live/contract/{postgres,mariadb,mysql}.test.ts",
  "test/live/stories/automatic.test.ts",
  "test/agent/connector/postgres.test.ts",
];

/** Of all other tests, those that are left to `npm run test:all`. */
const LONG_OTHERS = [
  "test/package/**/*.test.ts",
  "test/cli/rex.test.ts",
  "test/sim/{seeds-251-*,seeds-501-*,seeds-751-*,mutants,worlds,attack,older-data,copies,living-servers}.test.ts",
];

/** They read no clock, start no process and change no global, so they can share a process and be held up for any time. */
const COMPUTING = ["test/{core,domain,trace}/**/*.test.ts", "test/sim/!(command).test.ts"];

/** These take long, mostly waiting for a lease or a deadline to end. */
const WAITING = [
  "test/live/{cluster/alone,postgres/archive-backlog,cluster/ordinary-faults,firewall/failover,cluster/guardian,cluster/older-data,postgres/rebuild,cluster/replicating}.test.ts",
  "test/live/{cluster/moved-coordinator,cluster/standby-coordinator,cluster/restarted-alone,postgres/slots,cluster/problems,cluster/upgrade}.test.ts",
  "test/live/stories/states.test.ts",
];

/** Files with the same lock never run at the same time. */
const LOCKS = {
  /** They keep both cores busy, or build the packages in dist/. */
  cores: [
    "test/{hosts,package}/*.test.ts",
    "test/live/{applications/*,*/bulk-load,cluster/restarted-under-load,interfaces/status-page}.test.ts",
  ],
  /** Debian's clusters, accounts and directories. */
  debian: ["test/live/{setup/*,postgres/packaged*,stories/installed,mariadb/tls}.test.ts"],
  /** A table of nftables with a fixed name. */
  nftables: ["test/live/firewall/*.test.ts"],
  /** They unpack released versions. */
  released: ["test/live/{released/*,cluster/upgrade}.test.ts"],
  /** Loop devices. A frozen file system blocks every `sync` of the machine. */
  disks: [
    "test/{hosts,package}/*.test.ts",
    "test/live/{*/disk,cluster/hanging-disk,cluster/harmless-disks,postgres/promoted-slots,postgres/slow-replica}.test.ts",
  ],
};

/** A start of vitest costs seconds, so short files share one. */
const LIVE_FILES_PER_JOB = 4;
const OTHER_JOBS = 4;
const COMPUTING_JOBS = 8;

/** Each installs five hosts. Only `npm run test:hosts` runs them. */
export const BY_COMMAND = ["test/hosts/{mariadb,serving,upgrade,ansible,socket,keepalived,sites}.test.ts"];

export const PATTERNS = [
  ...BY_COMMAND,
  ...SHORT_LIVE,
  ...LONG_OTHERS,
  ...COMPUTING,
  ...WAITING,
  ...Object.values(LOCKS).flat(),
];

export interface Suite {
  others: string[];
  live: string[];
}

export function filesOf(patterns: string[]): string[] {
  const files = readdirSync(join(ROOT, "test"), { recursive: true, encoding: "utf8" }).map((name) => `test/${name}`);
  return files
    .filter((file) => file.endsWith(".test.ts") && patterns.some((pattern) => matchesGlob(file, pattern)))
    .toSorted();
}

/** `all` has every test file but those of `BY_COMMAND`. */
export function suites(): { short: Suite; all: Suite } {
  const live = filesOf(LIVE);
  const others = without(filesOf(["test/**/*.test.ts"]), live);
  const [shortLive, longOthers] = [filesOf(SHORT_LIVE), filesOf(LONG_OTHERS)];
  return {
    short: { others: without(others, longOthers), live: shortLive },
    all: { others, live: without(live, filesOf(BY_COMMAND)) },
  };
}

/** What `npm run test:all` leaves to other commands, a line for each. */
export function leftOut(): string[] {
  const once = filesOf(LIVE).filter((file) => readFileSync(join(ROOT, file), "utf8").includes("each(newestOnly)"));
  return [
    `left to npm run test:hosts: ${filesOf(BY_COMMAND).join(" ")}`,
    `left to npm run test:versions, on older versions of PostgreSQL: ${once.join(" ")}`,
  ];
}

/** One run of vitest. */
export interface Job extends Limits {
  files: string[];
  isLive: boolean;
}

/**
 * The queue. The short suite's live tests run beside the tests without servers, which give way. Then what keeps the cores busy runs beside
 * what mostly waits. Of the rest, the files with a lock come first, and the short ones last.
 */
export function jobsOf({ others, live }: Suite): Job[] {
  const holders = Object.entries(LOCKS).map(([lock, patterns]) => ({ lock, held: filesOf(patterns) }));
  const jobOf = (files: string[]): Job => {
    const locks = holders.filter(({ held }) => files.some((file) => held.includes(file))).map(({ lock }) => lock);
    const isLive = files.some((file) => live.includes(file));
    return { files, isLive, locks, isComputing: files.every((file) => computing.includes(file)) };
  };
  const left = new Set([...live, ...others]);
  const take = (files: string[]) => files.filter((file) => left.delete(file));
  const singly = (files: string[]) => take(files).map((file) => [file]);
  const computing = take(filesOf(COMPUTING));
  const batches = [
    take(filesOf(SHORT_LIVE)),
    take(others.filter((file) => file.startsWith("test/worker/"))),
    ...dealt(take(without(others, filesOf(LOCKS.cores))), OTHER_JOBS),
    ...singly(others),
    ...singly(filesOf(LOCKS.cores)),
    ...singly(filesOf(WAITING)),
    ...holders.map(({ held }) => take(held)),
    ...dealt([...left], Math.ceil(left.size / LIVE_FILES_PER_JOB)),
    ...dealt(computing, COMPUTING_JOBS),
  ];
  return batches.filter(({ length }) => length > 0).map(jobOf);
}

function dealt(files: string[], parts: number): string[][] {
  return Array.from({ length: parts }, (_, part) => files.filter((__, index) => index % parts === part));
}

function without(files: string[], others: string[]): string[] {
  return files.filter((file) => !others.includes(file));
}
