/** The deadline holds without the agent: each test begins where the one before has left the dataservice. */
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { connect, createServer, type AddressInfo, type Server } from "node:net";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, expect } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import type { HeldLease } from "#shared/core/member/state.ts";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { readClocks } from "../../../agent/os/clocks.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import type { RealHost } from "../../support/harness/host.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const LEASE_MS = DEFAULT_SETTINGS.ttlMs;
const POLL_EVERY_MS = 1;
const ONLINE_MS = 30_000;
const figures: string[] = [];

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster();
  await cluster.untilOnline();
});

afterAll(() => {
  process.stdout.write(`guardian: ${figures.join(", ")}\n`);
});

async function primary(): Promise<{ host: RealHost; epoch: number }> {
  const status = await cluster.untilPrimary({ afterEpoch: 0, deadlineMs: ONLINE_MS });
  return { host: cluster.host(status.primary ?? ""), epoch: status.epoch };
}

function stateFile(host: RealHost, name: string): string {
  return join(host.stateDirectory, name);
}

function keptLease(host: RealHost): HeldLease {
  const { lease } = JSON.parse(readFileSync(stateFile(host, "lease.json"), "utf8")) as { lease: HeldLease | null };
  if (!lease) throw new Error(`${host.name} holds no lease`);
  return lease;
}

function postmasterOf(host: RealHost): number | null {
  return host.plan.server ? (findRunningPostmaster(host.plan.server.member.dataDirectory)?.pid ?? null) : null;
}

/**
 * How long after its lease's end the last process of a server is gone; the agent must be unable to renew it. How soon
 * that is within the fence bound the benchmark measures.
 */
async function deathAfterLease(host: RealHost): Promise<number> {
  const { base, ttlMs } = keptLease(host);
  expect(host.servers.length).toBeGreaterThan(0);
  const deadlineMs = LEASE_MS * 2;
  await until(
    `the end of ${host.name}'s server`,
    { deadlineMs, everyMs: POLL_EVERY_MS },
    () => host.servers.length === 0 || notYet(`${host.servers.length} processes are there`),
  );
  return readClocks().monoMs - base.monoMs - ttlMs;
}

// Spec: FENCE-5
test("an agent restart within the lease leaves the server running, and the guardian honours the renewed lease", async () => {
  const { host, epoch } = await primary();
  const [postmaster, guardian] = [postmasterOf(host), host.guardianPid];
  expect(guardian).not.toBeNull();
  await host.endAgent();
  await pause(LEASE_MS / 10);
  await host.startAgent();
  await pause(LEASE_MS * 1.5);
  expect(postmasterOf(host)).toBe(postmaster);
  expect(host.guardianPid).toBe(guardian);
  expect(await primary()).toEqual({ host, epoch });
});

// Spec: GUARD-4
test("a restarted primary's agent renews its lease even while the guardian hangs", async () => {
  const { host, epoch } = await primary();
  const { guardianPid } = host;
  if (guardianPid === null) throw new Error("no guardian");
  await host.endAgent();
  const log = () => readFileSync(join(host.plan.directory, "agent.log"), "utf8");
  const [before, endedMs] = [log().length, readClocks().monoMs];
  process.kill(guardianPid, "SIGSTOP");
  try {
    await host.startAgent();
    const first = await until("the agent's start", { deadlineMs: ONLINE_MS, everyMs: 20 }, () => {
      const found = /agent started|no guardian/.exec(log().slice(before))?.[0];
      return found ? found : notYet("it has logged nothing of it");
    });
    expect(first).toBe("agent started");
    await until("a new lease", { deadlineMs: LEASE_MS, everyMs: 20 }, () => keptLease(host).base.monoMs > endedMs);
  } finally {
    process.kill(guardianPid, "SIGCONT");
  }
  expect(await primary()).toEqual({ host, epoch });
});

