/**
 * Compares Interrex's connector with HAProxy and pgbouncer on this machine: see `--help`. All lead to one PostgreSQL server, and
 * are measured by turns.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { findPostgres } from "../../support/harness/binaries.ts";
import { median } from "../../support/harness/figures.ts";
import { runToEnd } from "../../support/harness/rex.ts";
import { Stage } from "../../support/harness/stage.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { type Runner, startSelects } from "./connector/selects.ts";
import { openEncryptedWays, openWays, type Way, type WayName, type Ways, openWaysBeside } from "./connector/ways.ts";
import { useDebianPostgres } from "../../support/harness/options.ts";

/** What one turn found. Times are in microseconds; a field that the load does not have is NaN. */
interface Sample {
  /** Transactions, connections or megabytes a second. */
  perSecond: number;
  /** From a client's question to its answer. */
  answerUs: number;
  /** Processor time of the proxy for each transaction, connection or megabyte. */
  processorUs: number;
}

interface Load {
  /** What `perSecond` counts: one of them, and several. */
  unit: string;
  units: string;
  title: string;
  /** How many wait for an answer at a time, where that gives the latency. */
  clients?: number;
  /** `server` is a connection string. */
  start: (server: string, directory: string) => Promise<Runner> | Runner;
}

/** HAProxy passes bytes on unread, as a connector does. pgbouncer follows the protocol, as `keep_sessions` does. */
const RIVALS: readonly (readonly [WayName, WayName])[] = [
  ["connector", "HAProxy"],
  ["no threads", "HAProxy"],
  ["keep_sessions", "pgbouncer"],
  ["no file", "pgbouncer"],
  ["connector", "other"],
  ["keep_sessions", "other keep_sessions"],
];

const STREAM_ROWS = 10_000;
const STREAM_ROW_BYTES = 60_000;

const selects = (clients: number): Load => ({
  unit: "transaction",
  units: "transactions",
  title: clients === 1 ? "1 client" : `${clients} clients`,
  clients,
  start: (server, directory) => startSelects(["-c", String(clients), server], directory),
});

const LOADS: Readonly<Record<string, Load>> = {
  "1": selects(1),
  "8": selects(8),
  "64": selects(64),
  connections: {
    unit: "connection",
    units: "connections",
    title: "8 clients, each transaction on a new connection",
    start: (server) => repeating(() => reconnect(server)),
  },
  bytes: {
    unit: "MB",
    units: "MB",
    title: `one COPY of ${(STREAM_ROWS * STREAM_ROW_BYTES) / 1e6} MB`,
    start: (server) => repeating(() => copyOut(server)),
  },
};

const HELP = `Usage: node scripts/run.mjs test/tools/bench/connector.ts [OPTIONS]

How fast do applications reach their primary: straight, through a connector (default, no threads, keep_sessions), through
HAProxy (mode tcp), and through pgbouncer (pool_mode = session)?
\`pgbench -S\` and one COPY run on each way by turns, on a dataservice of their own.
Each connector has priority over other processes.

  --runs N       measure everything so many times, and print the medians (default 20)
  --only LIST    of ${Object.keys(LOADS).join(",")}: the numbers are clients
  --tls          with SCRAM, and TLS on both sides of keep_sessions (client_tls = "require") and of pgbouncer. "no file" is
                 the same without password_file. The default connector passes TLS through.
  --beside PATH  against the connector of another checkout, after \`npm ci\` there
  --help         this text

  added latency   how much longer an answer takes than on the straight way
  processor       time that the proxy's process used, all its threads together

Needs Debian's packages postgresql-15, haproxy and pgbouncer.
`;

function repeating(run: () => Promise<number>): Runner {
  const rates: number[] = [];
  return { turn: async () => void rates.push(await run()), end: () => Promise.resolve(rates) };
}

async function reconnect(server: string): Promise<number> {
  const told = await runClient("pgbench", ["-S", "-n", "-c", "8", "-T", "1", "-C", server]);
  return Number(/^tps = ([\d.]+)/m.exec(told)?.[1]);
}

async function copyOut(server: string): Promise<number> {
  const rows = `select repeat('x', ${STREAM_ROW_BYTES}) from generate_series(1, ${STREAM_ROWS})`;
  const copy = `copy (${rows}) to stdout (format binary)`;
  const beganMs = performance.now();
  await runClient("psql", ["-X", "-o", "/dev/null", "-c", copy, server]);
  return (STREAM_ROWS * STREAM_ROW_BYTES) / 1_000 / (performance.now() - beganMs);
}

function serverAt(port: number, login: string): string {
  return `host=127.0.0.1 port=${port} dbname=postgres ${login}`;
}

/** Runs a program of PostgreSQL to its end, and returns what it says. */
async function runClient(program: string, words: string[]): Promise<string> {
  const { status, stdout, stderr } = await runToEnd(join(findPostgres().binDirectory, program), words);
  if (status !== 0) throw new Error(`${program} ${words.join(" ")}: exit status ${status}: ${stderr}`);
  return stdout;
}

