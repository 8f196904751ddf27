/**
 * Where the time of an outage goes, by the coordinator's events and the writes of the application of `failover.ts`.
 * `node bench/failover-phases.ts [--runs N] [--engine postgres|mariadb|mysql] [--sync]`.
 */
import { randomInt } from "node:crypto";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { signal } from "../agent/os/processes.ts";
import { DATASERVICE, type RealCluster } from "../harness/cluster.ts";
import { median } from "../harness/figures.ts";
import { MARIADB } from "../harness/mariadb.ts";
import { MYSQL } from "../harness/mysql.ts";
import { Probe } from "../harness/probe.ts";
import { untilSwitched } from "../harness/scenarios/switch.ts";
import { POSTGRES } from "../harness/database.ts";
import { Stage } from "../harness/stage.ts";
import { processesIn } from "../harness/tempdir.ts";
import { until } from "../harness/until.ts";
import { buildAgent } from "./build-agent.ts";
import { Writer } from "./failover/writer.ts";

const WARM_UP_MS = { least: 1_200, most: 2_200 };
const PHASES = ["the reign has ended", "the successor is told", "the first write"];

/** Each ends the reign of `primary`, and returns a moment of the wall clock before which no outage has begun. */
const FAULTS: Record<string, (cluster: RealCluster, primary: string) => Promise<number>> = {
  "a killed server": async (cluster, primary) => {
    const pids = processesIn(join(cluster.directory, primary, "data"));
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
  const [primary] = cluster.servers;
  if (!primary) throw new Error("no servers");
  const [writer, probe] = [new Writer(cluster.servers, cluster.database), new Probe(cluster.servers, cluster.database)];
  try {
    await cluster.untilOnline();
    await writer.start(primary);
    await probe.start(primary.member);
    await pause(randomInt(WARM_UP_MS.least, WARM_UP_MS.most));
    const beganMs = await strike(cluster, primary.member);
    const first = await until("a write on the successor", { deadlineMs: 30_000, everyMs: 50 }, () => {
      const found = writer.acks.find(({ server }) => server !== primary.port);
      return found ? { found } : { missing: "none yet" };
    });
    const last = writer.acks.findLast(({ server }) => server === primary.port);
    const { events } = await cluster.client.events(DATASERVICE, 0);
    const moments = [
      Math.max(beganMs, performance.timeOrigin + (last?.ackedAtMs ?? 0)),
      events.findLast(({ kind }) => kind === "reign-ended")?.wallMs,
      events.findLast(({ kind, data }) => kind === "command-issued" && data["command"] === "promote")?.wallMs,
      performance.timeOrigin + first.ackedAtMs,
    ].map(Number);
    return PHASES.map((_, index) => Number(moments[index + 1]) - Number(moments[index]));
  } finally {
    await Promise.all([writer.stop(), probe.stop()]);
    await cluster.end();
  }
}

const { values } = parseArgs({
  options: {
    runs: { type: "string", default: "15" },
    engine: { type: "string", default: "postgres" },
    sync: { type: "boolean", default: false },
  },
});
const database = [POSTGRES, MARIADB, MYSQL].find(({ engine }) => engine === values.engine);
if (!database) throw new Error(`--engine ${values.engine}: use postgres, mariadb or mysql`);
const runs = Number(values.runs);
if (!Number.isSafeInteger(runs) || runs < 1) throw new Error(`--runs ${values.runs}: use a whole number above 0`);
process.env["INTERREX_POSTGRES_BIN"] ??= "/usr/lib/postgresql/15/bin";
buildAgent();
const stage = await Stage.open(console.error, database);
try {
  const found = Object.values(FAULTS).map((strike) => ({ strike, samples: [] as number[][] }));
  for (let run = 1; run <= runs; run += 1) {
    console.error(`run ${run} of ${runs}`);
    for (const { strike, samples } of found)
      samples.push(
        await measure(await stage.cluster({ create: { durability: values.sync ? "sync" : "async" } }), strike),
      );
  }
  const rows = PHASES.map((phase, index) =>
    [phase].concat(found.map(({ samples }) => `${median(samples.map((each) => Number(each[index]))).toFixed(0)} ms`)),
  );
  const head = ["until", ...Object.keys(FAULTS)];
  console.log([head, head.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n"));
} finally {
  await stage.end();
}
