/**
 * How well the checkers and the tests of the machines see. Each fault of the list is planted alone in a copy of the
 * machines. First the tests run that saw it last, or those that cite its rule. If they see nothing, the simulator hunts
 * for it, and then all tests of the machines run. `npm run -s mutants -- --help` lists the options.
 */
import { spawnSync } from "node:child_process";
import { appendFileSync, cpSync, existsSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, matchesGlob } from "node:path";
import { parseArgs } from "node:util";
import { tagsIn } from "../spec-index/tags.ts";
import { plant, type Fault } from "./fault.ts";
import type { Catch } from "./hunt.ts";
import { FAULTS, QUICK } from "./list.ts";
import { HEAD, rowOf, splitTestName, sumOf, type By, type Findings } from "./page.ts";

const ROOT = join(import.meta.dirname, "../../..");
const NODE = process.execPath;
/** Ignored by git, and below the packages that the tests need. */
const SCRATCH = join(ROOT, ".tsbuild", `mutants-${process.pid}`);
/** Every copy has the same path, so that only the file with the fault is compiled again. */
const COPY = join(SCRATCH, "copy");
const ENVIRONMENT = { ...process.env, NODE_COMPILE_CACHE: join(SCRATCH, "compiled") };
const COPIED = [
  "package.json",
  "tsconfig.base.json",
  "shared",
  "test/sim/simulator",
  "test/unit/core",
  "test/unit/domain",
  "test/tools/mutants",
  "test/tools/fuzz/property.ts",
  // Only the tests that a fault names for itself need the following.
  "agent",
  "cli",
  "test/support/harness",
  "scripts",
  "selfhost",
  "test/unit/agent",
  "test/unit/worker",
  "test/servers",
  "test/support/servers",
  "test/tools/moved-sessions",
  "test/tools/settings-sweep",
  "test/tsconfig.json",
  "packaging/tsconfig.json",
  "worker",
  "wrangler.toml",
];
const FINDINGS = join(import.meta.dirname, "findings.json");
const QUICK_SEEDS = 150;
/** Most of what the tests see, these see within a few seconds. */
const QUICK_TESTS = ["test/unit/domain", "test/unit/core/tables"];
const MACHINE_TESTS = ["test/unit/core/**/*.test.ts", "test/unit/domain/**/*.test.ts"];
const WORKERD_CONFIG = 'export { default } from "./test/unit/worker/vitest.config.ts";\n';
const TESTS_DEADLINE_MS = 300_000;

const HELP = `npm run -s mutants -- [--only ID,ID] [--quick] [--by WHO] [--seeds N] [--other-seeds M] [--last] [--out FILE]

Plants each fault alone in a copy of the code, says who catches it, and ends with 1 if nobody caught one.

  --only ID,ID     these faults, and no others
  --quick          a few faults, few seeds and no tests: less than a minute
  --by WHO         only the \`simulator\` or only the \`tests\` look
  --seeds N        how many general seeds the simulator runs, 100 unless it is given
  --other-seeds M  how many seeds of each named world, 15 unless it is given
  --last           hunts nothing: what was found last (test/tools/mutants/findings.json)
  --out FILE       writes the table to a file as well`;

const { values } = parseArgs({
  options: {
    only: { type: "string" },
    quick: { type: "boolean", default: false },
    /** `simulator` or `tests`: only one of the two looks, and what it does not see is not noted. */
    by: { type: "string", default: "both" },
    seeds: { type: "string", default: "100" },
    "other-seeds": { type: "string", default: "15" },
    /** What was found last, of all faults that are asked for. */
    last: { type: "boolean", default: false },
    out: { type: "string" },
    help: { type: "boolean", default: false },
  },
});

if (values.help) {
  console.log(HELP);
  process.exit(0);
}

