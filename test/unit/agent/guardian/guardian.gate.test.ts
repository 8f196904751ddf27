/** The guardian as a process, and the agent's link to it. What it is to end is any process that it must take for a server. */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { pino } from "pino";
import { afterEach, beforeEach, expect, test } from "vitest";
import { freshDurable, type MemberDurable, type MemberPhase } from "#shared/core/member/state.ts";
import { readBootId, readClocks } from "../../../../agent/os/clocks.ts";
import { isAlive } from "../../../../agent/os/processes.ts";
import { SILENCE_MS } from "../../../../agent/guardian/lease-view.ts";
import { Guardian } from "../../../../agent/guardian/guardian.ts";
import { GuardianLink } from "../../../../agent/guardian/link.ts";
import { connectGuardian } from "../../../../agent/guardian/socket.ts";
import { StateFile } from "../../../../agent/member/state/state-file.ts";

const FENCE_MS = 1_000;
/** A fence bound whose share is far beyond all lateness. */
const LONG_FENCE_MS = 40_000;
const TTL_MS = 1_500;
/**
 * On a busy machine what is on time by its own clock is seen much later: that the end comes, and not before its time, is
 * tested here; how many milliseconds an agent is given, by the pure decision function alone; how late a kill is, by the benchmark.
 */
const LATENESS_MS = 10_000;
const DEADLINE_MS = 20_000;

let directory: string;
let stateDirectory: string;
let dataDirectory: string;
let server: ChildProcess;
let looks: number;
const links: GuardianLink[] = [];

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "interrex-guardian-"));
  stateDirectory = join(directory, "state");
  dataDirectory = join(directory, "data");
  mkdirSync(stateDirectory);
  mkdirSync(dataDirectory);
  copyFileSync("/bin/sleep", join(directory, "postgres"));
  await startServer();
  looks = 0;
});

async function startServer(): Promise<void> {
  server = spawn(join(directory, "postgres"), ["60"], { cwd: dataDirectory, stdio: "ignore" });
  await once(server, "spawn");
}

afterEach(async () => {
  for (const link of links.splice(0)) link.stop();
  const pid = guardianPid();
  if (pid !== null && isAlive(pid)) kill(pid);
  if (server.exitCode === null && server.signalCode === null) {
    server.kill("SIGKILL");
    await once(server, "exit");
  }
  rmSync(directory, { recursive: true, force: true });
});

function kill(pid: number): void {
  try {
    process.kill(pid, "SIGKILL");
  } catch {
    // It has ended by itself.
  }
}

function guardianPid(): number | null {
  try {
    return Number(readFileSync(join(stateDirectory, "guardian.pid"), "utf8"));
  } catch {
    return null;
  }
}

async function meet({ fenceMs = FENCE_MS } = {}): Promise<GuardianLink> {
  const onLeaseExpired = () => (looks += 1);
  const log = pino({ level: "silent" });
  const link = new GuardianLink({ stateDirectory, dataDirectory, fenceMs, onLeaseExpired, log });
  links.push(link);
  expect(await link.waitUntilConnected(DEADLINE_MS)).toBe(true);
  return link;
}

/** An opened member whose lease begins now. */
function opened(patch: Partial<MemberDurable> = {}): MemberDurable {
  const lease = { epoch: 1, ttlMs: TTL_MS, base: readClocks(), bootId: readBootId(), hasLeaseDoor: false };
  const fresh = freshDurable({ dataservice: "alpha", host: "db1" }, "incarnation");
  return { ...fresh, founded: true, epochSeen: 1, attempted: 1, lease, ...patch };
}

/** Its lease is long enough to be written and renewed in, on a busy machine. */
function renewable(): MemberDurable {
  return opened({ lease: { ...opened().lease!, ttlMs: 5_000 } });
}

const OPEN: MemberPhase = { kind: "open", epoch: 1, running: null, sessionBlock: null };
const FENCING: MemberPhase = {
  kind: "fencing",
  releases: 1,
  cause: "lease-lost",
  running: { id: 1, kind: "fence", command: null },
  restart: true,
  isGentle: false,
};

/** When the server ended, counted from the lease's end. */
async function deathAfter({ lease }: MemberDurable): Promise<number> {
  if (!lease) throw new Error("no lease");
  await once(server, "exit", { signal: AbortSignal.timeout(DEADLINE_MS) });
  return readClocks().monoMs - lease.base.monoMs - lease.ttlMs;
}

/** A guardian that has killed looks on until it has seen twice that nothing is left, and says so. */
async function untilDone(): Promise<void> {
  const endMs = performance.now() + DEADLINE_MS;
  while (!readFileSync(join(stateDirectory, "guardian.log"), "utf8").includes('"event":"killed"')) {
    expect(performance.now()).toBeLessThan(endMs);
    await pause(5);
  }
}

