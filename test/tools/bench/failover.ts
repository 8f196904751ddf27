/**
 * Compares failover systems on this machine: how long an application cannot write after its primary's server was killed,
 * its host crashed or froze, and during a switchover. Every system gets the same PostgreSQL and the same client, by turns.
 * The loaded ones (`failover/load.ts`), the pairs, and those named after MariaDB and MySQL, run only when `--only` names them.
 * Prints a line of JSON for each run, and a table at the end.
 *
 *     node test/tools/bench/failover.ts [--runs 10] [--only SYSTEM,...] [--scenario NAME,...] [--record FILE] [--chart FILE.svg]
 *
 * `--per-turn N` makes N runs in each turn, on the same servers where the system can recover.
 * `--before DIRECTORY` names a checkout of an earlier version, for the systems whose names end in `-before`.
 * `--record` keeps each run in a file, and continues from what is in it.
 * Needs Debian's packages postgresql-15, patroni, etcd-server and postgresql-15-repmgr.
 */
import { randomInt } from "node:crypto";
import { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { signal } from "../../../agent/os/processes.ts";
import { freezeAll, thawAll } from "../../support/harness/freeze.ts";
import {
  byServer,
  dualWrites,
  longestGapMs,
  lostNumbers,
  median,
  roundToTenths,
} from "../../support/harness/figures.ts";
import { type Database, POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { demoAccount } from "../../support/harness/postgres.ts";
import { MEMBERS } from "../../support/harness/pristine.ts";
import { Probe } from "../../support/harness/probe.ts";
import { Stage } from "../../support/harness/stage.ts";
import { clearDirectory } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { type Bar, chartOf } from "./failover/chart.ts";
import { startBare } from "./failover/bare.ts";
import { startBareBinlog } from "./failover/bare-binlog.ts";
import { startInterrex, startPair } from "./failover/interrex.ts";
import { Load, LOADED_SETTINGS, startLoadedServers } from "./failover/load.ts";
import { startPatroni } from "./failover/patroni.ts";
import { startRepmgr } from "./failover/repmgr.ts";
import { type Plan, processesOf, type Server, type System, untilReady } from "./failover/system.ts";
import { DirectApplication } from "./failover/writer.ts";
import { parseSelection, useDebianPostgres, parseWholeNumber } from "../../support/harness/options.ts";

const SCENARIOS = ["switchover", "server-killed", "host-crashed", "host-frozen"] as const;
type Scenario = (typeof SCENARIOS)[number];
const SCENARIO_TITLES: Readonly<Record<Scenario, string>> = {
  "server-killed": "the primary's server is killed",
  "host-crashed": "its whole host crashes",
  "host-frozen": "its whole host hangs",
  switchover: "planned switchover",
};

type Start = (stage: Stage, plan: Plan) => Promise<System>;

const ON_POSTGRES: Record<string, Start> = {
  interrex: (stage) => startInterrex(stage, "async"),
  "interrex-sync": (stage) => startInterrex(stage, "sync"),
  "interrex-no-firewall": (stage) => startInterrex(stage, "async", { leaseFirewall: "off" }),
  patroni: (_, plan) => startPatroni(plan, "default"),
  "patroni-fastest": (_, plan) => startPatroni(plan, "fastest"),
  repmgr: (_, plan) => startRepmgr(plan, "default"),
  "repmgr-fastest": (_, plan) => startRepmgr(plan, "fastest"),
  bare: (_, plan) => startBare(plan),
};
const BINLOG_DATABASES = [MARIADB, MYSQL];
const SYSTEMS: Record<string, Start> = {
  ...ON_POSTGRES,
  "interrex-loaded": (stage) => startInterrex(stage, "async", { startServers: startLoadedServers }),
  "interrex-pair": startPair,
  "patroni-fastest-loaded": (_, plan) => startPatroni(plan, "fastest", LOADED_SETTINGS),
};
for (const database of BINLOG_DATABASES) {
  SYSTEMS[database.engine] = (stage) => startInterrex(stage, "async");
  SYSTEMS[`${database.engine}-sync`] = (stage) => startInterrex(stage, "sync");
  SYSTEMS[`${database.engine}-pair`] = startPair;
  SYSTEMS[`${database.engine}-bare`] = (_, plan) => startBareBinlog(plan, database);
}

for (const name of ["interrex", ...BINLOG_DATABASES.map(({ engine }) => engine)]) {
  SYSTEMS[`${name}-before`] = (stage) => startInterrex(stage, "async", versionBefore());
  SYSTEMS[`${name}-sync-before`] = (stage) => startInterrex(stage, "sync", versionBefore());
}

function versionBefore(): { agentRex: string; coordinatorRex: string } {
  if (values.before === undefined) throw new Error("--before: name a checkout of that version, after `npm ci` in it");
  const rex = resolve(values.before, "cli", "rex.mjs");
  return { agentRex: rex, coordinatorRex: rex };
}

function databaseOf(system: string): Database {
  return BINLOG_DATABASES.find(({ engine }) => system.startsWith(engine)) ?? POSTGRES;
}

/** Nothing looks after a bare server's host. */
const BARE_SCENARIOS = new Set<Scenario>(["server-killed", "switchover"]);

/** A fault comes at a random moment between two looks of a system. */
const WARM_UP_MS = { least: 2_000, most: 4_000 };
const RECOVERY_MS = 180_000;
const AFTER_MS = 3_000;
/** A peer's reactions take seconds. In a series without one, every run waits less. */
const BRIEF_MS = 1_000;
const POLL_EVERY_MS = 20;
/** A search for processes holds the client up, so it waits until the fast failovers are over. */
const FIND_AGAIN_MS = 1_000;

const USAGE = `Usage: node test/tools/bench/failover.ts [--runs N] [--only SYSTEM,...] [--scenario NAME,...] [--record FILE]
                              [--chart FILE.svg] [--per-turn N] [--before DIRECTORY]

Systems:   ${Object.keys(SYSTEMS).join("; ")}
Scenarios: ${SCENARIOS.join(", ")}
`;

interface Figures {
  system: string;
  scenario: Scenario;
  outageMs: number;
  acked: number;
  /** Acknowledged writes that the last primary does not hold. */
  lost: number;
  /** Writes that one server acknowledged after another had taken over. */
  secondWriter: number;
}

/** Starts a system, and measures the first of these scenarios; also those after it, as long as it can recover. */
async function* visit(stage: Stage, name: string, wanted: readonly Scenario[]): AsyncGenerator<Figures> {
  const directory = join(stage.tempdir, "compared");
  mkdirSync(directory, { mode: 0o711 });
  const { binDirectory } = databaseOf(name).prepare();
  const system = await SYSTEMS[name]!(stage, { directory, binDirectory, account: await demoAccount() });
  try {
    for (const [index, scenario] of wanted.entries()) {
      yield await measure(system, name, scenario);
      if (!system.recover || scenario.startsWith("host-") || index === wanted.length - 1) return;
      await system.recover();
    }
  } finally {
    await system.end();
    await clearDirectory(directory, { files: [], segments: [] });
  }
}

async function measure(system: System, name: string, scenario: Scenario): Promise<Figures> {
  const database = databaseOf(name);
  const writer = new DirectApplication(system.servers, database);
  const probe = new Probe(system.servers, database);
  const load = new Load();
  const isBrief = !systems.some((each) => /^(?:patroni|repmgr)/.test(each));
  try {
    const primary = await untilReady(system, database);
    await writer.start(serverOf(system, primary));
    if (name.endsWith("-loaded")) await load.start(serverOf(system, primary).port);
    await probe.start(primary);
    await pause(randomInt(WARM_UP_MS.least, WARM_UP_MS.most) - (isBrief ? BRIEF_MS : 0));
    const beganMs = await strike(scenario, system, primary);
    const struckMs = performance.now();
    await until(
      "the next acknowledged write",
      { deadlineMs: RECOVERY_MS, everyMs: POLL_EVERY_MS },
      () => (writer.acks.at(-1)?.sentAtMs ?? 0) > struckMs,
    );
    await pause(isBrief ? BRIEF_MS : AFTER_MS);
    if (scenario === "host-frozen") {
      thawAll(processesOf(system, primary, { serverOnly: false }));
      await pause(AFTER_MS);
    }
    const endedMs = performance.now();
    await Promise.all([writer.stop(), probe.stop()]);
    const last = system.servers.find(({ port }) => port === writer.acks.at(-1)?.server);
    if (!last) throw new Error("no server has acknowledged the last write");
    // An answer that the client reads after the fault was sent before it, and does not shorten the outage.
    const acks = writer.acks.map((ack) =>
      ack.sentAtMs < beganMs ? { ...ack, ackedAtMs: Math.min(ack.ackedAtMs, beganMs) } : ack,
    );
    return {
      system: name,
      scenario,
      outageMs: roundToTenths(longestGapMs(acks, { sinceMs: beganMs - 100, untilMs: endedMs })),
      acked: writer.acks.length,
      lost: lostNumbers(writer.acks, await writer.present(last)).length,
      secondWriter: dualWrites(byServer(writer.acks)).length + probe.dualWrites().length,
    };
  } finally {
    await Promise.all([writer.stop(), probe.stop(), load.stop()]);
  }
}

/** Returns when the fault began. */
async function strike(scenario: Scenario, system: System, primary: string): Promise<number> {
  const victims = () => processesOf(system, primary, { serverOnly: scenario === "server-killed" });
  // To find them takes several milliseconds, which would count in the short outage after a kill.
  const found = victims();
  await pause(POLL_EVERY_MS);
  const beganMs = performance.now();
  if (scenario === "switchover") await system.switchOver(primary, MEMBERS.find((member) => member !== primary) ?? "");
  else if (scenario === "host-frozen") await freezeAll(`freezing ${primary}`, victims);
  else await killAll(found, victims);
  return beganMs;
}

/** The server may have started another process since they were found. */
async function killAll(found: readonly number[], findAgain: () => number[]): Promise<void> {
  for (const pid of found) signal(pid, "SIGKILL");
  await pause(FIND_AGAIN_MS);
  await until("the end of all processes", { deadlineMs: RECOVERY_MS, everyMs: POLL_EVERY_MS }, () => {
    const pids = findAgain();
    for (const pid of pids) signal(pid, "SIGKILL");
    return pids.length === 0 || notYet(pids.join());
  });
}

function serverOf({ servers }: System, member: string): Server {
  const server = servers.find((each) => each.member === member);
  if (!server) throw new Error(`no server of ${member}`);
  return server;
}

interface Summary {
  scenario: Scenario;
  system: string;
  runs: number;
  medianS: number;
  longestS: number;
  lost: number;
  secondWriter: number;
}

/** One for each scenario and system that was measured. */
function summariesOf(figures: readonly Figures[]): Summary[] {
  const byEngine = [POSTGRES, ...BINLOG_DATABASES].flatMap((database) =>
    Object.keys(SYSTEMS).filter((system) => databaseOf(system) === database),
  );
  return SCENARIOS.flatMap((scenario) =>
    byEngine.flatMap((system) => {
      const own = figures.filter((each) => each.system === system && each.scenario === scenario);
      if (own.length === 0) return [];
      const outages = own.map(({ outageMs }) => outageMs / 1_000);
      return [
        {
          scenario,
          system,
          runs: own.length,
          medianS: median(outages),
          longestS: Math.max(...outages),
          lost: own.reduce((total, { lost }) => total + lost, 0),
          secondWriter: own.reduce((total, { secondWriter }) => total + secondWriter, 0),
        },
      ];
    }),
  );
}

function tableOf(summaries: readonly Summary[]): string {
  const head = [
    "scenario",
    "system",
    "runs",
    "median",
    "times Interrex's",
    "longest",
    "lost writes",
    "second writer's writes",
  ];
  const rows = summaries.map(({ scenario, system, runs, medianS, longestS, lost, secondWriter }) => {
    const [middle, longest] = [medianS, longestS].map((seconds) => `${seconds.toFixed(2)} s`);
    const reference = databaseOf(system) === POSTGRES ? "interrex" : databaseOf(system).engine;
    const own = summaries.find((each) => each.scenario === scenario && each.system === reference);
    const ratio = own ? (medianS / own.medianS).toFixed(2) : "";
    return [SCENARIO_TITLES[scenario], titleOf(system), runs, middle, ratio, longest, lost, secondWriter].join(" | ");
  });
  return [head.join(" | "), head.map(() => "---").join(" | "), ...rows].map((row) => `| ${row} |`).join("\n");
}

function barsOf(summaries: readonly Summary[]): Bar[] {
  return summaries.map(({ scenario, system, medianS }) => ({
    group: SCENARIO_TITLES[scenario],
    label: titleOf(system),
    seconds: medianS,
    isOwn: !/patroni|repmgr|bare|before/.test(system),
  }));
}

function titleOf(system: string): string {
  const { title } = databaseOf(system);
  return system
    .replace(/^(?:\w+-)?bare$/, `${title} alone`)
    .replace(/^(?:interrex|mariadb|mysql)/, `Interrex on ${title}`)
    .replace("patroni", "Patroni")
    .replace("-no-firewall", ", no lease firewall")
    .replace("-before", ", earlier version")
    .replace("-loaded", ", at work")
    .replace("-pair", ", the recommended pair")
    .replace("-sync", ", synchronous")
    .replace("-fastest", ", fastest settings");
}

function recorded(file: string): Figures[] {
  if (!existsSync(file)) return [];
  const lines = readFileSync(file, "utf8").split("\n").filter(Boolean);
  return lines.map((line): Figures => JSON.parse(line) as Figures);
}

const { values } = parseArgs({
  options: {
    runs: { type: "string", default: "10" },
    "per-turn": { type: "string", default: "1" },
    only: { type: "string" },
    scenario: { type: "string" },
    record: { type: "string" },
    chart: { type: "string" },
    before: { type: "string" },
    help: { type: "boolean", default: false },
  },
});
if (values.help) {
  process.stdout.write(USAGE);
  process.exit(0);
}
const [runs, perTurn] = [parseWholeNumber("runs", values.runs), parseWholeNumber("per-turn", values["per-turn"])];
const systems = parseSelection(values.only ?? Object.keys(ON_POSTGRES).join(), Object.keys(SYSTEMS));
const scenarios = parseSelection(values.scenario, SCENARIOS);
useDebianPostgres();
buildAgent();
const stages = new Map<Database, Stage>();
for (const database of new Set(systems.map(databaseOf)))
  stages.set(database, await Stage.open(console.error, database));
const endStages = (): Promise<unknown> => Promise.all([...stages.values()].map((stage) => stage.end()));
const figures = values.record ? recorded(values.record) : [];
const end = (): void => void endStages().then(() => process.exit(1));
for (const name of ["SIGINT", "SIGTERM"] as const) process.once(name, end);

/** Each scenario as often as a system must still go through it, to have so many runs. */
function dueOf(name: string, times: number): Scenario[] {
  const countOf = (scenario: Scenario): number =>
    figures.filter((each) => each.system === name && each.scenario === scenario).length;
  return scenarios
    .filter((each) => !name.endsWith("bare") || BARE_SCENARIOS.has(each))
    .flatMap((each) => Array.from({ length: times - countOf(each) }, () => each));
}

try {
  for (let done = 0; done < runs; done += perTurn) {
    const run = Math.min(runs, done + perTurn);
    while (systems.some((name) => dueOf(name, run).length > 0)) {
      for (const name of systems.filter((each) => dueOf(each, run).length > 0)) {
        for await (const result of visit(stages.get(databaseOf(name))!, name, dueOf(name, run))) {
          figures.push(result);
          console.log(JSON.stringify(result));
          if (values.record) appendFileSync(values.record, `${JSON.stringify(result)}\n`);
        }
      }
    }
  }
} finally {
  const summaries = summariesOf(figures);
  console.log(tableOf(summaries));
  if (values.chart) writeFileSync(values.chart, chartOf("Median time without writes", barsOf(summaries)));
  await endStages();
}
