/**
 * Measures how many dataservices one coordinator carries, and what the others cost one of them: see `--help`.
 */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { TIMING_NAMES, type TimingName } from "#shared/domain/timing.ts";
import { raisePriority } from "../../../agent/os/priority.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { median } from "../../support/harness/figures.ts";
import { QUICK_REX } from "../../support/harness/rex.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { LoadedDataservice, type Line } from "./load/dataservice.ts";
import { processorSeconds, withDescendants } from "./load/processes.ts";

const HELP = `Usage: node scripts/run.mjs test/tools/bench/coordinator-load.ts [OPTIONS]

How many dataservices does one coordinator carry, and what do the others cost one of them? Simulated agents, three a
dataservice, send real polls over HTTP to \`rex coordinator\`, which stores durably what it grants.

  --services LIST   so many dataservices, one number after the other (default 1,10,100)
  --runs N          measure each number so many times, and print the medians (default 3)
  --seconds N       count polls for so long in each run (default 5)
  --warm-up N       let the agents poll for so many seconds before the first run (default 10)
  --timing NAME     the timing of the dataservices (default: default)
  --against DIR     alternate with the coordinator of another checkout, which starts anew for each run like this one's
  --json            one line of JSON instead of the table
  --help            this text

  polls/s           answered polls
  median, p99       how long a poll took, in milliseconds
  ms/poll           the CPU time of the coordinator's process for one poll
  processor         how much of one core the coordinator's process used, in percent
  agents            the same of this process: near 100 it measures its own delays
  failover          from the death of one primary until another member may write, in milliseconds; the databases' own
                    time is not in it
`;

/** One run at one number of dataservices. */
interface Run {
  pollsPerS: number;
  medianMs: number;
  p99Ms: number;
  cpuMsPerPoll: number;
  processorPercent: number;
  agentsPercent: number;
  failoverMs: number;
}

interface Options {
  services: number[];
  runs: number;
  seconds: number;
  warmUpSeconds: number;
  timing: TimingName;
  /** The `rex.mjs` of the other checkout. */
  against: string | null;
  json: boolean;
}

const COLUMNS: [keyof Run, string][] = [
  ["pollsPerS", "polls/s"],
  ["medianMs", "median"],
  ["p99Ms", "p99"],
  ["cpuMsPerPoll", "ms/poll"],
  ["processorPercent", "processor"],
  ["agentsPercent", "agents"],
  ["failoverMs", "failover"],
];
const REQUESTS_MS = 600_000;