async function measure(
  load: Load,
  { ways, login }: Ways,
  { runs, directory }: { runs: number; directory: string },
): Promise<Samples> {
  const all: (Way & { runner: Runner; usPerSecond: number[] })[] = [];
  for (const way of ways)
    all.push({ ...way, runner: await load.start(serverAt(way.port, login), directory), usPerSecond: [] });
  for (let run = 0; run < runs; run += 1) {
    // The order is reversed and rotated, because a way that follows itself, or always the same other, finds warmer caches.
    const start = Math.floor(run / 2) % all.length;
    const order = [...all.slice(start), ...all.slice(0, start)];
    for (const { pid, runner, usPerSecond } of run % 2 === 0 ? order : order.toReversed()) {
      const [beganUs, beganMs] = [processorUs(pid), performance.now()];
      await runner.turn();
      usPerSecond.push((1_000 * (processorUs(pid) - beganUs)) / (performance.now() - beganMs));
    }
  }
  const samples: Samples = new Map();
  for (const { name, runner, usPerSecond } of all) {
    const ofWay = (await runner.end()).map((perSecond, run) => ({
      perSecond,
      answerUs: (1e6 * (load.clients ?? Number.NaN)) / perSecond,
      processorUs: (usPerSecond[run] ?? 0) / perSecond,
    }));
    samples.set(name, ofWay);
  }
  return samples;
}

/** The processor time that all threads of a process have used so far. */
function processorUs(pid: number | null): number {
  if (pid === null) return 0;
  const threads = readdirSync(`/proc/${pid}/task`).map((thread) =>
    Number(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "ascii").split(" ")[0]),
  );
  return threads.reduce((sum, nanoseconds) => sum + nanoseconds, 0) / 1_000;
}

/** The samples of one load on each way, in the order of the runs. */
type Samples = Map<WayName, Sample[]>;

function rowsOf({ unit, units, title }: Load, samples: Samples): string[] {
  const medians = (of: (sample: Sample) => number) => [...samples.values()].map((ofWay) => median(ofWay.map(of)));
  const rowOf = rowsAcross([...samples.keys()]);
  const answers = medians(({ answerUs }) => answerUs);
  const addedMs = answers.map((us) => (us - (answers[0] ?? 0)) / 1_000);
  return [
    rowOf(
      `${title}: ${units} a second`,
      medians(({ perSecond }) => perSecond),
      0,
    ),
    ...(answers.some(Number.isNaN) ? [] : [rowOf(`${title}: added latency, ms`, [Number.NaN, ...addedMs.slice(1)], 3)]),
    rowOf(`${title}: processor for each ${unit}, µs`, [Number.NaN, ...medians((each) => each.processorUs).slice(1)], 0),
  ];
}

const rivalsAmong = (names: WayName[]) => RIVALS.filter((pair) => pair.every((name) => names.includes(name)));

const rowsAcross =
  (names: WayName[]) =>
  (title: string, figures: readonly number[], digits: number): string => {
    const of = (way: WayName): number => figures[names.indexOf(way)] ?? Number.NaN;
    const ratios = rivalsAmong(names).map(([own, rival]) => `${((of(own) / of(rival)) * 100).toFixed(0)} %`);
    const cells = figures.map((figure) => (Number.isNaN(figure) ? "" : figure.toFixed(digits)));
    return `| ${[title, ...cells, ...ratios].join(" | ")} |`;
  };

interface Options {
  runs: number;
  loads: Load[];
  tls: boolean;
  beside: string | undefined;
}

function optionsOf(args: string[]): Options | null {
  const { values } = parseArgs({
    args,
    options: {
      runs: { type: "string", default: "20" },
      only: { type: "string", default: Object.keys(LOADS).join(",") },
      tls: { type: "boolean", default: false },
      beside: { type: "string" },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) return null;
  const runs = Number(values.runs);
  if (!Number.isSafeInteger(runs) || runs < 1) throw new Error(`--runs ${values.runs}: use a whole number above 0`);
  const loads = values.only.split(",").map((name) => {
    const load = LOADS[name.trim()];
    if (!load) throw new Error(`--only: '${name}' is none of ${Object.keys(LOADS).join(", ")}`);
    return load;
  });
  return { runs, loads, tls: values.tls, beside: values.beside };
}

async function compare({ runs, loads, tls, beside }: Options): Promise<void> {
  buildAgent();
  const stage = await Stage.open(console.error);
  const end = (): void => void stage.end().then(() => process.exit(1));
  for (const name of ["SIGINT", "SIGTERM"] as const) process.once(name, end);
  try {
    const rex = beside && resolve(beside, "cli/rex.mjs");
    const ways = await (tls ? openEncryptedWays(stage, rex) : rex ? openWaysBeside(stage, rex) : openWays(stage));
    await runClient("pgbench", ["-i", "-q", serverAt(ways.ways[0]?.port ?? 0, ways.login)]);
    const rows: string[] = [];
    for (const load of loads) rows.push(...rowsOf(load, await measure(load, ways, { runs, directory: stage.tempdir })));
    const names = ways.ways.map(({ name }) => name);
    const head = ["", ...names, ...rivalsAmong(names).map((pair) => pair.join(" / "))];
    console.log([`| ${head.join(" | ")} |`, `|${"---|".repeat(head.length)}`, ...rows].join("\n"));
  } finally {
    await stage.end();
  }
}

// What Debian's packages of this version bring, pgbench among it.
useDebianPostgres();
const options = optionsOf(process.argv.slice(2));
if (options) await compare(options);
else process.stdout.write(HELP);
