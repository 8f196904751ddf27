/** Which test files each command runs, and which files may run at the same time. */
import { readdirSync, readFileSync } from "node:fs";
import { basename, dirname, join, matchesGlob } from "node:path";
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

/** Of all other tests, those that `npm test` leaves out. */
const LONG_OTHERS = [
  "test/package/**/*.test.ts",
  "test/cli/rex.test.ts",
  "test/sim/{seeds-251-*,seeds-501-*,seeds-751-*,mutants,worlds,worlds-further,attack,older-data,copies,living-servers,config}.test.ts",
];

/** What `.ci/run` runs after `npm test`. docs/internals/testing.md says which of them attacks which guarantee. */
const GATE = [
  "test/live/guarantees/*.test.ts",
  "test/live/cluster/{adoption,alone,durability,failed-operations,guardian,older-data,replicating,salvage,shut-out,standby-coordinator}.test.ts",
  "test/live/{connector/frozen,firewall/failover,firewall/rules,postgres/tail}.test.ts",
  "test/live/{connector/cancels,connector/client-tls-mysql,connector/tls,histories/*,stacks/common}.test.ts",
  "test/live/{mariadb,mysql}/{cluster,sync}.test.ts",
  "test/live/binlog/locks.test.ts",
  "test/live/backups/whole-copies.test.ts",
  "test/live/released/{agents,peers}.test.ts",
  "test/live/stories/{by-hand,states,switch}.test.ts",
  "test/sim/worlds.test.ts",
];

/** They read no clock, start no process and change no global, so they can share a process and be held up for any time. */
const COMPUTING = ["test/{core,domain,trace}/**/*.test.ts", "test/sim/!(command).test.ts"];

/**
 * They mostly wait for a lease, a deadline or a host's boot, and can use a third lane. That is in use throughout if they take a third of the
 * time of all. They start in this order: the hosts when the short suite has left the cores, and the short files last.
 */
const WAITING = [
  "test/live/backups/{mariadb,mysql,wal}-archive.test.ts",
  "test/live/cluster/{alone,failed-operations,guardian,hooks,moved-coordinator,older-data,operations-end,ordinary-faults}.test.ts",
  "test/live/cluster/{problems,replicating,standby-coordinator,upgrade,validate}.test.ts",
  "test/live/guarantees/{postgres,mariadb}.test.ts",
  "test/hosts/{chaos,cloudflare}.test.ts",
  "test/live/cluster/{bad-input,cut-from-site,hanging-disk,harmless-disks,observed-durability,restarted-alone,sites}.test.ts",
  "test/live/{connector/dead-network,connector/frozen,connector/read-only-fallback,firewall/failover,stories/states}.test.ts",
  "test/worker/selfhost.test.ts",
  "test/live/interfaces/coordinator-check.test.ts",
  "test/live/postgres/{archive-backlog,conditions,old-primary,slots,slow-consumer,slow-stop,standby-feedback}.test.ts",
];

/** They must meet one of the agent's deadlines at the first attempt, under no load but their own. */
const ALONE = ["test/live/{applications/drivers,firewall/rules}.test.ts", "test/hosts/{postgres,patroni}.test.ts"];

