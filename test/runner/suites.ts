/** Which test files `npm test` runs, and in which order two lanes take the tests of real servers. */
import { readdirSync } from "node:fs";
import { join, matchesGlob } from "node:path";

export const ROOT = join(import.meta.dirname, "..", "..");

/** Tests of real servers and processes. */
export const LIVE = ["test/live/**/*.test.ts", "test/worker/selfhost.test.ts", "test/connector/postgres.test.ts"];

/** The only ones of them in `npm test`: of each engine a failover under load and its contract, and a few more. */
const SHORT_LIVE = [
  "test/live/{kill-primary,sync,released-storage}.test.ts",
  "test/live/contract/{postgres,mariadb,mysql}.test.ts",
  "test/live/stories/automatic.test.ts",
  "test/connector/postgres.test.ts",
];

/** Of all other tests, those that are left to `npm run test:all`. */
const LONG_OTHERS = [
  "test/package/**/*.test.ts",
  "test/cli/rex.test.ts",
  "test/sim/{seeds-251-*,seeds-501-*,seeds-751-*,mutants,worlds,attack,older-data,copies,living-servers}.test.ts",
];

/** These share something of the machine: Debian's clusters, nftables' names, loop devices, the processors. One lane runs them all. */
const EXCLUSIVE = [
  "test/live/{packaged*,setup*,firewall,firewall-find,firewall-ports,*disk*,restarted-under-load}.test.ts",
  "test/live/stories/installed.test.ts",
];

/** These mostly wait, for a lease or a deadline to end. They are long and disturb others least, so the second lane begins with them. */
const WAITING = [
  "test/live/{alone,archive-backlog,bad-days,firewall-failover,guardian,older-data,rebuild,replicating}.test.ts",
  "test/live/{restarted-alone,slots,troubles-told,upgrade}.test.ts",
  "test/live/stories/states.test.ts",
];

export const PATTERNS = [...SHORT_LIVE, ...LONG_OTHERS, ...EXCLUSIVE, ...WAITING];

/** A batch is this share of what is left: few starts of vitest at first, and lanes that end together. */
const BATCH_SHARE = 1 / 6;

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

/** Every test file is in exactly one of the two. */
export function suites(): { short: Suite; rest: Suite } {
  const live = filesOf(LIVE);
  const others = without(filesOf(["test/**/*.test.ts"]), live);
  const [shortLive, longOthers] = [filesOf(SHORT_LIVE), filesOf(LONG_OTHERS)];
  return {
    short: { others: without(others, longOthers), live: shortLive },
    rest: { others: longOthers, live: without(live, shortLive) },
  };
}

/** The first lane takes from the front, the second from the back. An empty batch is the lane's end. */
export class LiveQueue {
  readonly #exclusive: string[];
  readonly #shared: string[];

  constructor(files: string[]) {
    const [exclusive, waiting] = [filesOf(EXCLUSIVE), filesOf(WAITING)];
    this.#exclusive = files.filter((file) => exclusive.includes(file));
    const shared = without(files, exclusive);
    this.#shared = [...without(shared, waiting), ...shared.filter((file) => waiting.includes(file))];
  }

  forFirstLane(): string[] {
    return this.#exclusive.length > 0 ? this.#exclusive.splice(0) : this.#shared.splice(0, this.#batch);
  }

  forSecondLane(): string[] {
    return this.#shared.splice(this.#shared.length - this.#batch);
  }

  get #batch(): number {
    return Math.ceil(this.#shared.length * BATCH_SHARE);
  }
}

function without(files: string[], others: string[]): string[] {
  return files.filter((file) => !others.includes(file));
}
