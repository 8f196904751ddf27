/** What a planned change of primaries asks of the PostgreSQL engine: the session block, the gentle end, the last word of the log. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { chownSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { Client } from "pg";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { comparePositions, parseLsn } from "#shared/domain/position.ts";
import { fenceLimits } from "../../../agent/engine/run-task.ts";
import { parseControlFile, readControlFile } from "../../../agent/engine/postgres/files/control-file.ts";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { serverProcesses, signal, readProcessTitle } from "../../../agent/os/processes.ts";
import { classifyProcesses, type RemainingProcesses } from "../../../agent/engine/postgres/server/old-processes.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import {
  removeDirectory,
  removeSharedMemory,
  listSharedMemory,
  type Account,
  type RealMember,
  type SharedMemory,
} from "../../support/harness/postgres.ts";
import { createPostgresEngine } from "../../support/harness/server.ts";
import { until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { server } from "../../support/servers/servers.ts";
import { killServer } from "./kill-server.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const STEP_MS = 30_000;
const FENCE = { fastMs: 500, killMs: 1_000, deadlineMs: STEP_MS };
/** Much longer than anything that does not wait for it takes on a busy machine. */
const DRAIN = { drainMs: 30_000, successor: "nobody", deadlineMs: 40_000 };
const BEFORE_DRAIN_MS = 10_000;

interface Node {
  member: RealMember;
  engine: Engine;
}

let account: Account;
let directory: string;
let binDirectory: string;
let primary: Node;
let replica: Node;
let timeline = 1;
const leftovers: SharedMemory[] = [];
const figures: Record<string, number> = {};

beforeAll(async () => {
  const created = await createServers(POSTGRES, { count: 2, binDirectory: server.binDirectory });
  ({ account, directory, binDirectory } = created);
  [primary, replica] = created.members.map(makeNode) as [Node, Node];
});

afterAll(async () => {
  for (const { engine, member } of [primary, replica]) {
    leftovers.push(listSharedMemory(member.dataDirectory));
    await engine.fence(FENCE);
    await engine.close();
  }
  for (const memory of leftovers) await removeSharedMemory(memory);
  if (directory) await removeDirectory(directory);
  const shown = Object.entries(figures).map(([name, ms]) => `${name} ${ms.toFixed(1)} ms`);
  process.stdout.write(`engine-switch: ${shown.join(", ")}\n`);
});

function makeNode(member: RealMember): Node {
  return { member, engine: createPostgresEngine(member, { binDirectory, account }) };
}

async function open({ engine }: Node): Promise<void> {
  timeline += 1;
  expect(await engine.promote(timeline, STEP_MS)).toEqual({ ok: true });
}

/** Makes the primary one that runs and accepts writes, however the test before has left it. */
async function reopened(): Promise<void> {
  await primary.engine.fence(FENCE);
  expect(await primary.engine.start(STEP_MS)).toEqual({ ok: true });
  await open(primary);
  await until("the replica streams", async () => (await replica.engine.observe()).receiver.streaming);
}

async function connect({ member }: Node): Promise<Client> {
  const client = new Client({ host: member.host, port: member.port, user: "postgres", database: "postgres" });
  client.on("error", () => {});
  await client.connect();
  return client;
}

async function isOpenTo(client: Client): Promise<boolean> {
  return client.query("SELECT 1").then(
    () => true,
    () => false,
  );
}

async function timed<T>(name: string, work: () => Promise<T>): Promise<T> {
  const beganMs = performance.now();
  const result = await work();
  figures[name] = performance.now() - beganMs;
  return result;
}

function postmasterOf({ member }: Node): number {
  const postmaster = findRunningPostmaster(member.dataDirectory);
  if (!postmaster) throw new Error(`${member.name} has no living postmaster`);
  return postmaster.pid;
}

/** Starts the server as an operator would; it ends with the test. */
function startByHand({ member }: Node): { gone: Promise<unknown> } {
  const child = spawn(join(binDirectory, "postgres"), ["-D", member.dataDirectory], {
    stdio: "ignore",
    cwd: directory,
    ...account,
  });
  return { gone: once(child, "exit") };
}

