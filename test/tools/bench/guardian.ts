/**
 * Measures how late the guardian is: an agent dies, its lease ends, and a real server under load must be gone. All
 * cores are kept busy meanwhile. `node test/tools/bench/guardian.ts [--kills N]`.
 */
import { spawn } from "node:child_process";
import { mkdirSync, readFileSync, rmSync } from "node:fs";
import { enableCompileCache } from "node:module";
import { availableParallelism, constants, setPriority } from "node:os";
import { join } from "node:path";
import { setImmediate as turn } from "node:timers/promises";
import { parseArgs } from "node:util";
import { Client } from "pg";
import { pino } from "pino";
import { largestElapsedMs } from "#shared/domain/clocks.ts";
import { freshDurable, type HeldLease } from "#shared/core/member/state.ts";
import { readBootId, readClocks } from "../../../agent/os/clocks.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { GuardianLink } from "../../../agent/guardian/link.ts";
import { StateFile } from "../../../agent/member/state/state-file.ts";
import { joinSharedMemory, clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { listSharedMemory, type RealMember, type SharedMemory } from "../../support/harness/postgres.ts";
import { cloneMembers, preparePristine } from "../../support/harness/pristine.ts";
import { launchServer } from "../../support/harness/server.ts";

const { values } = parseArgs({ options: { kills: { type: "string", default: "100" } } });
const kills = Number(values.kills);
const WRITERS = 4;
const TTL_MS = 500;
const FENCE_MS = 1_500;
const DEADLINE_MS = 10_000;

const tempdir = makeTempdir();
let memory: SharedMemory = { files: [], segments: [] };
const pristine = await preparePristine(tempdir);
const home = join(tempdir, "run");
mkdirSync(home, { mode: 0o711 });
const [member] = await cloneMembers(home, pristine);
if (!member) throw new Error("no member");
const stateDirectory = join(tempdir, "state");
mkdirSync(stateDirectory, { mode: 0o700 });
rmSync(join(member.dataDirectory, "standby.signal"));
// Like the console: every guardian but a host's first finds its program compiled.
enableCompileCache(join(tempdir, "cache"));
await warmUp(member);

const spinners = Array.from({ length: availableParallelism() }, () =>
  spawn(process.execPath, ["-e", "for (;;);"], { stdio: "ignore" }),
);
const delaysMs: number[] = [];
let residents: string[] = [];
try {
  // With this priority the bench sees the end at once, and does not measure its own wait for a processor.
  setPriority(constants.priority.PRIORITY_HIGHEST);
  for (let epoch = 1; epoch <= kills; epoch += 1) delaysMs.push(await killOnce(member, epoch));
  residents = memoryOfGuardian();
} finally {
  for (const spinner of spinners) spinner.kill("SIGKILL");
  await clearDirectory(tempdir, memory);
}
const sorted = delaysMs.toSorted((a, b) => a - b);
console.log(
  `${kills} kills, ${spinners.length} spinning processes: from the lease's end to the end of the last server process ` +
    `median ${sorted[Math.floor(kills / 2)]} ms, worst ${sorted.slice(-5).join(", ")} ms, earliest ${sorted[0]} ms`,
);
console.log(`guardian: ${residents.join(", ")}`);

/**
 * One reign: a server under load gets a lease, and its agent goes away. Then the next agent releases the epoch. Returns
 * the delay in ms.
 */
async function killOnce(of: RealMember, epoch: number): Promise<number> {
  await launchServer(of, pristine);
  memory = joinSharedMemory(memory, listSharedMemory(of.dataDirectory));
  const writers = await Promise.all(Array.from({ length: WRITERS }, () => write(of.port)));
  const link = await meetGuardian(of);
  const lease: HeldLease = { epoch, ttlMs: TTL_MS, base: readClocks(), bootId: readBootId(), hasLeaseDoor: false };
  const fresh = freshDurable({ dataservice: "alpha", host: of.name }, "bench");
  const durable = { ...fresh, founded: true, attempted: epoch, released: epoch - 1, lease };
  new StateFile(stateDirectory).write(durable, true);
  link.report({ durable, phase: { kind: "open", epoch, running: null, sessionBlock: null } });
  // The report must have left before the connection is closed.
  await turn();
  link.stop();
  const delayMs = await deathAfter(of, lease);
  for (const writer of writers) await writer.end().catch(() => {});
  const next = await meetGuardian(of);
  const released = { ...durable, released: epoch, lease: null };
  new StateFile(stateDirectory).write(released, true);
  next.report({ durable: released, phase: { kind: "closed", running: null, queued: null } });
  await turn();
  next.stop();
  return delayMs;
}

async function warmUp(of: RealMember): Promise<void> {
  (await meetGuardian(of)).stop();
  process.kill(guardianPid(), "SIGKILL");
}

function guardianPid(): number {
  return Number(readFileSync(join(stateDirectory, "guardian.pid"), "utf8"));
}

async function meetGuardian({ dataDirectory }: RealMember): Promise<GuardianLink> {
  const log = pino({ level: "error" });
  const link = new GuardianLink({ stateDirectory, dataDirectory, fenceMs: FENCE_MS, onLeaseExpired: () => {}, log });
  if (!(await link.waitUntilConnected(DEADLINE_MS))) throw new Error("no guardian");
  return link;
}

async function deathAfter({ dataDirectory }: RealMember, { base, ttlMs }: HeldLease): Promise<number> {
  for (;;) {
    const lateMs = largestElapsedMs(base, readClocks()) - ttlMs;
    if (serverProcesses(dataDirectory).length === 0) return lateMs;
    if (lateMs > DEADLINE_MS) throw new Error(`the server still lives ${lateMs} ms after its lease`);
    // Until shortly before the lease's end, the bench leaves the processor to the others.
    if (lateMs < -20) await new Promise((resolve) => setTimeout(resolve, 10));
    else await turn();
  }
}

/** A session that writes until its server is gone. */
async function write(port: number): Promise<Client> {
  const client = new Client({ host: "127.0.0.1", port, user: "postgres", database: "postgres" });
  client.on("error", () => {});
  await client.connect();
  await client.query("create table if not exists kept(n bigint)").catch(() => {});
  void (async () => {
    for (;;) await client.query("insert into kept values (1)");
  })().catch(() => {});
  return client;
}

function memoryOfGuardian(): string[] {
  const status = readFileSync(`/proc/${guardianPid()}/status`, "utf8");
  const mebibytes = (field: string) =>
    (Number(new RegExp(`${field}:\\s+(\\d+)`).exec(status)?.[1] ?? 0) / 1_024).toFixed(0);
  return [`${mebibytes("VmRSS")} MiB resident`, `${mebibytes("RssAnon")} MiB of it its own`];
}