test("an agent whose ports are in use keeps its server writable, and listens once they are free", async () => {
  const { host, epoch } = await primary();
  const postmaster = postmasterOf(host);
  const taken = await Promise.all([occupy(), occupy()]);
  const [connector, peer] = taken.map((server) => (server.address() as AddressInfo).port);
  const before = readFileSync(host.configPath, "utf8");
  await host.endAgent();
  writeFileSync(
    host.configPath,
    `${before}\n[connector]\nport = ${connector}\n[peer]\nhost = "127.0.0.1"\nport = ${peer}\n`,
  );
  await host.startAgent();
  await pause(LEASE_MS * 1.5);
  expect(postmasterOf(host)).toBe(postmaster);
  expect(await primary()).toEqual({ host, epoch });
  for (const server of taken) server.close();
  for (const port of [connector, peer]) {
    await until(`port ${port}`, { deadlineMs: LEASE_MS, everyMs: 50 }, async () => await isOpen(port ?? 0));
  }
  await host.endAgent();
  writeFileSync(host.configPath, before);
  await host.startAgent();
});

async function occupy(): Promise<Server> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  return server;
}

async function isOpen(port: number): Promise<boolean> {
  const socket = connect(port, "127.0.0.1");
  try {
    await once(socket, "connect");
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}

// Spec: GUARD-4
test("a guardian that is killed is replaced at once, and the server continues", async () => {
  const { host, epoch } = await primary();
  const [postmaster, before] = [postmasterOf(host), host.guardianPid];
  host.killGuardian();
  const limits = { deadlineMs: LEASE_MS, everyMs: POLL_EVERY_MS, isExact: true };
  await until("another guardian", limits, () => host.guardianPid !== null && host.guardianPid !== before);
  await pause(LEASE_MS * 1.5);
  expect(postmasterOf(host)).toBe(postmaster);
  expect(await primary()).toEqual({ host, epoch });
});

// Spec: GUARD-1
test("if the agent is killed, the guardian stops the server when the lease expires, and another member takes over", async () => {
  const { host, epoch } = await primary();
  host.killAgent();
  const afterMs = await deathAfterLease(host);
  figures.push(`agent killed: ${afterMs} ms`);
  expect(afterMs).toBeGreaterThanOrEqual(-10);
  await cluster.untilPrimary({ afterEpoch: epoch, deadlineMs: ONLINE_MS });
});

// Spec: GUARD-1
test("if the agent hangs, the guardian stops the server when the lease expires, and the resumed agent releases the epoch", async () => {
  const { host, epoch } = await primary();
  const { agentPid } = host;
  if (agentPid === null) throw new Error("no agent");
  process.kill(agentPid, "SIGSTOP");
  try {
    const afterMs = await deathAfterLease(host);
    figures.push(`agent stopped: ${afterMs} ms`);
    expect(afterMs).toBeGreaterThanOrEqual(-10);
  } finally {
    process.kill(agentPid, "SIGCONT");
  }
  const limits = { deadlineMs: ONLINE_MS, everyMs: 20 };
  await until("released", limits, () => {
    const { released } = JSON.parse(readFileSync(stateFile(host, "state.json"), "utf8")) as { released: number };
    return released >= epoch || notYet(`released is ${released}`);
  });
});

// Spec: POLICY-2, GUARD-3
test("in MAINTENANCE the guardian does not stop a server whose agent is dead", async () => {
  await cluster.untilPrimary({ afterEpoch: 2, deadlineMs: ONLINE_MS });
  const { host } = await primary();
  const { status, stderr } = await cluster.rex(["set", "policy", "maintenance"]);
  expect({ status, stderr }).toEqual({ status: 0, stderr: "" });
  const postmaster = postmasterOf(host);
  host.killAgent();
  await pause(LEASE_MS * 2);
  expect(postmaster).not.toBeNull();
  expect(postmasterOf(host)).toBe(postmaster);
  expect(existsSync(`/proc/${host.guardianPid}`)).toBe(true);
});
