/**
 * What a restart of the primary's agent costs: its processor time until it sends its first poll, and at rest the memory
 * of each process. `npm run -s bench:agent-start -- [--runs N] [--rest SECONDS] [--spinners N] [--engine NAME]
 * [--beside PATH]`. The last names another checkout, whose agents take turns with this one's.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { connect, createServer, type AddressInfo, type Server } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { FIRST_PRIMARY, ROUTER, type RealCluster } from "../../support/harness/cluster.ts";
import { median } from "../../support/harness/figures.ts";
import type { RealHost } from "../../support/harness/host.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { endedChildrenSeconds, TICKS_PER_SECOND } from "./load/processes.ts";
import { REX } from "../../support/harness/rex.ts";
import { parseEngineOption } from "../../support/harness/options.ts";
import { resolve } from "node:path";

const { values } = parseArgs({
  options: {
    engine: { type: "string", default: "postgres" },
    beside: { type: "string" },
    runs: { type: "string", default: "20" },
    rest: { type: "string", default: "60" },
    /** How many processes want all of a processor meanwhile. */
    spinners: { type: "string", default: "0" },
  },
});
const [runs, restS, spinnerCount] = [Number(values.runs), Number(values.rest), Number(values.spinners)];
const BETWEEN_MS = 1_000;
const GUARDIAN_MS = 30_000;

interface Start {
  ownMs: number;
  childrenMs: number;
  wallMs: number;
}

buildAgent();
const checkouts = [REX, ...(values.beside ? [resolve(values.beside, "cli/rex.mjs")] : [])];
const stages: Stage[] = [];
const spin = () => spawn(process.execPath, ["-e", "for (;;);"], { stdio: "ignore", detached: true });
let spinners: ReturnType<typeof spin>[] = [];
const endSpinners = () => spinners.splice(0).forEach((spinner) => spinner.kill("SIGKILL"));
try {
  const setups = [];
  for (const rex of checkouts) setups.push(await setUp(rex));
  spinners = Array.from({ length: spinnerCount }, spin);
  for (let run = 0; run < runs; run += 1)
    for (const { cluster, host, relay, starts } of setups) {
      await cluster.untilOnline();
      await pause(BETWEEN_MS);
      starts.push(await restart(host, relay));
    }
  for (const { rex, host, starts } of setups) {
    console.log(rex);
    tellStarts(starts, await restartGuardian(host));
  }
  endSpinners();
  await pause(restS * 1_000);
  for (const { rex, cluster } of setups) tellMemory(rex, cluster);
} finally {
  endSpinners();
  for (const stage of stages) await stage.end();
}
process.exit(0);

/** db3 has backups. */
async function setUp(rex: string) {
  const stage = await Stage.open(() => {}, parseEngineOption(values.engine));
  stages.push(stage);
  const cluster = await stage.cluster({ agentRex: rex });
  await cluster.untilOnline();
  await cluster.host("db3").replaceServer({ more: { backup_tool: "command", backup_command: "true" } });
  const host = cluster.host(FIRST_PRIMARY);
  const relay = await openRelay(Number(new URL(cluster.coordinator.url).port));
  await host.reachCoordinatorAt(`http://127.0.0.1:${relay.port}`);
  return { rex, cluster, host, relay, starts: [] as Start[] };
}

interface Relay {
  port: number;
  server: Server;
  /** Called before the first bytes of each connection are passed on. */
  onFirstBytes: () => void;
}

/** A relay between the agent and the coordinator. An agent whose poll arrives here waits, and uses no processor. */
async function openRelay(coordinatorPort: number): Promise<Relay> {
  const server = createServer({ noDelay: true }, (socket) => {
    const onward = connect({ port: coordinatorPort, host: "127.0.0.1", noDelay: true });
    socket.once("data", () => relay.onFirstBytes());
    socket.pipe(onward).pipe(socket);
    socket.on("error", () => onward.destroy());
    onward.on("error", () => socket.destroy());
  });
  const relay: Relay = { port: 0, server, onFirstBytes: () => {} };
  await once(server.listen(0, "127.0.0.1"), "listening");
  relay.port = (server.address() as AddressInfo).port;
  return relay;
}

async function restart(host: RealHost, relay: Relay): Promise<Start> {
  await host.endAgent();
  const beganMs = performance.now();
  const polled = new Promise<Start>((onPoll) => {
    relay.onFirstBytes = () => {
      const { agentPid } = host;
      if (agentPid === null) return;
      relay.onFirstBytes = () => {};
      onPoll({
        ownMs: processorMs(agentPid),
        childrenMs: endedChildrenSeconds(agentPid) * 1_000,
        wallMs: performance.now() - beganMs,
      });
    };
  });
  await host.startAgent();
  return polled;
}

/** The processor time that a new guardian takes until it is ready. */
async function restartGuardian(host: RealHost): Promise<number> {
  const before = host.guardianPid;
  host.killGuardian();
  const pid = await until("another guardian", { deadlineMs: GUARDIAN_MS, everyMs: 10 }, () => {
    const { guardianPid } = host;
    return guardianPid !== null && guardianPid !== before ? guardianPid : notYet("there is none");
  });
  await pause(BETWEEN_MS);
  return processorMs(pid);
}

function tellStarts(starts: readonly Start[], guardianMs: number): void {
  const [own, children, wall] = (["ownMs", "childrenMs", "wallMs"] as const).map((key) => starts.map((s) => s[key]));
  const told = (all: number[] = []) =>
    `median ${median(all).toFixed(0)} ms, ${Math.min(...all).toFixed(0)} to ${Math.max(...all).toFixed(0)}`;
  console.log(`${starts.length} restarts, ${spinnerCount} spinning processes; until the first poll leaves:`);
  console.log(`  processor time of the agent: ${told(own)}`);
  console.log(`  of its children (flock, id, nft), in steps of ${1_000 / TICKS_PER_SECOND} ms: ${told(children)}`);
  console.log(`  time that passed: ${told(wall)}`);
  console.log(`processor time of a guardian until it stands: ${guardianMs.toFixed(0)} ms`);
}

/** A process's own memory is what no file backs. The rest is mostly Node's program, which all share. */
function tellMemory(rex: string, cluster: RealCluster): void {
  console.log(`${rex}, after ${restS} s of rest:`);
  const [host, router] = [cluster.host(FIRST_PRIMARY), cluster.host(ROUTER)];
  for (const [name, pid] of [
    ["the agent of the primary", host.agentPid],
    ["the agent of a replica", cluster.host("db2").agentPid],
    ["the agent of a router", router.agentPid],
    ["a guardian", host.guardianPid],
    ["a connector", router.childPids("connector")[0]],
    ["a backup process", cluster.host("db3").childPids("backup")[0]],
  ] as const)
    if (pid) console.log(`  ${name}: ${mibOf(pid, "VmRSS")} MiB resident, ${mibOf(pid, "RssAnon")} of its own`);
}

/** The processor time of all threads of a process. */
function processorMs(pid: number): number {
  const threads = readdirSync(`/proc/${pid}/task`).map((thread) =>
    Number(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "ascii").split(" ")[0]),
  );
  return threads.reduce((sum, nanoseconds) => sum + nanoseconds, 0) / 1e6;
}

function mibOf(pid: number, field: string): string {
  const [, kib = ""] = readFileSync(`/proc/${pid}/status`, "utf8").split(`${field}:`);
  return (Number.parseInt(kib, 10) / 1_024).toFixed(1);
}
