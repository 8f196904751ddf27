/**
 * Shows which passing disturbances are harmless, with Interrex and with Patroni, on test hosts with systemd. It needs root.
 * Prints a line of JSON for each run, and a table at the end.
 *
 *     node test/tools/bench/disturbances.ts [--runs 2] [--only SYSTEM,...] [--disturbance NAME,...] [--seconds 10] [--outage-seconds 40]
 *
 * `--sources DIRECTORY` names a checkout of another version of Interrex.
 */
import { randomInt } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { listHarms } from "../../support/harness/hosts/disturbances/harm.ts";
import { type Disturbance, DISTURBANCES } from "../../support/harness/hosts/disturbances/kinds.ts";
import { LongSessions } from "../../support/harness/hosts/disturbances/long-sessions.ts";
import { Hosts, whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { installInterrex, installPatroni, membersOf, type System, untilReplicating } from "./disturbances/systems.ts";
import { parseSelection, parseWholeNumber } from "../../support/harness/options.ts";

const SYSTEMS: Record<string, (hosts: Hosts) => Promise<System>> = {
  interrex: (hosts) => installInterrex(hosts, false, values.sources),
  "interrex-sync": (hosts) => installInterrex(hosts, true, values.sources),
  patroni: (hosts) => installPatroni(hosts, false),
  "patroni-failsafe": (hosts) => installPatroni(hosts, true),
};

const COMPARED: Disturbance[] = [
  "pause-primary",
  "pause-all",
  "dead-network",
  "cut-off-primary",
  "stall-primary-agent",
  "absent-primary-agent",
  "restart-primary-agent",
  "step-primary-clock",
  "away",
  "away:pause-replica",
  "away:reboot-replica",
];

const { values } = parseArgs({
  options: {
    runs: { type: "string", default: "2" },
    seconds: { type: "string", default: "10" },
    "outage-seconds": { type: "string", default: "40" },
    only: { type: "string" },
    disturbance: { type: "string" },
    sources: { type: "string" },
  },
});
const runs = parseWholeNumber("runs", values.runs);
const ms = 1_000 * parseWholeNumber("seconds", values.seconds);
const outageMs = 1_000 * parseWholeNumber("outage-seconds", values["outage-seconds"]);
const [systems, kinds] = [
  parseSelection(values.only, Object.keys(SYSTEMS)),
  parseSelection(values.disturbance, COMPARED),
];
const results: { system: string; kind: Disturbance; harms: string[] }[] = [];

async function measure(system: string, hosts: Hosts, sessions: LongSessions): Promise<void> {
  const { units, hasConnector, restMs, recover } = await SYSTEMS[system]!(hosts);
  const [members, { mon1, app1 }] = [membersOf(hosts), hosts.at];
  const scene = { hosts, members, coordinators: [mon1], units, isSync: system.endsWith("-sync"), ms, outageMs };
  // Only the clock of Interrex's programs can be shifted.
  const own = kinds.filter((kind) => system.startsWith("interrex") || kind !== "step-primary-clock");
  await pause(restMs);
  for (const kind of Array.from({ length: runs }, () => own).flat()) {
    const primary = await sessions.open(app1, members, { engine: "postgres", hasConnector });
    await pause(randomInt(restMs));
    const replica = members.find((host) => host !== primary)!;
    const cost = (await DISTURBANCES[kind]({ ...scene, primary, replica })) ?? {};
    await pause(restMs);
    const seen = await sessions.report();
    const result = { system, kind, harms: listHarms(seen, cost) };
    results.push(result);
    const longestWaitMs = Math.max(...seen.sessions.map((session) => session.longestWaitMs));
    console.log(JSON.stringify({ ...result, longestWaitMs, droppedMs: cost.droppedMs }));
    if (result.harms.length > 0) await recover?.();
    await untilReplicating(hosts);
    if (result.harms.length > 0) await pause(restMs);
  }
}

function cellOf(system: string, kind: Disturbance): string {
  const own = results.filter((each) => each.system === system && each.kind === kind);
  return own.length === 0 ? "not run" : `${own.filter(({ harms }) => harms.length === 0).length} of ${own.length}`;
}

const missing = whyNoHosts();
if (missing !== null) throw new Error(`no test hosts: ${missing}`);
const interrupted = new Promise<never>((_, reject) => {
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => reject(new Error(`stopped by ${signal}`)));
});
for (const system of systems) {
  const [hosts, sessions] = [new Hosts(), new LongSessions()];
  try {
    await Promise.race([interrupted, measure(system, hosts, sessions)]);
  } finally {
    sessions.close();
    await hosts.remove();
  }
}
const head = ["harmless runs", ...systems];
const rows = kinds.map((kind) => [kind, systems.map((system) => cellOf(system, kind)).join(" | ")]);
for (const row of [head, head.map(() => "---"), ...rows]) console.log(`| ${row.join(" | ")} |`);
