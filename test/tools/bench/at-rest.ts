/**
 * Measures what a dataservice costs while nothing happens: memory and processor time of each agent and of the
 * coordinator, and the rows that the coordinator writes. `node test/tools/bench/at-rest.ts [--seconds N] [--after-seconds N]`.
 */
import { copyFileSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { RealCluster } from "../../support/harness/cluster.ts";
import { preparePristine } from "../../support/harness/pristine.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { childrenSeconds, processorSeconds, residentKiB, withDescendants } from "./load/processes.ts";

const { values } = parseArgs({
  options: { seconds: { type: "string", default: "60" }, "after-seconds": { type: "string", default: "15" } },
});
const seconds = Number(values.seconds);

buildAgent();
const tempdir = makeTempdir();
const cluster = await RealCluster.start(join(tempdir, "run"), await preparePristine(tempdir));
try {
  await cluster.untilOnline();
  // For a while after an operation the agents still poll faster. And V8 optimises their code only after an hour (`agent/process/memory.ts`).
  await pause(Number(values["after-seconds"]) * 1_000);
  const pids = processes();
  const [before, rowsBefore] = [pids.map(({ pid }) => usedBy(pid)), rows()];
  await pause(seconds * 1_000);
  const rowsAfter = rows();
  for (const [index, { name, pid }] of pids.entries()) {
    const used = ((usedBy(pid) - (before[index] ?? 0)) / seconds) * 60;
    console.log(
      `${name}: ${(residentKiB(pid) / 1_024).toFixed(0)} MiB resident, ${used.toFixed(2)} s of processor a minute`,
    );
  }
  const perMinute = (key: keyof Rows) => (((rowsAfter[key] - rowsBefore[key]) / seconds) * 60).toFixed(1);
  console.log(`lease extensions a minute: ${perMinute("extensions")}`);
  console.log(`writes of the lease's row a minute: ${perMinute("confirmations")}`);
  console.log(
    `changes of the state: ${rowsAfter.version - rowsBefore.version}, events: ${rowsAfter.events - rowsBefore.events}`,
  );
} finally {
  await cluster.end();
  await clearDirectory(tempdir, { files: [], segments: [] });
}

interface Rows {
  extensions: number;
  confirmations: number;
  version: number;
  events: number;
}

function processes(): { name: string; pid: number }[] {
  const { pid: coordinator } = cluster.coordinator;
  const found = [
    ...[...cluster.hosts.values()].flatMap(({ name, agentPid, guardianPid }) => [
      { name: `agent ${name}`, pid: agentPid },
      { name: `guardian ${name}`, pid: guardianPid },
    ]),
    { name: "workerd", pid: coordinator === null ? null : (withDescendants(coordinator).at(-1) ?? null) },
  ];
  return found.flatMap(({ name, pid }) => (pid === null ? [] : [{ name, pid }]));
}

/** With the `nft` that extends an agent's lease firewall. */
function usedBy(pid: number): number {
  return processorSeconds(pid) + childrenSeconds(pid, "nft");
}

/** Reads from a copy: no other process may open the coordinator's own file. */
function rows(): Rows {
  const data = join(cluster.directory, "coordinator", "data");
  const file = readdirSync(data, { recursive: true, encoding: "utf8" }).find((name) => isObject(join(data, name)));
  if (!file) throw new Error(`no dataservice in ${data}`);
  return inCopy(join(data, file), (copy) => {
    const lease = copy.prepare("SELECT body, confirmations FROM lease").get() as {
      body: string;
      confirmations: number;
    };
    const state = copy.prepare("SELECT body FROM state").get() as { body: string };
    const events = copy.prepare("SELECT max(id) AS last FROM events").get() as { last: number };
    return {
      extensions: (JSON.parse(lease.body) as { serial: number }).serial,
      confirmations: lease.confirmations,
      version: (JSON.parse(state.body) as { version: number }).version,
      events: events.last,
    };
  });
}

function isObject(path: string): boolean {
  if (!path.endsWith(".sqlite")) return false;
  return inCopy(path, (copy) => copy.prepare("SELECT 1 FROM sqlite_master WHERE name = 'lease'").all().length > 0);
}

function inCopy<T>(path: string, read: (copy: DatabaseSync) => T): T {
  const copy = join(tempdir, "copy.sqlite");
  copyFileSync(path, copy);
  try {
    copyFileSync(`${path}-wal`, `${copy}-wal`);
  } catch {
    // Without this file everything is in the main one.
  }
  const database = new DatabaseSync(copy);
  try {
    return read(database);
  } finally {
    database.close();
    for (const suffix of ["", "-wal", "-shm"]) rmSync(copy + suffix, { force: true });
  }
}
