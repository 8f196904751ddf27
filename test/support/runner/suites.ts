/**
 * Decides by its name which suite runs a test file: `x.test.ts` is in `npm test`, `x.gate.test.ts` in `test:gate`, and
 * `x.shard.test.ts` in `test:rest`.
 */
import { readdirSync, readFileSync } from "node:fs";
import { basename, join, matchesGlob } from "node:path";

export const ROOT = join(import.meta.dirname, "../../..");

/** The tests that start real servers. They make up vitest's project `live`. */
export const LIVE = ["test/servers/**/*.test.ts", "test/system/{hosts,containers}/**/*.test.ts"];

const TEST_FILES = readdirSync(join(ROOT, "test"), { recursive: true, encoding: "utf8" })
  .filter((name) => name.endsWith(".test.ts"))
  .map((name) => `test/${name}`);

/** Caches the matches of each pattern, because `matchesGlob` compiles its pattern again for each file. */
const matches = new Map<string, string[]>();

export function matchTestFiles(patterns: string[]): string[] {
  const matching = (pattern: string) => {
    const [folder = ""] = pattern.split(/[*{!]/);
    return TEST_FILES.filter((file) => file.startsWith(folder) && matchesGlob(file, pattern));
  };
  for (const pattern of patterns) if (!matches.has(pattern)) matches.set(pattern, matching(pattern));
  return [...new Set(patterns.flatMap((pattern) => matches.get(pattern) ?? []))].toSorted();
}

/** `short`, `gate` and `rest` together are `all`. Only the files of `forRoot` are in two of them. */
export function suites(): Record<"short" | "gate" | "rest" | "all", string[]> {
  const all = matchTestFiles(["test/**/*.test.ts"]);
  const gate = [...all.filter((file) => file.endsWith(".gate.test.ts")), ...forRoot()];
  const rest = all.filter((file) => file.endsWith(".shard.test.ts"));
  return { short: shortFiles(), gate, rest, all };
}

function shortFiles(): string[] {
  return matchTestFiles(["test/**/*.test.ts"]).filter((file) => !/\.(?:gate|shard)\.test\.ts$/.test(file));
}

/** Returns a test file's name without its folder and its suite: `tail` for `postgres/tail.gate.test.ts`. */
export function baseTestName(file: string): string {
  return basename(file).replace(/(?:\.gate|\.shard)?\.test\.ts$/, "");
}

/**
 * Lists the files of `npm test` that check the user id or skip a test at run time. The gate runs them again, as root.
 */
export function forRoot(): string[] {
  const condition = /\bgetuid\b|\bskip\(/;
  return shortFiles().filter((file) => condition.test(readFileSync(join(ROOT, file), "utf8")));
}

export function without(files: string[], others: string[]): string[] {
  return files.filter((file) => !others.includes(file));
}