/** Named in a failure beside the value that was not. */
function between(least: number, most: number): (value: number) => boolean {
  return (value) => value >= least && value < most;
}

test("after the agent exits, the guardian kills the server when the last lease that the agent reported expires, even if it is not on disk", async () => {
  const link = await meet();
  const first = renewable();
  new StateFile(stateDirectory).write(first, true);
  link.report({ durable: first, phase: OPEN });
  await pause(TTL_MS / 2);
  const renewed = renewable();
  link.report({ durable: renewed, phase: OPEN });
  await pause(20);
  link.stop();
  expect(await deathAfter(renewed)).toSatisfy(between(-10, LATENESS_MS));
});

test("the guardian enforces the lease on disk if the agent exited before reporting it", async () => {
  const link = await meet();
  const first = renewable();
  link.report({ durable: first, phase: OPEN });
  await pause(TTL_MS / 2);
  const renewed = renewable();
  new StateFile(stateDirectory).write(renewed, true);
  link.stop();
  expect(await deathAfter(renewed)).toSatisfy(between(-10, LATENESS_MS));
});

// Spec: GUARD-2
test("when the agent reports a lease that began earlier than the previous one but ends later, the guardian kills only at the later end", async () => {
  const link = await meet();
  const long = renewable();
  link.report({ durable: opened(), phase: OPEN });
  link.report({ durable: long, phase: OPEN });
  expect(await deathAfter(long)).toSatisfy(between(-10, LATENESS_MS));
});

test("when the lease expires, the guardian wakes a silent agent, and kills the server after a short grace period", async () => {
  const link = await meet();
  const durable = opened();
  link.report({ durable, phase: OPEN });
  expect(await deathAfter(durable)).toSatisfy(between(SILENCE_MS - 10, SILENCE_MS + LATENESS_MS));
  expect(looks).toBe(1);
});

test("while the agent is fencing the server, the guardian waits for 60 percent of the fence's time limit before it kills the server", async () => {
  const link = await meet();
  const durable = opened();
  link.report({ durable, phase: FENCING });
  expect(await deathAfter(durable)).toSatisfy(between(FENCE_MS * 0.6 - 10, FENCE_MS * 0.6 + LATENESS_MS));
});

// Spec: GUARD-1
test("if the agent exits while fencing, the guardian kills the server without a grace period", async () => {
  const link = await meet({ fenceMs: LONG_FENCE_MS });
  const durable = opened();
  link.report({ durable, phase: FENCING });
  await pause(20);
  link.stop();
  expect(await deathAfter(durable)).toSatisfy(between(-10, LATENESS_MS));
});

test("the server is not killed if its epoch is released, or in MAINTENANCE", async () => {
  const link = await meet();
  link.report({ durable: opened(), phase: FENCING });
  link.report({ durable: opened({ released: 1 }), phase: { kind: "closed", running: null, queued: null } });
  await pause(TTL_MS * 2);
  link.report({ durable: opened({ policy: "maintenance", policyVersion: 1 }), phase: OPEN });
  await pause(20);
  link.stop();
  await pause(TTL_MS * 2);
  expect(server.exitCode).toBeNull();
  expect(server.signalCode).toBeNull();
});

test("a restarted agent reconnects to the same guardian, and a killed guardian is replaced and gets the lease", async () => {
  const link = await meet();
  const first = guardianPid();
  link.stop();
  const next = await meet();
  expect(guardianPid()).toBe(first);
  const durable = opened({ lease: { ...opened().lease!, ttlMs: 3_000 } });
  next.report({ durable, phase: OPEN });
  kill(first!);
  const lostMs = performance.now();
  while (guardianPid() === first || !(await next.waitUntilConnected(DEADLINE_MS))) {
    expect(performance.now() - lostMs).toBeLessThan(DEADLINE_MS);
    await pause(10);
  }
  next.stop();
  expect(await deathAfter(durable)).toSatisfy(between(-10, LATENESS_MS));
});

test("the agent logs an error if its guardian hangs, and connects to the same guardian once that resumes", async () => {
  (await meet()).stop();
  const pid = guardianPid()!;
  process.kill(pid, "SIGSTOP");
  const named = Promise.withResolvers<string>();
  const log = pino({ level: "error" }, { write: named.resolve });
  const link = new GuardianLink({ stateDirectory, dataDirectory, fenceMs: FENCE_MS, onLeaseExpired: () => {}, log });
  links.push(link);
  try {
    expect(await named.promise).toContain(`process ${pid} does not answer: kill it`);
  } finally {
    process.kill(pid, "SIGCONT");
  }
  expect(await link.waitUntilConnected(DEADLINE_MS)).toBe(true);
  expect(guardianPid()).toBe(pid);
});