const wanted = values.only?.split(",") ?? (values.quick ? QUICK : FAULTS.map(({ id }) => id));
const unknown = wanted.filter((id) => !FAULTS.some((fault) => fault.id === id));
if (unknown.length > 0) {
  console.error(`no such fault: ${unknown.join(", ")}`);
  process.exit(2);
}

beginFile();
for (const part of values.last ? [] : COPIED) cpSync(join(ROOT, part), join(COPY, part), { recursive: true });
for (const line of HEAD) print(line);
const last = values.last ? readFindings() : null;
const startedMs = performance.now();
const found: (By | undefined)[] = [];
for (const fault of FAULTS.filter(({ id }) => wanted.includes(id))) {
  const by = last ? last[fault.id] : hunted(fault);
  found.push(by);
  print(rowOf(fault, by));
}
const tookS = Math.round((performance.now() - startedMs) / 1_000);
console.log(`\n${sumOf(found)}${last ? "" : `, in ${tookS} s`}`);
rmSync(SCRATCH, { recursive: true, force: true });
process.exitCode = found.some((by) => by?.kind === "nobody") ? 1 : 0;

/** Before the hunt, which may take an hour: a file that cannot be written is told at once. */
function beginFile(): void {
  if (values.out === undefined) return;
  try {
    writeFileSync(values.out, "");
  } catch (error) {
    console.error(`--out ${values.out}: ${String(error)}`);
    process.exit(2);
  }
}

function print(line: string): void {
  console.log(line);
  if (values.out !== undefined) appendFileSync(values.out, `${line}\n`);
}

function hunted(fault: Fault): By {
  const file = join(COPY, fault.file);
  const original = readFileSync(file, "utf8");
  writeFileSync(file, plant(original, fault));
  const by = judge(fault);
  writeFileSync(file, original);
  // A test on real servers may have built bundles with the fault in them.
  rmSync(join(COPY, "dist"), { recursive: true, force: true });
  if (!values.quick && (values.by === "both" || by.kind !== "nobody")) keep(fault, by);
  return by;
}

/** Kept at once: a long list may be ended in the middle. */
function keep(fault: Fault, by: By): void {
  const findings = { ...readFindings(), [fault.id]: by };
  const sorted = Object.fromEntries(FAULTS.flatMap(({ id }) => (findings[id] ? [[id, findings[id]]] : [])));
  writeFileSync(FINDINGS, `${JSON.stringify(sorted, null, 2)}\n`);
}

function readFindings(): Findings {
  return existsSync(FINDINGS) ? (JSON.parse(readFileSync(FINDINGS, "utf8")) as Findings) : {};
}

function judge(fault: Fault): By {
  const mayTest = !values.quick && values.by !== "simulator";
  const again = mayTest ? likelyTest(fault) : null;
  const caught = again !== null || values.by === "tests" || fault.tests ? null : hunt(fault);
  if (caught) return { kind: "simulator", caught };
  const test = again ?? (mayTest ? failingTest(fault.tests, fault.titles) : null);
  return test === null ? { kind: "nobody" } : { kind: "test", test };
}

function hunt({ world }: Fault): Catch | null {
  const seeds = values.quick ? String(QUICK_SEEDS) : values.seeds;
  const others = values.quick ? "0" : values["other-seeds"];
  const { stdout, status, stderr } = spawnSync(
    NODE,
    [
      join(COPY, "test/tools/mutants/hunt.ts"),
      "--seeds",
      seeds,
      "--other-seeds",
      others,
      ...(world ? ["--first", world] : []),
    ],
    { cwd: COPY, env: ENVIRONMENT, encoding: "utf8" },
  );
  if (status !== 0) throw new Error(`the hunt in ${COPY} ended with ${status}: ${stderr}`);
  return JSON.parse(stdout) as Catch | null;
}

/**
 * Returns the test that fails among those that are most likely to, or else null: the test that caught the fault last, and
 * then its file. For a new fault, these are the files that cite its rule.
 */
