/** Switches or failovers in a row on the same servers, for clients of a connector with `keep_sessions`: see `--help`. */
import { resolve } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { DATASERVICE, MANY_FAILOVERS, type RealCluster } from "../../support/harness/cluster.ts";
import { median } from "../../support/harness/figures.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { IdleSessions, workloadWriter } from "../../support/harness/workload/clients.ts";
import { Workload } from "../../support/harness/workload/jobs.ts";
import { startWorkloadCluster } from "../../support/harness/workload/servers.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { parseEngineOption, parseWholeNumber } from "../../support/harness/options.ts";

const BUSY_CLIENTS = 4;
/** How long the clients write, and the crowd is idle, before each run. */
const LEAD_MS = 1_500;
const RECOVERY_MS = 600_000;

const HELP = `Usage: node scripts/run.mjs test/tools/bench/switches.ts [OPTIONS]

How long do clients pause in a switch, beside so many idle sessions that are kept too? And is any switch undone, or any
session cut? ${BUSY_CLIENTS} clients write every 10 ms, and another connects for each write. A pause is the longest wait for an answer.
Each setup has a dataservice of its own, and they take turns.

  --engine NAME     postgres (default), mariadb or mysql
  --setup WORDS     may be repeated (default: sessions=50, and sessions=1000). With commas between:
                      sessions=N   so many idle sessions (default 0, at most 1000)
                      members=N    2 or 3 (default 3)
                      work         the database at work, with a dirty cache, and without its bulk loads
                      from=PATH    agents and coordinator of another checkout, after \`npm ci\` there
  --sessions LIST   short for one setup with each of these numbers of sessions
  --runs N          so many switches of each setup (default 20)
  --kills N         and then so many failovers, after SIGKILL to the primary's server (default 0)
  --sync            with synchronous durability
  --restart-every N restart the target of every Nth switch, right before it
  --help            this text
`;

type Act = "switch" | "kill";

interface Sample {
  act: Act;
  busyS: number;
  newS: number;
  /** Until the command has ended and all members are ONLINE; null if it was undone. */
  wholeS: number | null;
  errors: number;
  cut: number;
}

interface Setup {
  name: string;
  cluster: RealCluster;
  crowd: IdleSessions;
  hasData: boolean;
  samples: Sample[];
}

async function setUp(name: string): Promise<Setup> {
  const words = Object.fromEntries(name.split(",").map((word) => `${word}=`.split("="))) as Record<string, string>;
  const { sessions = "0", members = "3", work, from, ...unknown } = words;
  if (Object.keys(unknown).length > 0) throw new Error(`--setup ${name}: --help lists the words`);
  const [hasData, rex] = [work !== undefined, from && resolve(from, "cli/rex.mjs")];
  const stage = await Stage.open(console.error, database);
  stages.push(stage);
  const cluster = await startWorkloadCluster(stage, {
    hasData,
    count: parseWholeNumber("setup members", members, 2),
    create: { durability: values.sync ? "sync" : "async", settings: { ...MANY_FAILOVERS, autoRebuild: true } },
    ...(rex && { agentRex: rex, coordinatorRex: rex }),
  });
  const crowd = new IdleSessions(cluster, {
    size: parseWholeNumber("setup sessions", sessions, 0),
    hasTenants: hasData,
  });
  await crowd.replenish();
  return { name, cluster, crowd, hasData, samples: [] };
}

/** Resolves with the seconds that it took; null if it was undone. */
async function carryOut(cluster: RealCluster, act: Act, restartsTarget: boolean): Promise<number | null> {
  const { primary, epoch } = await cluster.untilOnline();
  const members = cluster.servers.map(({ member }) => member);
  const to = members[(members.indexOf(primary ?? "") + 1) % members.length] ?? "";
  if (restartsTarget) {
    const { status, stderr } = await cluster.rex(["datasource", to, "restart", "--yes"]);
    if (status !== 0) throw new Error(`the restart of ${to} failed: ${stderr}`);
  }
  const beganMs = performance.now();
  if (act === "kill") {
    await cluster.host(primary ?? "").kill();
    await cluster.untilPrimary({ afterEpoch: epoch });
  } else {
    const { op } = await cluster.client.command(DATASERVICE, { command: "switch", to });
    if (!(await untilSwitched(cluster, op).catch((error: Error) => console.error(error.message)))) return null;
  }
  await cluster.untilOnline(() => [], RECOVERY_MS);
  return (performance.now() - beganMs) / 1_000;
}