test("after the agent has lost its state, the guardian still kills the server when the old lease expires, and enforces a lower epoch's lease", async () => {
  const link = await meet();
  const durable = opened({ attempted: 7, lease: { ...opened().lease!, epoch: 7 } });
  link.report({ durable, phase: { ...OPEN, epoch: 7 } });
  const observing: MemberPhase = { kind: "observing" };
  link.report({ durable: opened({ attempted: 0, lease: null }), phase: observing });
  expect(await deathAfter(durable)).toSatisfy(between(SILENCE_MS - 10, SILENCE_MS + LATENESS_MS));
  await untilDone();
  await startServer();
  const next = opened();
  link.report({ durable: next, phase: OPEN });
  expect(await deathAfter(next)).toSatisfy(between(SILENCE_MS - 10, SILENCE_MS + LATENESS_MS));
});

// Spec: GUARD-1
test("a server in an epoch without a lease is killed at once, even right after another kill", async () => {
  const link = await meet();
  const first = opened();
  link.report({ durable: first, phase: OPEN });
  await deathAfter(first);
  await untilDone();
  await startServer();
  link.report({ durable: opened({ epochSeen: 2, attempted: 2, lease: null }), phase: { ...OPEN, epoch: 2 } });
  await once(server, "exit", { signal: AbortSignal.timeout(DEADLINE_MS) });
  expect(server.signalCode).toBe("SIGKILL");
});

test("an older version's guardian exits once the new one runs, and hands over its lease", async () => {
  const lease = { epoch: 1, ttlMs: 3_000, base: readClocks(), bootId: readBootId(), hasLeaseDoor: false };
  const held = { attempted: 1, released: 0, policy: "automatic", policyVersion: 0, lease };
  const known = JSON.stringify({ kind: "told", dataDirectory, fenceMs: FENCE_MS, held, isFencing: false });
  const older = spawn(process.execPath, ["--input-type=module", "-e", olderGuardian(known)], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  try {
    await once(older.stdout, "data");
    const ended = once(older, "exit");
    const link = await meet();
    await ended;
    while (guardianPid() === null) await pause(10);
    expect(isAlive(guardianPid()!)).toBe(true);
    link.stop();
    expect(await deathAfter(opened({ lease }))).toSatisfy(between(-10, LATENESS_MS));
  } finally {
    older.kill("SIGKILL");
  }
});

/** A guardian of version 0: all that a newer one asks of it. */
function olderGuardian(known: string): string {
  const module = (name: string) => JSON.stringify(new URL(`../../../../agent/${name}`, import.meta.url).href);
  return `
    import { createServer } from "node:net";
    import { lockState } from ${module("os/lock.ts")};
    import { listenAsGuardian } from ${module("guardian/socket.ts")};
    const state = ${JSON.stringify(stateDirectory)};
    if (!lockState(state, "guardian")) throw new Error("locked");
    const server = createServer((socket) => {
      socket.write('{"kind":"hello","version":0,"pid":1}\\n');
      socket.on("error", () => {});
      socket.on("data", (chunk) => {
        if (String(chunk).includes("yield")) socket.end(${JSON.stringify(`${known}\n`)}, () => process.exit(0));
      });
    });
    server.on("listening", () => console.log("ready"));
    listenAsGuardian(server, state);
  `;
}

test("an invalid message makes the guardian close that connection, but it keeps running", async () => {
  await meet();
  const pid = guardianPid();
  for (const words of ["junk\n", '{"kind":"told","held":{}}\n', "x".repeat(70_000)]) {
    const socket = connectGuardian(stateDirectory);
    socket.on("error", () => {}).resume();
    socket.write(words);
    await once(socket, "close", { signal: AbortSignal.timeout(DEADLINE_MS) });
  }
  expect(isAlive(pid!)).toBe(true);
});

test("the guardian keeps checking after a check has thrown an error", async () => {
  const events: string[] = [];
  const broken = { ...opened({ lease: { ...opened().lease!, base: null as never } }) };
  const guardian = new Guardian({
    stateDirectory,
    report: { dataDirectory, fenceMs: FENCE_MS, held: broken, isFencing: false },
    log: (event) => events.push(event),
    onEnd: () => {},
  });
  guardian.check();
  guardian.check();
  expect(events).toEqual(["stumbled"]);
  broken.lease = null;
  await once(server, "exit", { signal: AbortSignal.timeout(DEADLINE_MS) });
  expect(server.signalCode).toBe("SIGKILL");
});

test("the guardian exits when its state directory is deleted", async () => {
  const link = await meet();
  const pid = guardianPid();
  link.stop();
  rmSync(stateDirectory, { recursive: true });
  const endMs = performance.now() + DEADLINE_MS;
  while (isAlive(pid!) && performance.now() < endMs) await pause(50);
  expect(isAlive(pid!)).toBe(false);
});
