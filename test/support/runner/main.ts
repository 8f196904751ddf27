/**
 * Runs the tests, and ends with one line of totals.
 *
 * Without arguments it runs the short suite. `--gate`, `--rest` and `--all` select the others. Other arguments are
 * passed to vitest: `npm test -- test/unit/core`, `npm test -- --project unit`. After a suite's flag, arguments are
 * parts of paths, and the suite's matching files run in parallel: `npm run test:all -- cluster/ firewall/`. With
 * `--continue`, a suite leaves out the files that passed in their last run.
 */
import { delimiter, dirname } from "node:path";
import { BinariesError } from "../harness/binaries.ts";
import { FETCH_VARIABLE, NEWEST_POSTGRES, provideAll } from "../harness/provide.ts";
import { BUNDLED_VARIABLE } from "../harness/rex.ts";
import { type Job, buildQueue } from "./jobs.ts";
import { Journal } from "./journal.ts";
import { describeMissingTools } from "./missing-tools.ts";
import { countLanes, hasSpareRoom, runInLanes } from "./lanes.ts";
import { layOutRex } from "./packaged.ts";
import { shardNamed } from "./shards.ts";
import { forRoot, suites, without } from "./suites.ts";
import { formatCounts, failedOutcome, type FileOutcome, formatJobResult, buildSummary } from "./summary.ts";
import { runNode, runVitest } from "./vitest.ts";

/** A test may be slow while it shares the machine with a cluster. */
const LONG_TIMEOUTS = ["--testTimeout=120000", "--hookTimeout=120000"];
const NOT_LIVE = ["unit", "worker", "package"].map((project) => `--project=${project}`);
/**
 * With these flags Node imports the modules itself, once. Vitest's loader adds an indirection to every call between
 * modules, which makes the state machines take 50% longer.
 */
const COMPUTING = [
  "--project=unit",
  "--no-isolate",
  "--experimental.viteModuleRunner=false",
  "--experimental.nodeLoader=false",
  "--testTimeout=0",
  "--hookTimeout=0",
];

/** Files that run from one queue. */
interface Part {
  title: string;
  files: string[];
}

async function runJob({ kind, files }: Job): Promise<FileOutcome[]> {
  if (kind === "live") return runVitest(["--project=live", ...files], { isInLane: true });
  const shared = kind === "other" ? ["--no-isolate"] : [];
  const [flags, nice] = kind === "computing" ? [COMPUTING, 19] : [[...NOT_LIVE, ...LONG_TIMEOUTS, ...shared], 0];
  return runVitest([...flags, "--maxWorkers=1", ...files], { isInLane: true, nice });
}

async function runPart({ title, files }: Part): Promise<FileOutcome[]> {
  const beganAtMs = performance.now();
  const minutes = () => `${((performance.now() - beganAtMs) / 60_000).toFixed(1)} min`;
  const outcomes = journal.passed.filter(({ file }) => files.includes(file));
  const notRun = () => files.filter((name) => !outcomes.some(({ file }) => file === name));
  const earlier = outcomes.length > 0 ? `, of which ${outcomes.length} passed in an earlier run` : "";
  console.log(`${title}: ${files.length} files${earlier}`);
  const runAndTell = async (job: Job): Promise<void> => {
    const jobOutcomes = await runJob(job);
    journal.record(jobOutcomes);
    outcomes.push(...jobOutcomes);
    console.log(`[${files.length - notRun().length}/${files.length}, ${minutes()}] ${formatJobResult(jobOutcomes)}`);
  };
  // The tests of the short suite and the gate seldom wait for long.
  const mostlyWaits = files.every((file) => file.endsWith(".shard.test.ts"));
  await runInLanes(buildQueue(notRun()), countLanes(), runAndTell, mostlyWaits ? hasSpareRoom : undefined);
  outcomes.push(...notRun().map((file) => failedOutcome(file, "it was not run")));
  notes.push(`${title} took ${minutes()} for ${files.length} files${earlier}: ${formatCounts(outcomes)}`);
  return outcomes;
}

/** Returns null if INTERREX_SHARD does not name a valid shard. */
function partsToRun(shard: string): Part[] | null {
  const { [suite ?? "short"]: suiteFiles, rest } = suites();
  const title = suite === undefined ? "npm test" : `test:${suite}`;
  const chosen = isChosen ? suiteFiles.filter((file) => args.some((arg) => file.includes(arg))) : suiteFiles;
  if (shard !== "") {
    const files = shardNamed(chosen, shard);
    return files && [{ title: `shard ${shard} of ${title}`, files }];
  }
  if (suite === "gate") notes.push(`${rest.length} files are left to npm run test:rest`);
  if (isChosen || suite !== "all") return [{ title, files: chosen }];
  return [
    { title: "npm test and test:gate", files: without(suiteFiles, rest) },
    { title: "test:rest", files: rest },
  ];
}

async function run(): Promise<FileOutcome[]> {
  for (const script of ["scripts/build/worker.mjs", "scripts/build/agent.mjs", "scripts/build/cli.mjs"]) {
    const failure = await runNode([script]);
    if (failure !== null) return [failedOutcome(script, failure)];
  }
  process.env[BUNDLED_VARIABLE] = layOutRex();
  if (isChosen && suite === undefined) return runVitest(args);
  const shard = process.env["INTERREX_SHARD"] ?? "";
  const parts = partsToRun(shard);
  if (parts === null)
    return [failedOutcome("INTERREX_SHARD", `'${shard}' is no shard: write 2/8 for the second of eight`)];
  try {
    lacking.push(...provideAll(), ...describeMissingTools());
  } catch (error) {
    if (error instanceof BinariesError) return [failedOutcome("the servers", error.message)];
    throw error;
  }
  // A download that has just failed must not be tried again by every job.
  process.env[FETCH_VARIABLE] = "no";
  if (!process.argv.includes("--continue")) journal.forget(parts.flatMap(({ files }) => files));
  const outcomes: FileOutcome[] = [];
  for (const part of parts) outcomes.push(...(await runPart(part)));
  return outcomes;
}

const suite = (["gate", "rest", "all"] as const).find((name) => process.argv.includes(`--${name}`));
const args = process.argv.slice(2).filter((arg) => arg !== `--${suite}` && arg !== "--continue");
const isChosen = args.length > 0;
const journal = new Journal();
const lacking: string[] = [];
const notes: string[] = [];
const leftToRoot = process.getuid?.() === 0 || suite !== undefined ? [] : forRoot();
process.env["PATH"] = [dirname(process.execPath), process.env["PATH"], NEWEST_POSTGRES].join(delimiter);

const { lines, isGreen } = buildSummary(await run(), {
  isChosen,
  isCi: process.env["CI"] === "true",
  lacking,
  leftToRoot,
});
process.stdout.write(`${[...notes, ...lines].join("\n")}\n`, () => process.exit(isGreen ? 0 : 1));
