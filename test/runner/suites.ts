/** Which test files `npm test` runs, and how two lanes share the tests of real servers. */
import { readdirSync } from "node:fs";
import { join, matchesGlob } from "node:path";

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

/** These mostly wait, for a lease or a deadline to end. They use no fixed name, path or port of the machine. */
const WAITING = [
  "test/live/{cluster/alone,postgres/archive-backlog,cluster/ordinary-faults,firewall/failover,cluster/guardian,cluster/older-data,postgres/rebuild,cluster/replicating}.test.ts",
  "test/live/{cluster/moved-coordinator,cluster/restarted-alone,postgres/slots,cluster/problems,cluster/upgrade}.test.ts",
  "test/live/stories/states.test.ts",
];

/** Each installs five hosts. Only `npm run test:hosts` runs them. */
export const BY_COMMAND = ["test/hosts/{mariadb,serving,upgrade,ansible,socket}.test.ts"];

export const PATTERNS = [...BY_COMMAND, ...SHORT_LIVE, ...LONG_OTHERS, ...WAITING];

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

/** Every other test file is in exactly one of the two. */
export function suites(): { short: Suite; rest: Suite } {
  const live = filesOf(LIVE);
  const others = without(filesOf(["test/**/*.test.ts"]), live);
  const [shortLive, longOthers] = [filesOf(SHORT_LIVE), filesOf(LONG_OTHERS)];
  return {
    short: { others: without(others, longOthers), live: shortLive },
    rest: { others: longOthers, live: without(live, [...shortLive, ...filesOf(BY_COMMAND)]) },
  };
}

/**
 * Two busy dataservices on two cores upset each other's timeouts, and end no sooner. So the second lane gets only files that
 * mostly wait.
 */
export function lanesOf(files: string[]): { first: string[]; second: string[] } {
  const first = without(files, filesOf(WAITING));
  return { first, second: without(files, first) };
}

function without(files: string[], others: string[]): string[] {
  return files.filter((file) => !others.includes(file));
}
