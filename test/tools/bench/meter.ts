/** Counts on workerd what Cloudflare bills for a dataservice: see `--help`. */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { TIMING_NAMES, type TimingName } from "#shared/domain/timing.ts";
import { hasBrowser } from "../../servers/interfaces/browser.ts";
import { parseSelection, parseWholeNumber } from "../../support/harness/options.ts";
import { computeGbSeconds, computeMonthlyDollars } from "./meter/prices.ts";
import type { Measurement, Use } from "./meter/runtime.ts";
import { Meter, type MeterOptions, type ScenarioName, SCENARIOS } from "./meter/scenarios.ts";

const HELP = `Usage: npm run -s bench:meter -- [OPTIONS]

Counts on workerd what Cloudflare bills for one dataservice, and scales it to a day. The scenarios run side by side, and
take up to three minutes longer than --minutes. Each has a heartbeat webhook, and a scrape of /metrics every minute.

  --scenario LIST  some of these (default: all)
      rest         simulated agents poll
      page         the same, with an idle status page in Chromium
      hidden       the same, with that page hidden
      follow       the same, with \`rex events --follow\`
      standby      the same, with a self-hosted standby coordinator
      incident     a day at rest with one failover, a recovery, a backup, and a backup of the coordinator. It runs real
                   agents: a router, and two or three PostgreSQL members
      failing      every access to the object's storage throws
  --timing LIST    some of ${TIMING_NAMES.join(", ")} (default: default)
  --agents N       the number of agents (default 4)
  --minutes N      how long to count (default 2). With 5, the count includes the samples for the week's charts
  --checkout DIR   measure the Worker, agents, page and \`events\` of another checkout, which needs its node_modules
  --causes         also print the counts of each route, method and SQL statement
  --json           one line of JSON for each scenario and timing, instead of the table
  --help           this text

  Worker, object   requests. Those to objects include the registry and the alarms
  read, written    rows, with those of indexes and with setAlarm
  CPU s            the CPU time of all of workerd. Cloudflare bills only the Worker's part of it
  GB-s             duration: 128 MB for as long as an object has a call, a stream or a delivery open
  $ 1, 10, 100     30 days of so many dataservices on the paid plan

CPU time and duration depend on the machine. On an overloaded one the agents also poll a few percent less often.
`;

const FLEETS = [1, 10, 100];
const COLUMNS: [title: string, amount: (use: Use) => number][] = [
  ["Worker", (use) => use.workerRequests],
  ["object", (use) => use.objectRequests],
  ["alarms", (use) => use.alarms],
  ["read", (use) => use.rowsRead],
  ["written", (use) => use.rowsWritten],
  ["CPU s", (use) => use.cpuMs / 1_000],
  ["GB-s", computeGbSeconds],
];

interface Options extends MeterOptions {
  scenarios: ScenarioName[];
  timings: TimingName[];
  hasCauses: boolean;
  isJson: boolean;
}

function parseOptions(): Options | null {
  const { values } = parseArgs({
    options: {
      scenario: { type: "string" },
      timing: { type: "string", default: "default" },
      agents: { type: "string", default: "4" },
      minutes: { type: "string", default: "2" },
      checkout: { type: "string", default: join(import.meta.dirname, "../../..") },
      causes: { type: "boolean", default: false },
      json: { type: "boolean", default: false },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) return null;
  const scenarios = parseSelection(values.scenario, SCENARIOS);
  if (!hasBrowser && scenarios.some((name) => name === "page" || name === "hidden"))
    throw new Error("page and hidden need Chromium: install it, or choose others with --scenario");
  const checkout = resolve(values.checkout);
  if (!existsSync(join(checkout, "worker", "index.ts")))
    throw new Error(`--checkout ${values.checkout}: give the folder of a checkout of Interrex`);
  return {
    scenarios,
    timings: parseSelection(values.timing, TIMING_NAMES),
    agents: parseWholeNumber("agents", values.agents),
    minutes: parseWholeNumber("minutes", values.minutes),
    checkout,
    hasCauses: values.causes,
    isJson: values.json,
  };
}

async function run(options: Options): Promise<void> {
  const meter = new Meter(options);
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => void meter.end().then(() => process.exit(1)));
  const runs = options.timings.flatMap((timing) => options.scenarios.map((scenario) => ({ scenario, timing })));
  const results = await Promise.allSettled(runs.map(({ scenario, timing }) => meter.measure(scenario, timing)));
  await meter.end();
  if (!options.isJson) printRow("a day", [...COLUMNS.map(([title]) => title), ...FLEETS.map((n) => `$ ${n}`)]);
  for (const [index, { scenario, timing }] of runs.entries()) {
    const result = results[index]!;
    if (result.status === "fulfilled") report({ scenario, timing, ...result.value }, options);
    else {
      console.error(`${scenario}, ${timing}: ${String(result.reason)}`);
      process.exitCode = 1;
    }
  }
}

function report(
  { scenario, timing, use, causes }: Measurement & { scenario: ScenarioName; timing: TimingName },
  { agents, minutes, hasCauses, isJson }: Options,
): void {
  const prices = FLEETS.map((count) => computeMonthlyDollars(use, count).toFixed(2));
  if (isJson) {
    const monthlyDollars = Object.fromEntries(FLEETS.map((count, index) => [count, Number(prices[index])]));
    const day = roundValues({ ...use, gbSeconds: computeGbSeconds(use) });
    const rounded = Object.fromEntries(Object.entries(causes).map(([cause, counts]) => [cause, roundValues(counts)]));
    const line = { scenario, timing, agents, minutes, day, monthlyDollars, ...(hasCauses && { causes: rounded }) };
    console.log(JSON.stringify(line));
    return;
  }
  const amounts = COLUMNS.map(([, amount]) => Math.round(amount(use)).toLocaleString("en-US"));
  printRow(`${scenario}, ${timing}`, [...amounts, ...prices]);
  if (!hasCauses) return;
  for (const [cause, counts] of Object.entries(causes)) {
    const parts = Object.entries(roundValues(counts)).map(([key, value]) => `${key} ${value}`);
    console.log(`    ${parts.join(", ").padEnd(40)} ${cause.slice(0, 100)}`);
  }
}

function roundValues(amounts: Record<string, number>): Record<string, number> {
  return Object.fromEntries(Object.entries(amounts).map(([key, value]) => [key, Math.round(value)]));
}

function printRow(name: string, cells: readonly string[]): void {
  console.log(name.padEnd(18) + cells.map((cell) => cell.padStart(11)).join(""));
}

function parseOptionsOrExit(): Options | null {
  try {
    return parseOptions();
  } catch (error) {
    console.error(`${(error as Error).message} (see --help)`);
    return process.exit(1);
  }
}

const options = parseOptionsOrExit();
if (options === null) process.stdout.write(HELP);
else await run(options);
