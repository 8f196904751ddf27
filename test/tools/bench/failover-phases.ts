/**
 * Where the time of an outage goes, by the coordinator's events and the writes of the application of `failover.ts`.
 * `node test/tools/bench/failover-phases.ts [--runs N] [--engine postgres|mariadb|mysql] [--sync] [--loaded]`. All runs use the same servers.
 */
import { randomInt } from "node:crypto";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { signal } from "../../../agent/os/processes.ts";
import { DATASERVICE, MANY_FAILOVERS, type RealCluster } from "../../support/harness/cluster.ts";
import { median } from "../../support/harness/figures.ts";
import { Probe } from "../../support/harness/probe.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { Stage } from "../../support/harness/stage.ts";
import { listProcessesInDirectory } from "../../support/harness/tempdir.ts";
import { until } from "../../support/harness/until.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { recover } from "./failover/interrex.ts";
import { Load, startLoadedServers } from "./failover/load.ts";
import { DirectApplication } from "./failover/writer.ts";
import { parseEngineOption, parseWholeNumber } from "../../support/harness/options.ts";

const WARM_UP_MS = { least: 1_200, most: 2_200 };
const PHASES = ["the reign has ended", "the successor is told", "the first write"];

/** Each ends the reign of `primary`, and returns a moment of the wall clock before which no outage has begun. */
const FAULTS: Record<string, (cluster: RealCluster, primary: string) => Promise<number>> = {
  "a killed server": async (cluster, primary) => {
    const pids = listProcessesInDirectory(join(cluster.directory, primary, "data"));
    const beganMs = Date.now();
    for (const pid of pids) signal(pid, "SIGKILL");
    return beganMs;
  },
  "a switch": async (cluster) => {
    const beganMs = Date.now();
    await untilSwitched(cluster, (await cluster.client.command(DATASERVICE, { command: "switch" })).op);
    return beganMs;
  },
};

/** How many milliseconds each of `PHASES` took. */
async function measure(cluster: RealCluster, strike: (typeof FAULTS)[string]): Promise<number[]> {
  const status = await cluster.untilOnline();
  const primary = cluster.servers.find(({ member }) => member === status.primary);
  if (!primary) throw new Error("no primary");
  const load = new Load();
  const [writer, probe] = [
    new DirectApplication(cluster.servers, cluster.database),
    new Probe(cluster.servers, cluster.database),
  ];
  try {
    if (values.loaded) await load.start(primary.port);
    await writer.start(primary);
    await probe.start(primary.member);
    await pause(randomInt(WARM_UP_MS.least, WARM_UP_MS.most));
    const { last: since } = await cluster.client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
    const beganMs = await strike(cluster, primary.member);
    const first = await until("a write on the successor", { deadlineMs: 30_000, everyMs: 50 }, () => {
      const found = writer.acks.find(({ server }) => server !== primary.port);
      return found ? found : null;
    });
    const { events } = await cluster.client.events(DATASERVICE, since);
    // In a switch new connections wait from the savepoint on, while some sessions still write.
    const moments = [
      events.findLast(({ kind }) => kind === "savepoint-created")?.wallMs ?? beganMs,
      events.findLast(({ kind }) => kind === "reign-ended")?.wallMs,
      events.findLast(({ kind, data }) => kind === "command-issued" && data["command"] === "promote")?.wallMs,
      performance.timeOrigin + first.ackedAtMs,
    ].map(Number);
    return PHASES.map((_, index) => Number(moments[index + 1]) - Number(moments[index]));
  } finally {
    await Promise.all([writer.stop(), probe.stop(), load.stop()]);
  }
}

const { values } = parseArgs({
  options: {
    runs: { type: "string", default: "15" },
    engine: { type: "string", default: "postgres" },
    loaded: { type: "boolean", default: false },
    sync: { type: "boolean", default: false },
  },
});
const database = parseEngineOption(values.engine);
if (values.loaded && database !== POSTGRES) throw new Error(`--loaded with --engine ${values.engine}: use postgres`);
const runs = parseWholeNumber("runs", values.runs);
buildAgent();
const stage = await Stage.open(console.error, database);
try {
  const cluster = await stage.cluster({
    create: { durability: values.sync ? "sync" : "async", settings: MANY_FAILOVERS },
    ...(values.loaded && { startServers: startLoadedServers }),
  });
  const found = Object.values(FAULTS).map((strike) => ({ strike, samples: [] as number[][] }));
  for (let run = 1; run <= runs; run += 1) {
    console.error(`run ${run} of ${runs}`);
    for (const { strike, samples } of found) {
      samples.push(await measure(cluster, strike));
      await recover(cluster);
    }
  }
  const rows = PHASES.map((phase, index) =>
    [phase].concat(found.map(({ samples }) => `${median(samples.map((each) => Number(each[index]))).toFixed(0)} ms`)),
  );
  const head = ["until", ...Object.keys(FAULTS)];
  console.log([head, head.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n"));
} finally {
  await stage.end();
}