describe("the time limit of a fence", () => {
  // Spec: SWITCH-5, FENCE-1
  test("is split in thirds between clean shutdown, immediate shutdown and kill, and extra time extends only the clean shutdown", () => {
    const thirds = { fastMs: 500, killMs: 1_000, deadlineMs: 1_500 };
    expect(fenceLimits({ patienceMs: 0, deadlineMs: 1_500 })).toEqual(thirds);
    expect(fenceLimits({ patienceMs: 300, deadlineMs: 1_500 })).toEqual(thirds);
    expect(fenceLimits({ patienceMs: 4_000, deadlineMs: 1_500 })).toEqual({
      fastMs: 4_000,
      killMs: 4_500,
      deadlineMs: 5_000,
    });
  });
});

describe("a cluster of two", () => {
  test("starts with one server writable and the other streaming from it", async () => {
    for (const { engine } of [primary, replica]) expect(await engine.start(STEP_MS)).toEqual({ ok: true });
    await open(primary);
    expect(await replica.engine.follow(primary.engine.endpoint, STEP_MS)).toEqual({ ok: true });
    await until("the replica streams", async () => (await replica.engine.observe()).receiver.streaming);
  });
});

describe("the control file", () => {
  // Spec: SWITCH-4
  test("is rejected if it is torn, or has another format or size", () => {
    const bytes = readFileSync(join(primary.member.dataDirectory, "global", "pg_control"));
    expect(readControlFile(primary.member.dataDirectory)).toMatchObject({
      state: "other",
      systemId: expect.stringMatching(/^\d{19}$/),
    });
    for (const at of [0, 16, 40, 200, 291]) {
      const torn = Buffer.from(bytes);
      torn.writeUInt8(torn.readUInt8(at) ^ 0x40, at);
      expect(parseControlFile(torn)).toBeNull();
    }
    const later = Buffer.from(bytes);
    later.writeUInt32LE(2_500, 8);
    expect(parseControlFile(later)).toBeNull();
    expect(parseControlFile(bytes.subarray(0, 100))).toBeNull();
    expect(parseControlFile(Buffer.alloc(0))).toBeNull();
  });
});