function optionsOf(args: string[]): Options | null {
  const { values } = parseArgs({
    args,
    options: {
      services: { type: "string", default: "1,10,100" },
      runs: { type: "string", default: "3" },
      seconds: { type: "string", default: "5" },
      "warm-up": { type: "string", default: "10" },
      timing: { type: "string", default: "default" },
      against: { type: "string" },
      json: { type: "boolean", default: false },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) return null;
  const services = values.services.split(",").map((text) => countOf("services", text));
  if (services.some((count, index) => count <= (services[index - 1] ?? 0)))
    throw new Error(`--services is '${values.services}': give rising numbers, such as 1,10,100`);
  const timing = TIMING_NAMES.find((name) => name === values.timing);
  if (!timing) throw new Error(`--timing is '${values.timing}': give one of ${TIMING_NAMES.join(", ")}`);
  const against = values.against === undefined ? null : resolve(values.against, "cli", "rex.mjs");
  if (against !== null && !existsSync(against))
    throw new Error(`--against: ${against} does not exist: give a checkout`);
  return {
    timing,
    against,
    warmUpSeconds: countOf("warm-up", values["warm-up"]),
    services,
    runs: countOf("runs", values.runs),
    seconds: countOf("seconds", values.seconds),
    json: values.json,
  };
}

function countOf(option: string, text: string): number {
  const count = Number(text);
  if (!Number.isSafeInteger(count) || count < 1) throw new Error(`--${option}: '${text}' is no whole number above 0`);
  return count;
}

async function compare(options: Options, against: string): Promise<void> {
  for (const count of options.services) {
    const [own, other]: [Run[], Run[]] = [[], []];
    const once = { ...options, services: [count], runs: 1 };
    const turns = [
      () => measure(once, against, (_, runs) => other.push(...runs)),
      () => measure(once, QUICK_REX, (_, runs) => own.push(...runs)),
    ];
    for (let run = 0; run < options.runs; run += 1)
      for (const turn of run % 2 === 0 ? turns : turns.toReversed()) await turn();
    if (other.length > 0) report(count, other, options.json, "other");
    if (own.length > 0) report(count, own, options.json, "this");
  }
}

/** Starts the coordinator of `rex`, and measures it at each number of dataservices. */
async function measure(
  { services, runs, seconds, warmUpSeconds, timing }: Options,
  rex: string,
  onRuns: (services: number, runs: Run[]) => unknown,
): Promise<void> {
  const tempdir = makeTempdir();
  const coordinator = await RealCoordinator.start(join(tempdir, "coordinator"), rex);
  const workerd = withDescendants(coordinator.pid ?? process.pid).at(-1) ?? process.pid;
  let tookMs: number[] = [];
  const errors = new Map<string, number>();
  const line: Line = {
    url: coordinator.url,
    timing,
    client: clientFor(coordinator.url, coordinator.adminToken, AbortSignal.timeout(REQUESTS_MS)),
    onPoll: (ms) => void tookMs.push(ms),
    onError: (why) => void errors.set(why, (errors.get(why) ?? 0) + 1),
  };
  const loaded: LoadedDataservice[] = [];
  const runOnce = async (): Promise<Run> => {
    tookMs = [];
    const used = (): [number, number] => [processorSeconds(workerd), processorSeconds(process.pid)];
    const [beganMs, before] = [performance.now(), used()];
    await pause(seconds * 1_000);
    const passedS = (performance.now() - beganMs) / 1_000;
    const [processorPercent = 0, agentsPercent = 0] = used().map(
      (usedS, index) => ((usedS - (before[index] ?? 0)) / passedS) * 100,
    );
    const sorted = tookMs.toSorted((a, b) => a - b);
    const p99Ms = sorted[Math.ceil(sorted.length * 0.99) - 1] ?? Number.NaN;
    const run = {
      pollsPerS: sorted.length / passedS,
      medianMs: median(sorted),
      p99Ms,
      cpuMsPerPoll: (processorPercent * 10 * passedS) / sorted.length,
      processorPercent,
      agentsPercent,
    };
    const failoverMs = (await loaded[0]?.failOver()) ?? Number.NaN;
    await loaded[0]?.untilAtRest();
    return { ...run, failoverMs };
  };
  try {
    for (const count of services) {
      while (loaded.length < count) loaded.push(await LoadedDataservice.start(`load${loaded.length + 1}`, line));
      for (const service of loaded) await service.untilAtRest();
      await pause(warmUpSeconds * 1_000);
      const all: Run[] = [];
      for (let run = 0; run < runs; run += 1) all.push(await runOnce());
      onRuns(count, all);
    }
  } catch (error) {
    process.stderr.write(`${loaded.length} dataservices are not carried: ${(error as Error).message}\n`);
    process.exitCode = 1;
  } finally {
    for (const [why, times] of errors) process.stderr.write(`${times} polls failed: ${why}\n`);
    for (const service of loaded) service.end();
    await coordinator.end();
    await clearDirectory(tempdir, { files: [], segments: [] });
  }
}

function report(services: number, runs: readonly Run[], json: boolean, checkout?: string): void {
  const medians = COLUMNS.map(
    ([key]) => [key, Number(median(runs.map((run) => run[key])).toFixed(key === "cpuMsPerPoll" ? 2 : 1))] as const,
  );
  if (json) {
    process.stdout.write(
      `${JSON.stringify({ checkout, services, runs: runs.length, ...Object.fromEntries(medians) })}\n`,
    );
    return;
  }
  const cells = [services, ...medians.map(([, value]) => value), ...(checkout ? [checkout] : [])];
  process.stdout.write(`${cells.map((cell) => String(cell).padStart(12)).join("")}\n`);
}

function optionsOrEnd(): Options | null {
  try {
    return optionsOf(process.argv.slice(2));
  } catch (error) {
    process.stderr.write(`${(error as Error).message}: see --help\n`);
    return process.exit(1);
  }
}

const options = optionsOrEnd();
if (options === null) process.stdout.write(HELP);
else {
  if (!options.json) {
    const titles = ["dataservices", ...COLUMNS.map(([, title]) => title)];
    process.stdout.write(`${titles.map((title) => title.padStart(12)).join("")}\n`);
  }
  // As agents do.
  raisePriority();
  if (options.against !== null) await compare(options, options.against);
  else await measure(options, QUICK_REX, (services, runs) => report(services, runs, options.json));
}