/** Files with the same lock never run at the same time. */
const LOCKS = {
  /** They keep both cores busy, or build the packages in dist/. */
  cores: [
    "test/{hosts,package}/*.test.ts",
    "test/live/{containers/*,*/bulk-load,cluster/restarted-under-load,interfaces/status-page}.test.ts",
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

/** What `npm run test:all` leaves to other commands. */
const BY_COMMAND = {
  /** Each installs five hosts. */
  "test:hosts": [
    "test/hosts/{mariadb,serving,upgrade,ansible,socket,keepalived,sites,life,production,manual-*}.test.ts",
  ],
  /** They need other versions of the servers. */
  "test:versions": ["test/live/versions/*.test.ts"],
};

export const ELSEWHERE = Object.values(BY_COMMAND).flat();

export const PATTERNS = [
  ...ELSEWHERE,
  ...GATE,
  ...SHORT_LIVE,
  ...LONG_OTHERS,
  ...COMPUTING,
  ...WAITING,
  ...ALONE,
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

/** `short`, `gate` and `rest` together are `all`. Only the files of `forRoot` are in two of them. */
export function suites(): Record<"short" | "gate" | "rest" | "all", Suite> {
  const live = filesOf(LIVE);
  const suiteOf = (files: string[]) => ({
    others: without(files, live),
    live: files.filter((file) => live.includes(file)),
  });
  const all = without(filesOf(["test/**/*.test.ts"]), filesOf(ELSEWHERE));
  const short = shortFiles();
  const gate = [...filesOf(GATE), ...forRoot()];
  return {
    short: suiteOf(short),
    gate: suiteOf(gate),
    rest: suiteOf(without(all, [...short, ...gate])),
    all: suiteOf(all),
  };
}

/** The files whose path contains one of the words, or all if there is no word. */
export function chosenOf({ others, live }: Suite, words: string[]): Suite {
  const isChosen = (file: string) => words.length === 0 || words.some((word) => file.includes(word));
  return { others: others.filter(isChosen), live: live.filter(isChosen) };
}

/** The share of one machine, named like `2/6`. Null if the text names none. */
export function shardOf({ others, live }: Suite, text: string): Suite | null {
  const [shard = 0, shards = 0] = /^(\d+)\/(\d+)$/.exec(text)?.slice(1).map(Number) ?? [];
  if (shard < 1 || shard > shards) return null;
  const share = (files: string[]): string[] => dealt(files, shards)[shard - 1] ?? [];
  return { others: share(others), live: share(live) };
}

function shortFiles(): string[] {
  return [...without(filesOf(["test/**/*.test.ts"]), filesOf([...LIVE, ...LONG_OTHERS])), ...filesOf(SHORT_LIVE)];
}

/** The files of `npm test` that ask who runs them, or skip a test by hand. The gate runs them again, as root. */
export function forRoot(): string[] {
  const condition = /\bgetuid\b|\bskip\(/;
  return shortFiles().filter((file) => condition.test(readFileSync(join(ROOT, file), "utf8")));
}

/** What the gate leaves to `npm run test:all`, a line for each folder. */
export function leftByGate(): string[] {
  const { others, live } = suites().rest;
  const files = [...others, ...live].toSorted();
  const namesIn = (folder: string) =>
    files.filter((file) => dirname(file) === folder).map((file) => basename(file, ".test.ts"));
  return [...new Set(files.map((file) => dirname(file)))].map(
    (folder) => `left to npm run test:all: ${folder}/ ${namesIn(folder).join(" ")}`,
  );
}

/** What `npm run test:all` leaves to other commands, a line for each. */
export function leftOut(): string[] {
  const once = filesOf(LIVE).filter((file) => readFileSync(join(ROOT, file), "utf8").includes("each(newestOnly)"));
  return [
    ...Object.entries(BY_COMMAND).map(([command, files]) => `left to npm run ${command}: ${filesOf(files).join(" ")}`),
    `left to npm run test:versions, on older versions of PostgreSQL: ${once.join(" ")}`,
  ];
}

/** One run of vitest. */
export interface Job extends Limits {
  files: string[];
  isLive: boolean;
}

/**
 * The queue. The short suite's live tests run beside the tests without servers, which give way. Then comes what keeps the cores busy, and
 * what has a lock. What mostly waits is last: it has its own lane from the start, and the others when they are free.
 */
export function jobsOf({ others, live }: Suite): Job[] {
  const holders = Object.entries(LOCKS).map(([lock, patterns]) => ({ lock, held: filesOf(patterns) }));
  const jobOf = (files: string[]): Job => {
    const locks = holders.filter(({ held }) => files.some((file) => held.includes(file))).map(({ lock }) => lock);
    const isLive = files.some((file) => live.includes(file));
    const areAll = (kind: string[]) => files.every((file) => kind.includes(file));
    const isAlone = areAll(alone);
    return { files, isLive, locks, isComputing: areAll(computing), isWaiting: areAll(waiting), isAlone };
  };
  const left = new Set([...live, ...others]);
  const take = (files: string[]) => files.filter((file) => left.delete(file));
  const singly = (files: string[]) => take(files).map((file) => [file]);
  const computing = take(filesOf(COMPUTING));
  const waiting = WAITING.flatMap((pattern) => filesOf([pattern]));
  const alone = take(filesOf(ALONE));
  const batches = [
    take(filesOf(SHORT_LIVE)),
    take(others.filter((file) => file.startsWith("test/worker/"))),
    ...dealt(take(without(others, filesOf(LOCKS.cores))), OTHER_JOBS),
    ...singly(others),
    ...singly(without(filesOf(LOCKS.cores), waiting)),
    ...holders.map(({ held }) => take(without(held, waiting))),
    ...singly(without(filesOf(GATE), waiting)),
    ...inFewJobs(take(without([...left], waiting))),
    ...singly(waiting),
    ...dealt(computing, COMPUTING_JOBS),
    ...alone.map((file) => [file]),
  ];
  return batches.filter(({ length }) => length > 0).map(jobOf);
}

function inFewJobs(files: string[]): string[][] {
  return dealt(files, Math.ceil(files.length / LIVE_FILES_PER_JOB));
}

function dealt(files: string[], parts: number): string[][] {
  return Array.from({ length: parts }, (_, part) => files.filter((__, index) => index % parts === part));
}

function without(files: string[], others: string[]): string[] {
  return files.filter((file) => !others.includes(file));
}
