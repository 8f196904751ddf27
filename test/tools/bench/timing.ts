/**
 * Measures the sets of `set timing`. `distant` has 150 ms to its coordinator and back.
 *
 *   node test/tools/bench/timing.ts lost-host [--runs N] [--scenario freeze-primary]   the outage, alternating; also kill-primary, switch
 *   node test/tools/bench/timing.ts busy [--minutes N] [--load N]                      needless failovers beside spinning processes
 *
 * `--only fast,default` chooses sets. `--sync` and `--no-firewall` change the dataservices.
 */
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { TIMING_NAMES, TIMINGS, type TimingName } from "#shared/domain/timing.ts";
import { raisePriority, resetPriority } from "../../../agent/os/priority.ts";
import { OwnedChild } from "../../support/harness/child.ts";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE, HOLD_TIMEOUT_MS, type RealCluster } from "../../support/harness/cluster.ts";
import { withClient } from "../../support/harness/database.ts";
import { lostNumbers, median } from "../../support/harness/figures.ts";
import { runScenario } from "../../support/harness/scenarios/scenario.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { atDistance } from "./timing/distance.ts";

const ROUND_TRIP_MS = 150;
const SCENARIOS = ["crash-primary", "freeze-primary", "kill-primary", "switch"] as const;
/** After any event, agents poll each second for a while. */
const SETTLE_MS = 8_000;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    runs: { type: "string", default: "8" },
    scenario: { type: "string", default: "crash-primary" },
    minutes: { type: "string", default: "30" },
    load: { type: "string", default: "20" },
    sync: { type: "boolean", default: false },
    "no-firewall": { type: "boolean", default: false },
    only: { type: "string", default: TIMING_NAMES.join() },
  },
});
const timings = TIMING_NAMES.filter((name) => values.only.split(",").includes(name));

buildAgent();
/** The clusters of one stage share their ports. */
const stages = new Map<TimingName, Stage>();
const clusters: RealCluster[] = [];
try {
  await (positionals[0] === "busy" ? measureBusy() : measureLostHost());
} finally {
  for (const stage of stages.values()) await stage.end();
}

async function start(timing: TimingName): Promise<RealCluster> {
  const stage = stages.get(timing) ?? (await Stage.open(console.error));
  stages.set(timing, stage);
  const cluster = await stage.cluster({
    create: { settings: TIMINGS[timing], durability: values.sync ? "sync" : "async" },
    leaseFirewall: values["no-firewall"] ? "off" : "auto",
  });
  clusters.push(cluster);
  await cluster.untilOnline();
  if (timing === "distant") {
    const url = await atDistance(cluster.coordinator.url, ROUND_TRIP_MS);
    for (const host of cluster.hosts.values()) await host.reachCoordinatorAt(url);
    // The status cannot tell whether it rests on a poll from before the restart.
    await pause(3 * TIMINGS.distant.pollMs);
    await until("the connector", { deadlineMs: 60_000, everyMs: 200 }, () =>
      withClient(
        cluster.database,
        { port: cluster.connectorPort, deadlineMs: HOLD_TIMEOUT_MS },
        async () => true,
      ).catch((error: unknown) => notYet(String(error))),
    );
  }
  return cluster;
}

async function measureLostHost(): Promise<void> {
  const scenario = SCENARIOS.find((each) => each === values.scenario);
  if (!scenario) throw new Error(`--scenario is '${values.scenario}': give one of ${SCENARIOS.join(", ")}`);
  const outages = new Map(timings.map((timing): [TimingName, number[]] => [timing, []]));
  for (let run = 0; run < Number(values.runs); run += 1) {
    for (const [timing, times] of outages) {
      const cluster = await start(timing);
      // A coordinator suspects nobody before it has run for a lease.
      await pause((values.sync ? TIMINGS[timing].ttlMs : SETTLE_MS) + Math.random() * TIMINGS[timing].pollMs);
      const { figures, timeline } = await runScenario(scenario, cluster);
      await cluster.end();
      console.error(JSON.stringify({ timing, ...figures, timeline }));
      times.push(figures.outageMs);
    }
  }
  for (const [timing, times] of outages)
    console.log(JSON.stringify({ timing, runs: times.length, medianMs: median(times), maxMs: Math.max(...times) }));
}

async function measureBusy(): Promise<void> {
  const seconds = Math.round(Number(values.minutes) * 60);
  const reports: (() => Promise<object>)[] = [];
  for (const timing of timings) reports.push(await watch(timing, await start(timing)));
  // Each in a session of its own, as a kernel may share the processor out by session.
  for (let count = 0; count < Number(values.load); count += 1) {
    const args = ["-c", `while ((SECONDS < ${seconds})); do :; done`];
    const spinner = {
      name: "a spinner",
      command: "bash",
      args,
      cwd: clusters[0]?.directory ?? "/",
      logFile: "/dev/null",
    };
    resetPriority((await OwnedChild.start(spinner)).pid);
  }
  // This process is the network of `distant`.
  raisePriority();
  for (let left = seconds; left > 0; left -= 60) {
    const epochs = await Promise.all(clusters.map(async (cluster) => (await cluster.status()).epoch));
    console.error(`${left} s left; epochs: ${epochs.join(", ")}`);
    await pause(Math.min(60, left) * 1_000);
  }
  for (const report of reports) console.log(JSON.stringify(await report()));
}

/** Lets clients write. The returned function stops them, and counts. */
async function watch(timing: TimingName, cluster: RealCluster): Promise<() => Promise<object>> {
  const { connectorPort, client } = cluster;
  await client.changeSettings(DATASERVICE, { autoRejoin: true });
  const clients = new WritingClients({ connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS, everyMs: 500 });
  await clients.start();
  const { epoch } = await cluster.status();
  return async () => {
    await clients.stop();
    const { perWrite, kept } = clients;
    return {
      timing,
      failovers: (await cluster.status()).epoch - epoch,
      acked: clients.ackCount,
      lost: lostNumbers([...perWrite.acks, ...kept.acks], await clients.present()).length,
      errors: [...perWrite.errors, ...kept.errors].map(({ message }) => message),
    };
  };
}