// Spec: SWITCH-1, SWITCH-3
describe("the block of client sessions during a switch", () => {
  // What fails in one test must not shut the next one out.
  afterEach(async () => void (await primary.engine.unblockSessions(STEP_MS)));

  test("takes effect at once on a server without clients, and can be lifted", async () => {
    expect(await primary.engine.prepareStop(STEP_MS)).toEqual({ ok: true });
    expect(await timed("shut, idle", () => primary.engine.blockSessions(DRAIN))).toEqual({ ok: true, value: "0" });
    expect(figures["shut, idle"]).toBeLessThan(BEFORE_DRAIN_MS);
    expect(await primary.engine.unblockSessions(STEP_MS)).toEqual({ ok: true });
    const client = await connect(primary);
    await pause(50);
    expect(await isOpenTo(client)).toBe(true);
    await client.end();
  });

  test("terminates idle sessions at once, while the replica keeps streaming and confirms all WAL", async () => {
    const clients = await Promise.all(Array.from({ length: 20 }, () => connect(primary)));
    const shut = () => primary.engine.blockSessions({ ...DRAIN, successor: replica.member.name });
    expect(await timed("shut, 20 idle sessions", shut)).toEqual({ ok: true, value: "20 heir-has-all" });
    expect((await Promise.all(clients.map(isOpenTo))).filter(Boolean)).toEqual([]);
    const { receiver } = await replica.engine.observe();
    expect(receiver.streaming).toBe(true);
    const { report } = await primary.engine.observe();
    expect(report).toEqual({ state: "running", inRecovery: false, writable: true });
    // The block continues for new sessions.
    const sentHome = async () => {
      const client = await connect(primary).catch(() => null);
      if (client) await until("the newcomer is disconnected", async () => !(await isOpenTo(client)));
    };
    await Promise.all(Array.from({ length: 5 }, sentHome));
    expect(await timed("reopen", () => primary.engine.unblockSessions(STEP_MS))).toEqual({ ok: true });
    const welcome = await connect(primary);
    expect(await isOpenTo(welcome)).toBe(true);
    await welcome.end();
  });

  test("waits for an open transaction, whose commit is kept", async () => {
    const client = await connect(primary);
    await client.query("CREATE TABLE IF NOT EXISTS drained (id int)");
    await client.query("BEGIN");
    await client.query("INSERT INTO drained VALUES (1)");
    const shut = primary.engine.blockSessions(DRAIN);
    await pause(100);
    await client.query("INSERT INTO drained VALUES (2)");
    await client.query("COMMIT");
    const beganMs = performance.now();
    expect(await shut).toEqual({ ok: true, value: "1" });
    figures["shut after the last commit"] = performance.now() - beganMs;
    expect(figures["shut after the last commit"]).toBeLessThan(BEFORE_DRAIN_MS);
    expect(await isOpenTo(client)).toBe(false);
    await primary.engine.unblockSessions(STEP_MS);
    const other = await connect(primary);
    expect((await other.query("SELECT id FROM drained ORDER BY id")).rows).toEqual([{ id: 1 }, { id: 2 }]);
    await other.end();
  });

  test("terminates a transaction that outlasts the drain, without reporting success to its client", async () => {
    const [idle, busy] = [await connect(primary), await connect(primary)];
    await idle.query("BEGIN");
    await idle.query("INSERT INTO drained VALUES (3)");
    const sleeping = busy.query("INSERT INTO drained SELECT 4 FROM pg_sleep(60)").then(
      () => "acknowledged",
      () => "cut off",
    );
    const beganMs = performance.now();
    expect(await primary.engine.blockSessions({ drainMs: 300, successor: "nobody", deadlineMs: STEP_MS })).toEqual({
      ok: true,
      value: "2",
      transactions: expect.objectContaining({ count: 2 }),
    });
    expect(performance.now() - beganMs).toBeGreaterThan(290);
    expect(await sleeping).toBe("cut off");
    await primary.engine.unblockSessions(STEP_MS);
    const other = await connect(primary);
    expect((await other.query("SELECT FROM drained WHERE id > 2")).rowCount).toBe(0);
    await other.end();
  });

  test("terminates a commit that waits for a synchronous replica, instead of cancelling it into a success", async () => {
    const admin = await connect(primary);
    await admin.query("ALTER SYSTEM SET synchronous_standby_names = 'nobody'");
    await admin.query("SELECT pg_reload_conf()");
    const client = await connect(primary);
    await until("it is in force", async () => {
      const { rows } = await client.query<{ names: string }>(
        "SELECT current_setting('synchronous_standby_names') AS names",
      );
      return rows[0]?.names === "nobody";
    });
    // Commits wait once the checkpointer has read the setting.
    await admin.query("CHECKPOINT");
    const waiting = client.query("INSERT INTO drained VALUES (5)").then(
      () => "acknowledged",
      () => "cut off",
    );
    await until("it waits", async () => {
      const { rowCount } = await admin.query("SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
      return rowCount === 1;
    });
    expect(
      await primary.engine.blockSessions({ drainMs: 200, successor: "nobody", deadlineMs: STEP_MS }),
    ).toMatchObject({
      ok: true,
    });
    expect(await waiting).toBe("cut off");
    await primary.engine.unblockSessions(STEP_MS);
    const other = await connect(primary);
    await other.query("ALTER SYSTEM RESET synchronous_standby_names");
    await other.query("SELECT pg_reload_conf()");
    await other.end();
  });

  test("takes effect despite clients that reconnect at once", async () => {
    const calm = new AbortController();
    let came = 0;
    const storm = Array.from({ length: 4 }, async () => {
      while (!calm.signal.aborted) {
        came += 1;
        const client = await connect(primary).catch(() => null);
        if (client === null) continue;
        while (!calm.signal.aborted && (await isOpenTo(client)));
        await client.end().catch(() => {});
      }
    });
    await until("all are in", () => came >= 4);
    const outcome = await timed("shut under a storm", () =>
      primary.engine.blockSessions({ drainMs: 500, successor: "nobody", deadlineMs: STEP_MS }),
    );
    calm.abort();
    await Promise.all(storm);
    await primary.engine.unblockSessions(STEP_MS);
    expect(outcome).toMatchObject({ ok: true });
  });

  test("is lifted automatically at its deadline", async () => {
    const deadlineMs = 4_000;
    expect(await primary.engine.blockSessions({ drainMs: 100, successor: "nobody", deadlineMs })).toMatchObject({
      ok: true,
    });
    await pause(deadlineMs);
    // Who comes while it is shut is disconnected a moment later.
    await until("somebody may stay", async () => {
      const client = await connect(primary).catch(() => null);
      await pause(200);
      const mayStay = client !== null && (await isOpenTo(client));
      await client?.end().catch(() => {});
      return mayStay;
    });
  });

  test("is lifted if it cannot take effect in time", async () => {
    const client = await connect(primary);
    await client.query("BEGIN");
    expect(
      await primary.engine.blockSessions({ drainMs: STEP_MS, successor: "nobody", deadlineMs: 2_000 }),
    ).toMatchObject({
      ok: false,
      code: "sessions-left",
    });
    const other = await connect(primary);
    await pause(50);
    expect(await isOpenTo(other)).toBe(true);
    await client.query("COMMIT");
    for (const each of [client, other]) await each.end();
  });

  test("can be cancelled while it still waits for an open transaction, and can be set again afterwards", async () => {
    const client = await connect(primary);
    await client.query("BEGIN");
    const first = primary.engine.blockSessions(DRAIN);
    await pause(20);
    expect(await primary.engine.unblockSessions(STEP_MS)).toEqual({ ok: true });
    expect(await first).toMatchObject({ ok: false, code: "called-off" });
    const second = primary.engine.blockSessions({ drainMs: 0, successor: "nobody", deadlineMs: STEP_MS });
    expect(await second).toMatchObject({ ok: true, value: "1" });
    expect(await primary.engine.unblockSessions(STEP_MS)).toEqual({ ok: true });
    await client.end().catch(() => {});
  });

  test("ends when its server stops", async () => {
    const client = await connect(primary);
    await client.query("BEGIN");
    const fenced = primary.engine.blockSessions(DRAIN);
    await pause(20);
    expect(await primary.engine.fence(FENCE)).toEqual({ ok: true });
    expect(await fenced).toMatchObject({ ok: false, code: "called-off" });
    expect(await primary.engine.blockSessions(DRAIN)).toMatchObject({ ok: false, code: "stopped" });
    await reopened();
    const other = await connect(primary);
    await other.query("BEGIN");
    const lost = primary.engine.blockSessions(DRAIN);
    await pause(20);
    leftovers.push(listSharedMemory(primary.member.dataDirectory));
    killServer(primary.member.dataDirectory);
    expect(await lost).toMatchObject({ ok: false, code: "stopped" });
    await reopened();
    const welcome = await connect(primary);
    await pause(50);
    expect(await isOpenTo(welcome)).toBe(true);
    for (const each of [client, other, welcome]) await each.end().catch(() => {});
  });

  test("still lets the agent connect", async () => {
    expect(await primary.engine.blockSessions({ drainMs: 0, successor: "nobody", deadlineMs: STEP_MS })).toMatchObject({
      ok: true,
    });
    for (let round = 0; round < 30; round += 1) {
      expect(await primary.engine.prepareStop(STEP_MS)).toEqual({ ok: true });
      await pause(round % 5);
    }
    expect(await primary.engine.unblockSessions(STEP_MS)).toEqual({ ok: true });
  });

  test("continues after its own connection was terminated", async () => {
    expect(await primary.engine.blockSessions(DRAIN)).toMatchObject({ ok: true });
    const admin = await connect(primary).catch(() => null);
    // From the replica's side nobody can reach in: the signal comes from the host.
    await admin?.end().catch(() => {});
    const own = serverProcesses(primary.member.dataDirectory).filter((pid) =>
      readProcessTitle(pid).includes("[local]"),
    );
    for (const pid of own) signal(pid, "SIGTERM");
    await pause(100);
    const newcomer = await connect(primary).catch(() => null);
    // Well before the block ends by itself.
    const limits = { deadlineMs: DRAIN.deadlineMs / 2, everyMs: 5, isExact: true };
    await until("the newcomer is disconnected", limits, async () => !(newcomer !== null && (await isOpenTo(newcomer))));
    expect(await primary.engine.unblockSessions(STEP_MS)).toEqual({ ok: true });
  });
});

// Spec: UPSTREAM-1
describe("a replica's probe of the server that it replicates from", () => {
  test("reports whether that server accepts writes", async () => {
    const { engine } = replica;
    const writable = await timed("ask upstream", () => engine.probeUpstream(primary.engine.endpoint, STEP_MS));
    expect(writable).toEqual({ ok: true, value: "writable" });
    expect(await engine.probeUpstream(replica.engine.endpoint, STEP_MS)).toEqual({ ok: true, value: "read-only" });
  });

  test("reports no answer if the server hangs, is down, or only accepts the connection", async () => {
    const pids = serverProcesses(primary.member.dataDirectory);
    for (const pid of pids) signal(pid, "SIGSTOP");
    try {
      const beganMs = performance.now();
      expect(await replica.engine.probeUpstream(primary.engine.endpoint, 200)).toMatchObject({
        ok: true,
        value: "no-answer",
      });
      expect(performance.now() - beganMs).toBeLessThan(STEP_MS);
    } finally {
      for (const pid of pids) signal(pid, "SIGCONT");
    }
    const [port] = (await fixedPorts(1)) as [number];
    expect(await replica.engine.probeUpstream({ host: "127.0.0.1", port }, 200)).toMatchObject({ value: "no-answer" });
    const mute = createServer(() => {}).listen(port, "127.0.0.1");
    await once(mute, "listening");
    expect(await replica.engine.probeUpstream({ host: "127.0.0.1", port }, 200)).toMatchObject({ value: "no-answer" });
    mute.close();
  });
});

// Spec: SWITCH-4
describe("the shutdown checkpoint of a stopped server", () => {
  test("is reported as the end of its WAL, and the replica has it", async () => {
    await until("the primary answers", async () => (await primary.engine.observe()).report.state === "running");
    expect((await primary.engine.observe()).shutdownLsn).toBeNull();
    expect(await timed("prepare the stop", () => primary.engine.prepareStop(STEP_MS))).toEqual({ ok: true });
    expect(await primary.engine.blockSessions(DRAIN)).toMatchObject({ ok: true });
    const before = await primary.engine.observe();
    const stop = primary.engine.fence(fenceLimits({ patienceMs: STEP_MS, deadlineMs: STEP_MS }));
    expect(await timed("stop after the block", () => stop)).toEqual({ ok: true });
    const stopped = await primary.engine.observe();
    expect(stopped.report).toEqual({ state: "stopped" });
    expect(stopped.shutdownLsn).toMatch(/^[0-9A-F]+\/[0-9A-F]+$/);
    expect(stopped.position).toMatchObject({ timeline, lsn: stopped.shutdownLsn, history: before.position?.history });
    expect(parseLsn(stopped.shutdownLsn ?? "0/0")).toBeGreaterThanOrEqual(parseLsn(before.position?.lsn ?? "F/0"));
    const successor = await until("the replica's stream has ended", async () => {
      const seen = await replica.engine.observe();
      return seen.receiver.streaming ? null : seen;
    });
    if (!successor.position || !stopped.position) throw new Error("no position");
    expect(comparePositions(successor.position, stopped.position)).toBe("covers");
  });

  test("is also found by a restarted agent, and is no longer reported once the server runs", async () => {
    const known = await primary.engine.observe();
    const later = makeNode(primary.member).engine;
    const { position, systemId, shutdownLsn } = await later.observe();
    await later.close();
    expect({ position, systemId, shutdownLsn }).toEqual({
      position: known.position,
      systemId: known.systemId,
      shutdownLsn: known.shutdownLsn,
    });
    expect(await primary.engine.start(STEP_MS)).toEqual({ ok: true });
    expect((await primary.engine.observe()).shutdownLsn).toBeNull();
  });

  test("is not reported for a stopped standby, or after a crash", async () => {
    await until("its position", async () => (await primary.engine.observe()).position);
    const before = await primary.engine.observe();
    expect(await primary.engine.fence(fenceLimits({ patienceMs: STEP_MS, deadlineMs: STEP_MS }))).toEqual({ ok: true });
    const stopped = await primary.engine.observe();
    const still = { report: { state: "stopped" }, shutdownLsn: null, tail: null, position: before.position };
    expect(stopped).toMatchObject(still);
    await reopened();
    leftovers.push(listSharedMemory(primary.member.dataDirectory));
    killServer(primary.member.dataDirectory);
    await until("it is dead", () => serverProcesses(primary.member.dataDirectory).length === 0);
    expect(await primary.engine.observe()).toMatchObject({ report: { state: "stopped" }, shutdownLsn: null });
    await reopened();
  });
});

// Spec: POLICY-5
describe("the agent's wait for the processes of a server's previous run to exit", () => {
  test("returns at once if they are all gone", async () => {
    leftovers.push(listSharedMemory(primary.member.dataDirectory));
    killServer(primary.member.dataDirectory);
    expect(await timed("settle, all dead", () => primary.engine.awaitOldProcesses(STEP_MS))).toEqual({ ok: true });
    expect(serverProcesses(primary.member.dataDirectory)).toEqual([]);
  });

  test("terminates the orphans of a dead postmaster", async () => {
    await reopened();
    const { member, engine } = primary;
    const client = await connect(primary);
    const sql = "SELECT count(*) AS busy FROM generate_series(1, 100000000) a WHERE md5(a::text) = ''";
    const busy = client.query(sql).then(
      () => "answered",
      () => "cut off",
    );
    const other = await connect(primary);
    await until("a busy backend", async () => {
      const { rowCount } = await other.query(
        "SELECT FROM pg_stat_activity WHERE state = 'active' AND query LIKE '%AS busy%' AND pid <> pg_backend_pid()",
      );
      return rowCount === 1;
    });
    leftovers.push(listSharedMemory(member.dataDirectory));
    process.kill(postmasterOf(primary), "SIGKILL");
    await until("the postmaster is dead", () => findRunningPostmaster(member.dataDirectory) === null);
    expect(serverProcesses(member.dataDirectory).length).toBeGreaterThan(0);
    expect(await timed("settle, orphans", () => engine.awaitOldProcesses(STEP_MS))).toEqual({ ok: true });
    expect(serverProcesses(member.dataDirectory)).toEqual([]);
    expect(await busy).toBe("cut off");
  });

  test("does not touch a server that was restarted read-only", async () => {
    const { member, engine } = primary;
    // As an operator's restart leaves no time between.
    const byHand = startByHand(primary);
    expect(await timed("settle, restarted", () => engine.awaitOldProcesses(STEP_MS))).toEqual({ ok: true });
    await until("it runs", async () => (await engine.observe()).report.state === "running");
    const before = serverProcesses(member.dataDirectory);
    expect(await timed("settle, running", () => engine.awaitOldProcesses(STEP_MS))).toEqual({ ok: true });
    const { postmaster, orphans, strangers } = classifyProcesses(member.dataDirectory) as RemainingProcesses;
    expect({ orphans, strangers }).toEqual({ orphans: [], strangers: [] });
    expect(before).toContain(postmaster?.pid);
    expect(serverProcesses(member.dataDirectory)).toEqual(expect.arrayContaining([postmaster?.pid]));
    expect((await engine.observe()).report).toMatchObject({ inRecovery: true });
    await engine.fence(FENCE);
    await byHand.gone;
  });

  test("fails for a server that was started writable, and does not touch it", async () => {
    const { member, engine } = primary;
    rmSync(join(member.dataDirectory, "standby.signal"), { force: true });
    const byHand = startByHand(primary);
    await until("it writes", async () => {
      const { report } = await engine.observe();
      return report.state === "running" && !report.inRecovery;
    });
    const pid = postmasterOf(primary);
    expect(await engine.awaitOldProcesses(STEP_MS)).toMatchObject({ ok: false, code: "writable" });
    // The file alone makes no standby of a server that has long been started.
    writeFileSync(join(member.dataDirectory, "standby.signal"), "");
    expect(await engine.awaitOldProcesses(STEP_MS)).toMatchObject({ ok: false, code: "writable" });
    expect(postmasterOf(primary)).toBe(pid);
    expect(await engine.fence(FENCE)).toEqual({ ok: true });
    await byHand.gone;
    await reopened();
  });

  test("does not touch a running server whose postmaster.pid is lost", async () => {
    const { member, engine } = primary;
    const path = join(member.dataDirectory, "postmaster.pid");
    const lock = readFileSync(path);
    const { uid, gid } = statSync(path);
    const pid = postmasterOf(primary);
    const client = await connect(primary);
    rmSync(path);
    try {
      expect(await engine.awaitOldProcesses(200)).toMatchObject({ ok: false, code: "not-in-time" });
      const { orphans, strangers } = classifyProcesses(member.dataDirectory) as RemainingProcesses;
      expect(orphans).toEqual([]);
      expect(strangers).toContain(pid);
    } finally {
      writeFileSync(path, lock, { mode: 0o600 });
      chownSync(path, uid, gid);
    }
    expect(await isOpenTo(client)).toBe(true);
    await client.end();
  });

  test("gives up at its deadline if the server hangs", async () => {
    const { member, engine } = primary;
    const pids = serverProcesses(member.dataDirectory);
    for (const pid of pids) signal(pid, "SIGSTOP");
    try {
      const beganMs = performance.now();
      expect(await engine.awaitOldProcesses(300)).toMatchObject({ ok: false, code: "not-in-time" });
      expect(performance.now() - beganMs).toBeLessThan(STEP_MS);
    } finally {
      for (const pid of pids) signal(pid, "SIGCONT");
    }
    expect(serverProcesses(member.dataDirectory)).toEqual(expect.arrayContaining(pids.slice(0, 1)));
  });
});