function untilCaughtUp(cluster: RealCluster): Promise<true> {
  return until("replicas without lag", { deadlineMs: RECOVERY_MS, everyMs: 100 }, async () => {
    const { datasources, operation } = await cluster.untilSettled();
    const isLate = datasources.some(({ latencyMs }) => (latencyMs ?? 0) > 100);
    return !(isLate || operation) || notYet(JSON.stringify(datasources));
  });
}

async function measure({ cluster, crowd, hasData }: Setup, act: Act, restartsTarget: boolean): Promise<Sample> {
  const work = hasData ? new Workload(cluster) : null;
  await work?.dirtyCache();
  await untilCaughtUp(cluster);
  work?.startRoutine();
  const writers = Array.from({ length: BUSY_CLIENTS + 1 }, (_, index) =>
    workloadWriter(cluster, { reconnects: index === 0 }),
  );
  const longestWaits = () => Promise.all(writers.map(async (each) => (await each.longestWaitMs()) / 1_000));
  await pause(LEAD_MS);
  await longestWaits();
  const wholeS = await carryOut(cluster, act, restartsTarget);
  const [newS = 0, ...busy] = await longestWaits();
  await Promise.all([work?.stop(), ...writers.map((each) => each.stop({ isUrgent: true }))]);
  const errors = writers.flatMap((each) => each.errors).length;
  return { act, busyS: Math.max(...busy), newS, wholeS, errors, cut: await crowd.replenish() };
}

function rowOf(name: string, samples: Sample[]): string {
  const done = samples.filter(({ wholeS }) => wholeS !== null);
  const of = (key: "busyS" | "newS" | "wholeS") => done.map((sample) => sample[key] ?? 0);
  const sum = (key: "errors" | "cut") => samples.reduce((total, sample) => total + sample[key], 0);
  const times = [median(of("busyS")), Math.max(...of("busyS")), median(of("newS")), median(of("wholeS"))];
  const cells = [name, samples[0]?.act, samples.length, ...times.map((each) => `${each.toFixed(2)} s`)];
  return `| ${[...cells, samples.length - done.length, sum("errors"), sum("cut")].join(" | ")} |`;
}

const { values } = parseArgs({
  options: {
    engine: { type: "string", default: "postgres" },
    setup: { type: "string", multiple: true },
    sessions: { type: "string", default: "50,1000" },
    runs: { type: "string", default: "20" },
    kills: { type: "string", default: "0" },
    sync: { type: "boolean", default: false },
    "restart-every": { type: "string", default: "0" },
    help: { type: "boolean", default: false },
  },
});
if (values.help) {
  process.stdout.write(HELP);
  process.exit(0);
}
const database = parseEngineOption(values.engine);
const runs: Record<Act, number> = {
  switch: parseWholeNumber("runs", values.runs, 0),
  kill: parseWholeNumber("kills", values.kills, 0),
};
const restartEvery = parseWholeNumber("restart-every", values["restart-every"], 0);
buildAgent();
const stages: Stage[] = [];
const endAll = () => Promise.all(stages.map((stage) => stage.end()));
for (const name of ["SIGINT", "SIGTERM"] as const) process.once(name, () => void endAll().then(() => process.exit(1)));
try {
  const setups: Setup[] = [];
  for (const name of values.setup ?? values.sessions.split(",").map((count) => `sessions=${count}`))
    setups.push(await setUp(name));
  const head =
    "| setup | act | runs | pause: median | longest | of a new connection | until all are ONLINE | undone | errors | sessions cut |";
  const rows = [head, head.replaceAll(/[^|]+/g, "---")];
  for (const act of (["switch", "kill"] as const).filter((each) => runs[each] > 0)) {
    for (let run = 0; run < runs[act]; run += 1)
      for (const setup of setups) {
        const sample = await measure(setup, act, restartEvery > 0 && run % restartEvery === 0);
        setup.samples.push(sample);
        console.error(`run ${run + 1} of ${runs[act]}: ${rowOf(setup.name, [sample])}`);
      }
    rows.push(...setups.map(({ name, samples }) => rowOf(name, samples.splice(0))));
  }
  console.log(rows.join("\n"));
} finally {
  await endAll();
}