function likelyTest({ id, rule, titles }: Fault): string | null {
  const by = readFindings()[id];
  if (by?.kind === "simulator" || titles !== undefined) return null;
  if (by?.kind !== "test") {
    const citesRule = (file: string): boolean =>
      tagsIn(file, readFileSync(join(COPY, file), "utf8")).some((tag) => tag.rule === rule);
    const files = globSync(MACHINE_TESTS, { cwd: COPY }).filter(citesRule);
    return files.length > 0 ? failingTest(files) : null;
  }
  const { file, title } = splitTestName(by.test);
  if (!existsSync(join(COPY, file))) return null;
  // A report joins the titles of a test and its suites with a space, and a filter sees " > " there.
  const pattern = RegExp.escape(title).replaceAll("\\x20", " (?:> )?");
  // Other tests than those of the machines may depend on the tests before them.
  return (isMachineTest(file) ? failingTest([file], pattern) : null) ?? failingTest([file]);
}

function isMachineTest(file: string): boolean {
  return MACHINE_TESTS.some((pattern) => file === pattern || matchesGlob(file, pattern));
}

/** The first test that fails, in the quick files or else in all of them; null when all pass. */
function failingTest(named: Fault["tests"], testNamePattern?: string): string | null {
  const include = named ?? MACHINE_TESTS;
  const isLive = named?.some((file) => file.startsWith("test/servers/")) === true;
  const isInWorkerd = include.every((file) => file.startsWith("test/unit/worker/"));
  if (isInWorkerd) cpSync(join(ROOT, "dist/web"), join(COPY, "dist/web"), { recursive: true });
  const timeoutMs = isLive ? 120_000 : 30_000;
  // Node can import the machines' tests itself, which is faster.
  const loader = include.every(isMachineTest)
    ? { experimental: { viteModuleRunner: false, nodeLoader: false } }
    : { fsModuleCache: true, fsModuleCachePath: join(SCRATCH, "transformed") };
  const config = {
    test: { include, testNamePattern, testTimeout: timeoutMs, hookTimeout: timeoutMs, isolate: false, ...loader },
  };
  writeFileSync(
    join(COPY, "vitest.config.ts"),
    isInWorkerd ? WORKERD_CONFIG : `export default ${JSON.stringify(config)};\n`,
  );
  // Tests of real servers clean up after themselves: these are not cut short by the first that fails.
  if (named) return failingAmong({ files: named, bail: isLive ? 0 : 1 });
  return failingAmong({ files: QUICK_TESTS, bail: 1 }) ?? failingAmong({ files: [], bail: 1 });
}

function failingAmong({ files, bail }: { files: readonly string[]; bail: number }): string | null {
  const report = join(COPY, "report.json");
  rmSync(report, { force: true });
  spawnSync(
    NODE,
    [
      join(ROOT, "node_modules/vitest/vitest.mjs"),
      "run",
      ...files,
      "--root",
      COPY,
      `--bail=${bail}`,
      "--reporter=json",
      `--outputFile=${report}`,
    ],
    { cwd: COPY, env: ENVIRONMENT, timeout: TESTS_DEADLINE_MS, stdio: "ignore" },
  );
  // Ended by the deadline: whatever hangs is no test that passes.
  if (!existsSync(report)) return `${files.join(", ")}: does not end`;
  const { testResults } = JSON.parse(readFileSync(report, "utf8")) as {
    testResults: {
      name: string;
      status: string;
      assertionResults: { status: string; fullName: string }[];
    }[];
  };
  for (const { name, status, assertionResults } of testResults) {
    const failed = assertionResults.find((test) => test.status === "failed");
    const where = name.slice(name.indexOf("/test/") + 1);
    if (failed) return `${where}: ${failed.fullName}`;
    // A copy that cannot be tested at all has caught nothing.
    if (status === "failed" && assertionResults.length === 0) throw new Error(`${where} of ${COPY} does not load`);
  }
  return null;
}
