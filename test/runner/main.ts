/**
 * Runs the tests, and ends with one plain line of the real counts. Without arguments the short suite runs; with `--all`
 * the rest follows it. Other arguments go to vitest: `npm test -- test/core`, `npm test -- --project unit`.
 */
import { delimiter, dirname } from "node:path";
import { BinariesError } from "../../harness/binaries.ts";
import { FETCH_VARIABLE, provideAll } from "../../harness/provide.ts";
import { provideVersions } from "../../harness/versions.ts";
import { isOldNode, lackingTools } from "./lacking.ts";
import { lanesOf, type Suite, suites } from "./suites.ts";
import { failureOf, type FileOutcome, skipOf, summaryOf } from "./summary.ts";
import { runNode, runVitest } from "./vitest.ts";

/** What gives way to the tests of real servers may take its time. */
const PATIENT = ["--testTimeout=120000", "--hookTimeout=120000"];
const PARTS = 8;
const NOT_LIVE = ["unit", "worker", "package"].map((project) => `--project=${project}`);

/** In two lanes. The first runs the tests of real servers, and then helps with the others. The second begins with those. */
async function runSuite(title: string, { others, live }: Suite): Promise<FileOutcome[]> {
  const beganAtMs = performance.now();
  const { first, second } = lanesOf(live);
  const outcomes: FileOutcome[] = isOldNode ? others.map(skipOf) : [];
  const isOnWorkerd = (file: string): boolean => file.startsWith("test/worker/");
  const parts = isOldNode
    ? []
    : [others.filter(isOnWorkerd), ...dealt(others.filter((file) => !isOnWorkerd(file)))].filter(
        (part) => part.length > 0,
      );
  const runLive = async (files: string[]): Promise<void> => {
    for (const part of dealt(files).filter(({ length }) => length > 0))
      outcomes.push(...(await runVitest(["--project=live", ...part], { isInLane: true })));
  };
  const runOthers = async (): Promise<void> => {
    for (let files = parts.shift(); files?.length; files = parts.shift())
      outcomes.push(...(await runVitest([...NOT_LIVE, ...PATIENT, ...files], { isInLane: true, givesWay: true })));
  };
  await Promise.all([runLive(first).then(runOthers), runOthers().then(() => runLive(second))]);
  times.push(`${title} took ${minutesSince(beganAtMs)}`);
  const notRun = [...others, ...live].filter((name) => !outcomes.some(({ file }) => file === name));
  return [...outcomes, ...notRun.map((file) => failureOf(file, "it was not run"))];
}

/** Vitest runs one file at a time on two cores. Parts can be shared between the lanes, and each reports when it ends. */
function dealt(files: string[]): string[][] {
  return Array.from({ length: PARTS }, (_, part) => files.filter((__, index) => index % PARTS === part));
}

function minutesSince(atMs: number): string {
  return `${((performance.now() - atMs) / 60_000).toFixed(1)} min`;
}

async function run(): Promise<FileOutcome[]> {
  for (const script of ["scripts/build/worker.mjs", "scripts/build/agent.mjs"]) {
    const how = await runNode([script]);
    if (how !== null) return [failureOf(script, how)];
  }
  if (isChosen) return runVitest(words);
  try {
    lacking.push(...provideAll(), ...(isAll ? provideVersions() : []), ...lackingTools());
  } catch (error) {
    if (error instanceof BinariesError) return [failureOf("the servers", error.message)];
    throw error;
  }
  // What could not be fetched now is not tried by every batch.
  process.env[FETCH_VARIABLE] = "no";
  const { short, rest } = suites();
  return [...(await runSuite("npm test", short)), ...(isAll ? await runSuite("the rest", rest) : [])];
}

const isAll = process.argv.includes("--all");
const words = process.argv.slice(2).filter((word) => word !== "--all");
const isChosen = words.length > 0;
const lacking: string[] = [];
const times: string[] = [];
process.env["PATH"] = `${dirname(process.execPath)}${delimiter}${process.env["PATH"]}`;

const { lines, isGreen } = summaryOf(await run(), { isChosen, isCi: process.env["CI"] === "true", lacking });
process.stdout.write(`${[...times, ...lines].join("\n")}\n`, () => process.exit(isGreen ? 0 : 1));
