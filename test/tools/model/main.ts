/** `npm run model`: checks the models in `test/model/` exhaustively with spin, with and without each safety rule. */
import { parseArgs } from "node:util";
import { type Check, formatBounds, formatOutcome, formatSteps, listChecks, listSearches } from "./checks.ts";
import type { Search } from "./searches.ts";
import { type Model, MODELS, readModel } from "./source.ts";
import { compile, listMissingPrograms, MEMORY_LIMIT_MIB } from "./spin.ts";

const HELP = `npm run model                              check all models within small bounds (about two minutes)
npm run model -- --large                   within larger bounds (about five minutes)
npm run model -- sync                      only this model: ${MODELS.join(", ")}
npm run model -- --list                    the bounds that can be set, and the rules that can be removed
npm run model -- --without ALONE-6         remove each part of this rule, or the one switch of this name
npm run model -- --without SYNC-3 --trace  also print the shortest counterexample, step by step
npm run model -- lease --set ttl=2         one search with bounds of your own, and without all rules that --without names

A model is searched unchanged, and must violate no guarantee. It must reach its goals, such as a failover. Then each
safety rule is removed, which must give a counterexample, unless it is listed as a second guard.
A search that is cut short, as by the limit of ${MEMORY_LIMIT_MIB} MiB, fails. The exit status is 1 after any failure.

It needs spin and gcc. docs/internals/model.md explains the models.`;

const EXPECTATIONS: Record<Check["expected"], string> = {
  exhausted: "expected a complete search without a violation",
  violated: "expected a counterexample",
  found: "expected to reach the goal",
};

/** The models' arrays and lists of steps have no room for more. */
const LIMITS: Record<string, [least: number, most: number]> = {
  members: [2, 3],
  epochs: [2, 4],
  ttl: [1, 9],
  writes: [1, 3],
  firstK: [1, 2],
  takeovers: [0, 3],
};

class UsageError extends Error {}

const interruption = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"] as const) process.once(signal, () => interruption.abort());

try {
  process.exitCode = await main();
} catch (error) {
  const isUsage = error instanceof UsageError || String((error as { code?: string }).code).startsWith("ERR_PARSE_ARGS");
  if (!isUsage && !interruption.signal.aborted) throw error;
  console.error(isUsage ? `${(error as Error).message}\nSee \`npm run model -- --help\`.` : "interrupted");
  process.exitCode = isUsage ? 2 : 130;
}

async function main(): Promise<number> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      large: { type: "boolean", default: false },
      list: { type: "boolean", default: false },
      without: { type: "string", multiple: true, default: [] },
      set: { type: "string", multiple: true, default: [] },
      trace: { type: "boolean", default: false },
      help: { type: "boolean", short: "h", default: false },
    },
  });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  const unknown = positionals.find((name) => !MODELS.some((model) => model === name));
  if (unknown !== undefined) throw new UsageError(`There is no model "${unknown}". There are ${MODELS.join(", ")}.`);
  const models = MODELS.filter((name) => positionals.length === 0 || positionals.includes(name)).map(readModel);
  if (values.list) {
    for (const model of models) printDeclarations(model);
    return 0;
  }
  const removed = values.without.flatMap((wanted) => findRules(models, wanted));
  if (values.set.length > 0 && models.length > 1) throw new UsageError("Name one model for --set.");
  const plans = models.map((model) => ({
    model,
    checks:
      values.set.length > 0 ? [buildOwnCheck(model, values.set, removed)] : selectChecks(model, values.large, removed),
  }));

  const missing = listMissingPrograms();
  if (missing.length > 0) {
    console.error(`The models need ${missing.join(" and ")}: \`sudo apt-get install ${missing.join(" ")}\``);
    return 2;
  }
  const startedAt = performance.now();
  let failures = 0;
  for (const { model, checks } of plans)
    if (checks.length > 0) failures += await runChecks(model, checks, values.trace);
  const count = plans.flatMap(({ checks }) => checks).length;
  console.log(
    `\n${count - failures} of ${count} as expected, in ${Math.round((performance.now() - startedAt) / 1_000)} s`,
  );
  return failures === 0 ? 0 : 1;
}

function printDeclarations({ name, bounds, rules }: Model): void {
  const defaults = Object.entries(bounds).map(([key, value]) => `${key}=${value}`);
  console.log(`${name}: ${defaults.join(" ")}`);
  for (const rule of rules) console.log(`  ${rule.id.padEnd(9)} ${rule.name.padEnd(26)} ${rule.text}`);
}

/** The switches that an id of the specification, or a switch's own name, stands for. */
function findRules(models: Model[], wanted: string): string[] {
  const found = models.flatMap(({ rules }) =>
    rules.filter(({ name, id }) => name === wanted || id === wanted.toUpperCase()),
  );
  if (found.length === 0)
    throw new UsageError(
      `No rule "${wanted}" can be removed from ${models.map(({ name }) => name).join(", ")}. --list shows each model's rules.`,
    );
  return found.map(({ name }) => name);
}

function selectChecks(model: Model, isLarge: boolean, removed: string[]): Check[] {
  const checksOfSize = (size: Search["size"]): Check[] =>
    listSearches(model, size).flatMap((search) => listChecks(model, search));
  if (removed.length === 0) return checksOfSize(isLarge ? "large" : "small");
  const all = [...checksOfSize("small"), ...checksOfSize("large")];
  return all.filter(({ without }) => without.some((name) => removed.includes(name)));
}

/** One search with the user's bounds. All the named rules are removed together. */
function buildOwnCheck(model: Model, settings: string[], without: string[]): Check {
  const bounds = Object.fromEntries(settings.map((setting) => parseBound(model, setting)));
  return {
    search: { size: "large", about: "your bounds", bounds },
    title: without.length === 0 ? "unchanged" : `without ${without.join(" and ")}`,
    without,
    values: { ...bounds, ...Object.fromEntries(without.map((name) => [name, 0])) },
    expected: without.length === 0 ? "exhausted" : "violated",
  };
}

function parseBound(model: Model, setting: string): [string, number] {
  const [, name = "", value] = /^(\w+)=(\d)$/.exec(setting) ?? [];
  if (!Object.hasOwn(model.bounds, name))
    throw new UsageError(`--set takes BOUND=DIGIT, and the bounds are ${Object.keys(model.bounds).join(", ")}.`);
  const [least, most] = LIMITS[name] ?? [0, 9];
  if (Number(value) < least || Number(value) > most) throw new UsageError(`${name} must be from ${least} to ${most}.`);
  return [name, Number(value)];
}

/** Runs the checks, prints each outcome, and returns how many were not as expected. */
async function runChecks(model: Model, checks: Check[], withSteps: boolean): Promise<number> {
  const verifier = await compile(model);
  let failures = 0;
  try {
    for (const [index, { search, title, values, expected }] of checks.entries()) {
      if (search !== checks[index - 1]?.search)
        console.log(`\n${model.name}: ${search.about}\n  ${formatBounds(model, search)}`);
      const outcome = await verifier.search(values, { signal: interruption.signal });
      const isExpected = outcome.kind === expected;
      console.log(`  ${isExpected ? "ok  " : "FAIL"}  ${title}: ${formatOutcome(outcome)}`);
      if (!isExpected) console.log(`        ${EXPECTATIONS[expected]}`);
      if (withSteps || !isExpected) for (const line of formatSteps(outcome)) console.log(line);
      if (!isExpected) failures += 1;
    }
  } finally {
    await verifier.close();
  }
  return failures;
}
