/**
 * Runs the tests, and ends with one plain line of the real counts. Without arguments the short suite runs; `--gate`,
 * `--rest` and `--all` name the others. Other arguments go to vitest: `npm test -- test/core`, `npm test -- --project unit`.
 * After a suite's name they are parts of paths, and those of its files run side by side: `npm run test:all -- cluster/ firewall/`.
 */
import { delimiter, dirname } from "node:path";
import { BinariesError } from "../../harness/binaries.ts";
import { FETCH_VARIABLE, provideAll } from "../../harness/provide.ts";
import { BUNDLED_VARIABLE } from "../../harness/rex.ts";
import { isOldNode, lackingTools } from "./lacking.ts";
import { runInLanes } from "./lanes.ts";
import { layOutRex } from "./packaged.ts";
import { chosenOf, forRoot, type Job, jobsOf, leftByGate, leftOut, shardOf, type Suite, suites } from "./suites.ts";
import { failureOf, type FileOutcome, skipOf, summaryOf } from "./summary.ts";
import { runNode, runVitest } from "./vitest.ts";

/** Where `.ci/install` puts it. At the end of PATH, its other programs hide none of the distribution's. */
const NEWEST_POSTGRES = "/opt/interrex-postgresql-18/bin";
/** What gives way to the tests of real servers may take its time. */
const PATIENT = ["--testTimeout=120000", "--hookTimeout=120000"];
const NOT_LIVE = ["unit", "worker", "package"].map((project) => `--project=${project}`);
/** Node imports the modules itself, once. Through vitest's loader each call between them takes a detour, which costs the machines half as much again. */
const COMPUTING = [
  "--project=unit",
  "--no-isolate",
  "--experimental.viteModuleRunner=false",
  "--experimental.nodeLoader=false",
  "--testTimeout=0",
  "--hookTimeout=0",
];

function runJob({ files, isLive, isComputing }: Job): Promise<FileOutcome[]> {
  if (isLive) return runVitest(["--project=live", ...files], { isInLane: true });
  if (isComputing) return runVitest([...COMPUTING, ...files], { isInLane: true, nice: 19 });
  return runVitest([...NOT_LIVE, ...PATIENT, ...files], { isInLane: true, nice: 10 });
}

async function runSuite(title: string, { others, live }: Suite): Promise<FileOutcome[]> {
  const beganAtMs = performance.now();
  const outcomes: FileOutcome[] = isOldNode ? others.map(skipOf) : [];
  await runInLanes(jobsOf({ live, others: isOldNode ? [] : others }), async (job) => {
    for (const outcome of await runJob(job)) {
      const progress = `${outcomes.push(outcome)}/${others.length + live.length}, ${minutesSince(beganAtMs)}`;
      const result = outcome.failures.length > 0 ? "FAILED" : outcome.passed > 0 ? "ok" : "skipped";
      console.log(`[${title}: ${progress}] ${result} ${(outcome.ms / 1_000).toFixed(0)} s ${outcome.file}`);
    }
  });
  notes.push(`${title} took ${minutesSince(beganAtMs)}`);
  const notRun = [...others, ...live].filter((name) => !outcomes.some(({ file }) => file === name));
  return [...outcomes, ...notRun.map((file) => failureOf(file, "it was not run"))];
}

function minutesSince(atMs: number): string {
  return `${((performance.now() - atMs) / 60_000).toFixed(1)} min`;
}

async function run(): Promise<FileOutcome[]> {
  for (const script of ["scripts/build/worker.mjs", "scripts/build/agent.mjs", "scripts/build/cli.mjs"]) {
    const how = await runNode([script]);
    if (how !== null) return [failureOf(script, how)];
  }
  process.env[BUNDLED_VARIABLE] = layOutRex();
  if (isChosen && suite === undefined) return runVitest(words);
  const shard = process.env["INTERREX_SHARD"] || "1/1";
  const files = shardOf(chosenOf(suites()[suite ?? "short"], words), shard);
  if (files === null) return [failureOf("INTERREX_SHARD", `'${shard}' is no shard: write 2/6 for the second of six`)];
  try {
    lacking.push(...provideAll(), ...lackingTools());
  } catch (error) {
    if (error instanceof BinariesError) return [failureOf("the servers", error.message)];
    throw error;
  }
  // What could not be fetched now is not tried by every batch.
  process.env[FETCH_VARIABLE] = "no";
  if (shard !== "1/1") notes.push(`only shard ${shard} has run`);
  if (suite === undefined) return runSuite("npm test", files);
  if (!isChosen) notes.push(...(suite === "gate" ? leftByGate() : []), ...leftOut());
  return runSuite(`test:${suite}`, files);
}

const suite = (["gate", "rest", "all"] as const).find((name) => process.argv.includes(`--${name}`));
const words = process.argv.slice(2).filter((word) => word !== `--${suite}`);
const isChosen = words.length > 0;
const lacking: string[] = [];
const notes: string[] = [];
const leftToRoot = process.getuid?.() === 0 || suite !== undefined ? [] : forRoot();
process.env["PATH"] = [dirname(process.execPath), process.env["PATH"], NEWEST_POSTGRES].join(delimiter);

const { lines, isGreen } = summaryOf(await run(), {
  isChosen,
  isCi: process.env["CI"] === "true",
  lacking,
  leftToRoot,
});
process.stdout.write(`${[...notes, ...lines].join("\n")}\n`, () => process.exit(isGreen ? 0 : 1));
