/**
 * Synchronous replication of MariaDB: which replicas a commit waits for, and what becomes of those that wait. db1 is the
 * primary, db2 and db3 follow it.
 */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, chmodSync, readFileSync, renameSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { DEMOTED } from "#shared/domain/messages.ts";
import { ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { AGENT, CLIENT, optionFilePath, REPLICATOR, MARIADB } from "../../support/harness/mariadb.ts";
import { type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const STEP_MS = 30_000;
const FENCE = { fastMs: 5_000, killMs: 10_000, deadlineMs: 20_000 };
const POLL_LIMITS = { deadlineMs: STEP_MS, everyMs: 20 };
/** Longer than a commit takes that waits for nobody. */
const WAIT_MS = 700;

let directory: string;
let members: RealMember[];
let engines: [Engine, Engine, Engine];
let version = 0;
let lastId = 0;
/** Agents look at their servers all the time. */
let looking: NodeJS.Timeout;

beforeAll(async () => {
  const servers = await createServers(MARIADB, { count: 3 });
  ({ directory, members } = servers);
  // Applications want such settings. The agents' own statements must not depend on them.
  for (const member of members) appendFileSync(optionFilePath(member), "sql-mode = ANSI_QUOTES,NO_BACKSLASH_ESCAPES\n");
  engines = members.map((member) => MARIADB.engineOf(member, servers)) as typeof engines;
  for (const engine of engines) await engine.start(STEP_MS);
  await engines[0].promote(2, STEP_MS);
  for (const replica of engines.slice(1)) await follow(replica);
  looking = setInterval(() => engines.forEach((engine) => void engine.observe()), 100);
  const client = await connect(0);
  await client.query("CREATE TABLE kept (id INT PRIMARY KEY)");
  client.destroy();
  // The primary last: by then the replicas offer to acknowledge.
  for (const index of [1, 2, 0]) await sync(engines[index] as Engine, membersBut(index));
});

afterAll(async () => {
  clearInterval(looking);
  for (const engine of engines) {
    await engine.fence({ fastMs: 0, killMs: 0, deadlineMs: STEP_MS });
    await engine.close();
  }
  await removeDirectory(directory);
});

function membersBut(index: number): string[] {
  return ["db1", "db2", "db3"].filter((_, other) => other !== index);
}

async function follow(replica: Engine, upstream = engines[0]): Promise<void> {
  expect(await replica.follow(upstream.endpoint, STEP_MS)).toEqual({ ok: true });
}

async function sync(engine: Engine, names: string[], k = 1): Promise<void> {
  version += 1;
  expect(await engine.sync({ version, k, members: names }, STEP_MS)).toEqual({ ok: true });
}

async function connect(index: number, user = CLIENT): Promise<Connection> {
  const { host = "", port = 0 } = members[index] ?? {};
  const connection = await createConnection({ host, port, user, database: CLIENT });
  connection.on("error", () => {});
  return connection;
}

function sessionOn(index: number): ServerConnection {
  const at = { socketPath: getSocketPath(members[index] as RealMember) };
  return new ServerConnection({ at, user: AGENT, password: () => "" });
}

async function rowsOn(index: number): Promise<number[]> {
  const client = await connect(index);
  const [rows] = await client.query("SELECT id FROM kept ORDER BY id");
  client.destroy();
  return (rows as { id: number }[]).map(({ id }) => id);
}

/** Begins a write, and returns what has become of it so far. */
async function write(index = 0, user = CLIENT): Promise<{ id: number; state: () => string; end: Promise<unknown> }> {
  lastId += 1;
  const id = lastId;
  const client = await connect(index, user);
  let state = "waits";
  const end = client.query(`INSERT INTO kept VALUES (${id})`).then(
    () => (state = "acknowledged"),
    () => (state = "failed"),
  );
  void end.finally(() => client.destroy());
  return { id, state: () => state, end };
}

async function untilThere(index: number, id: number): Promise<void> {
  await until(`row ${id}`, POLL_LIMITS, async () => (await rowsOn(index)).includes(id));
}

/**
 * Lets the agent finish waking an earlier test's commit. If its statement waited for a replica that is about to be
 * stopped, it would keep the next write from being sent.
 */
async function settle(): Promise<void> {
  await pause(WAIT_MS);
  expect(await (await write()).end).toBe("acknowledged");
}

/**
 * Begins three writes. The replica `index` has the first, and the next group of commits keeps the log locked, so that nothing
 * more can be sent.
 */
async function writeUntilLogIsLocked(index: number): Promise<Awaited<ReturnType<typeof write>>[]> {
  const written = [await write()];
  await untilThere(index, lastId);
  for (let each = 0; each < 2; each += 1) {
    written.push(await write());
    await pause(WAIT_MS / 2);
  }
  return written;
}

test("a commit waits for the members of the sync set, even if other replicas have it", async () => {
  expect(await (await write()).end).toBe("acknowledged");
  await sync(engines[0], ["db2"]);
  expect(await engines[1].freeze(STEP_MS)).toEqual({ ok: true });
  const written = await write();
  await untilThere(2, written.id);
  await pause(WAIT_MS);
  expect(written.state()).toBe("waits");
  await follow(engines[1]);
  expect(await written.end).toBe("acknowledged");
});

// Spec: ACK-1, ACK-2
test("a waiting commit completes under a new sync set whose members had already received it", async () => {
  await settle();
  expect(await engines[1].freeze(STEP_MS)).toEqual({ ok: true });
  const written = await writeUntilLogIsLocked(2);
  expect((await rowsOn(0)).filter((id) => id > lastId - 3)).toEqual([]);
  await sync(engines[0], ["db3"]);
  for (const { end } of written) expect(await end).toBe("acknowledged");
  await follow(engines[1]);
  // What was sent to make them continue is no DDL, which a replica that crashes meanwhile would log as its own.
  const primary = sessionOn(0);
  const { File: file } = await primary.queryOne("SHOW MASTER STATUS");
  const logged = (await primary.query(`SHOW BINLOG EVENTS IN '${String(file)}'`)).map((event) => String(event["Info"]));
  primary.discard();
  const verbs = logged.filter((info) => info.includes("wake_")).map((info) => /\b(DROP|FLUSH)\b/.exec(info)?.[1]);
  expect(new Set(verbs)).toEqual(new Set(["FLUSH"]));
});

// Spec: ACK-2
test("an acknowledgement is repeated only for what the replica has on its disk", async () => {
  await settle();
  const db3 = sessionOn(2);
  // A stream that does not acknowledge stands for one whose acknowledgements are lost.
  const restart = async (settings: string) => {
    for (const sql of ["STOP SLAVE IO_THREAD", `SET GLOBAL ${settings}`, "START SLAVE IO_THREAD"]) await db3.query(sql);
  };
  await restart("rpl_semi_sync_slave_enabled = 0, GLOBAL sync_relay_log = 0");
  const written = [await write(), await write()];
  await untilThere(2, lastId - 1);
  await pause(3 * WAIT_MS);
  expect(written.map(({ state }) => state())).toEqual(["waits", "waits"]);
  await restart("rpl_semi_sync_slave_enabled = 1, GLOBAL sync_relay_log = 1");
  for (const { end } of written) expect(await end).toBe("acknowledged");
  db3.discard();
});

// Spec: SYNC-11
test("a waiting statement on accounts does not keep a replica out of the sync set", async () => {
  expect(await engines[2].freeze(STEP_MS)).toEqual({ ok: true });
  const primary = sessionOn(0);
  const created = primary.query("CREATE USER waiting").catch(() => "failed");
  await pause(WAIT_MS);
  await sync(engines[0], ["db2"]);
  expect(await created).toBe("failed");
  await follow(engines[2]);
  await sync(engines[0], ["db3"]);
  expect(await (await write()).end).toBe("acknowledged");
  // db2 may have changed to its own account, which is dropped by now. A coordinator would have it follow again.
  await follow(engines[1]);
});

// Spec: SYNC-11
test("the agent frees a hanging binlog dump thread on the primary without acknowledging any waiting commit", async () => {
  const [primary, db3] = [sessionOn(0), sessionOn(2)];
  const serverId = Number((await db3.queryOne("SELECT @@server_id AS id"))["id"]);
  db3.discard();
  const ending = () =>
    primary.query("SELECT id FROM information_schema.processlist WHERE state = 'Waiting to finalize termination'");
  const untilNoStream = () =>
    until("the end of the streams that acknowledge", POLL_LIMITS, async () => {
      const { Value: clients } = await primary.queryOne("SHOW STATUS LIKE 'Rpl_semi_sync_master_clients'");
      return Number(clients) + (await ending()).length === 0;
    });
  expect(await engines[2].freeze(STEP_MS)).toEqual({ ok: true });
  await untilNoStream();
  const written = await write();
  // On one processor and without preemption, a short stream ends before the ACK receiver wakes. The next test restarts the server.
  const pid = readFileSync(String((await primary.queryOne("SELECT @@pid_file AS file"))["file"]), "utf8").trim();
  const processor = /Cpus_allowed_list:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1] ?? "0";
  execFileSync("taskset", ["--all-tasks", "--cpu-list", "--pid", processor, pid]);
  execFileSync("chrt", ["--all-tasks", "--batch", "--pid", "0", pid]);
  await until("a dump thread that hangs", POLL_LIMITS, async () => {
    const replica = new ServerConnection({ at: engines[0].endpoint, user: REPLICATOR, password: () => "" });
    await replica.query(
      "SET @rpl_semi_sync_slave = 1, @mariadb_slave_capability = 4, @master_binlog_checksum = @@global.binlog_checksum",
    );
    await replica.requestBinlog({ file: "", position: 4, serverId }, STEP_MS);
    replica.discard();
    await pause(100);
    return (await ending()).length > 0;
  });
  await untilNoStream();
  primary.discard();
  await pause(WAIT_MS);
  expect(written.state()).toBe("waits");
  await follow(engines[2]);
  expect(await written.end).toBe("acknowledged");
});

// Spec: SWITCH-10
test("a switch does not terminate a commit that waits for a replica's acknowledgement", async () => {
  await settle();
  const [pid = 0] = serverProcesses((members[2] as RealMember).dataDirectory);
  process.kill(pid, "SIGSTOP");
  onTestFinished(() => void process.kill(pid, "SIGCONT"));
  const written = await write();
  await untilThere(1, written.id);
  expect(await engines[0].prepareStop(STEP_MS, { kind: "terminate", minAgeMs: 0 })).toEqual({ ok: true });
  expect(written.state()).toBe("waits");
  process.kill(pid, "SIGCONT");
  expect(await written.end).toBe("acknowledged");
});

// Spec: FENCE-1
test("a waiting commit is not acknowledged when its server is stopped, but stays in the log", async () => {
  await settle();
  expect(await engines[2].freeze(STEP_MS)).toEqual({ ok: true });
  const written = await writeUntilLogIsLocked(1);
  expect(await engines[0].fence(FENCE)).toEqual({ ok: true });
  for (const { end } of written) expect(await end).toBe("failed");
  expect(await engines[0].start(STEP_MS)).toEqual({ ok: true });
  expect(await rowsOn(0)).toContain(written[0]?.id);
});

// Spec: SYNC-3
test("a promoted server acknowledges no commit until a member follows it", async () => {
  expect(await engines[0].promote(3, STEP_MS)).toEqual({ ok: true });
  const written = await write();
  await pause(WAIT_MS);
  expect(written.state()).toBe("waits");
  await follow(engines[2]);
  expect(await written.end).toBe("acknowledged");
  await follow(engines[1]);
});

test("replicas acknowledge again after their password was changed", async () => {
  const agent = await createConnection({ socketPath: getSocketPath(members[0] as RealMember), user: AGENT });
  // What a replica is refused with until its own account has it too.
  await agent.query("SET sql_log_bin = 0");
  await agent.query(`ALTER USER '${REPLICATOR}.db3'@'%' IDENTIFIED BY 'old'`);
  await follow(engines[2]);
  expect(await (await write()).end).toBe("acknowledged");
  await agent.end();
});

// Spec: FENCE-1
test("a replica has every write that was acknowledged to accounts with READ ONLY ADMIN or SUPER during a fence", async () => {
  const member = members[0] as RealMember;
  const accounts = { exempt: "READ_ONLY ADMIN", mighty: "SUPER" };
  for (const [user, right] of Object.entries(accounts))
    await runAsAgent(member, `CREATE USER ${user}`, `GRANT INSERT, ${right} ON *.* TO ${user}`);
  const writers = Object.keys(accounts).map((user) => ({ user, acknowledged: [] as number[] }));
  const fenced = new AbortController();
  const writing = writers.map(async ({ user, acknowledged }) => {
    while (!fenced.signal.aborted) {
      const written = await write(0, user).catch(() => pause(POLL_LIMITS.everyMs, null));
      if (written && (await written.end) === "acknowledged") acknowledged.push(written.id);
    }
  });
  try {
    await until("writes of both", POLL_LIMITS, () => writers.every(({ acknowledged }) => acknowledged.length > 5));
    expect(await engines[0].fence(FENCE)).toEqual({ ok: true });
    for (const { user } of writers) await expect(connect(0, user)).rejects.toThrow("ECONNREFUSED");
  } finally {
    fenced.abort();
  }
  await Promise.all(writing);
  for (const { acknowledged } of writers) await untilThere(2, Math.max(...acknowledged));
  expect(await rowsOn(2)).toEqual(expect.arrayContaining(writers.flatMap(({ acknowledged }) => acknowledged)));
  expect(await engines[0].start(STEP_MS)).toEqual({ ok: true });
  expect(await (await write(0, "mighty")).end).toBe("failed");
  expect(await engines[0].promote(4, STEP_MS)).toEqual({ ok: true });
  for (const replica of engines.slice(1)) await follow(replica);
});

// Spec: PROOF-8
test.for([
  { k: 1, epoch: 5 },
  { k: 0, epoch: 6 },
])(
  "a privileged write that is blocked on a demoted primary fails when the server stops ($k acknowledgements required)",
  async ({ k, epoch }) => {
    const [engine] = engines;
    await sync(engine, k === 0 ? [] : membersBut(0), k);
    expect(await engine.prepareStop(STEP_MS, undefined, { mayDemote: true })).toMatchObject({ ok: true });
    const block = { drainMs: 300, successor: "db3", deadlineMs: STEP_MS };
    expect(await engine.blockSessions(block)).toMatchObject({ ok: true });
    expect(await engine.fence({ ...FENCE, fastMs: 15_000 }, true)).toEqual({ ok: true, value: DEMOTED });
    expect(await (await write(0, "exempt")).end).toBe("failed");
    const [administrator, agent, id] = [sessionOn(0), sessionOn(0), (lastId += 1)];
    const written = administrator.query(`INSERT INTO ${CLIENT}.kept VALUES (${id})`).catch(() => "failed");
    await until("its wait", async () =>
      (await agent.query("SHOW PROCESSLIST")).some(({ State }) => State === "Waiting for backup lock"),
    );
    agent.discard();
    expect(await engine.fence(FENCE)).toEqual({ ok: true });
    expect(await written).toBe("failed");
    expect(await engine.start(STEP_MS)).toEqual({ ok: true });
    expect(await rowsOn(0)).not.toContain(id);
    expect(await engine.promote(epoch, STEP_MS)).toEqual({ ok: true });
    for (const replica of engines.slice(1)) await follow(replica);
    await sync(engine, membersBut(0));
  },
);

/** Has the primary fail to begin a new file of its log. Returns the first write that its agent holds back then. */
async function stopLog(): ReturnType<typeof write> {
  const member = members[0] as RealMember;
  const open = await connect(0);
  const cut = once(open, "error");
  await open.query("BEGIN");
  await open.query("INSERT INTO kept VALUES (-1)");
  chmodSync(member.dataDirectory, 0o500);
  await runAsAgent(member, "FLUSH LOCAL BINARY LOGS").catch(() => {});
  chmodSync(member.dataDirectory, 0o700);
  await cut;
  return until("a write that waits", POLL_LIMITS, async () => {
    const written = await write(0, "exempt");
    await pause(WAIT_MS);
    return written.state() === "waits" ? written : notYet(written.state());
  });
}

// Spec: SYNC-3
test("a primary whose binary logging has stopped serves reads and acknowledges no write, even when it is fenced", async () => {
  // The last commit then stays in memory, as it does for up to a second on any server.
  await runAsAgent(members[0] as RealMember, "SET GLOBAL innodb_flush_log_at_timeout = 2700");
  const last = await write();
  expect(await last.end).toBe("acknowledged");
  const written = await stopLog();
  expect(await rowsOn(0)).not.toContain(written.id);
  expect(await engines[0].fence(FENCE)).toEqual({ ok: true });
  expect(await written.end).toBe("failed");
  expect(await engines[0].start(STEP_MS)).toEqual({ ok: true });
  expect(await rowsOn(0)).toContain(last.id);
  expect(await engines[0].promote(7, STEP_MS)).toEqual({ ok: true });
  for (const replica of engines.slice(1)) await follow(replica);
  expect(await (await write()).end).toBe("acknowledged");
});

test("a change of accounts that waits for the grant tables gives up, and succeeds when it is repeated", async () => {
  const holder = await createConnection({ socketPath: getSocketPath(members[1] as RealMember), user: AGENT });
  onTestFinished(() => holder.destroy());
  await holder.query("LOCK TABLES mysql.global_priv READ");
  const set = { version: (version += 1), k: 1, members: ["db1", "db9"] };
  expect(await engines[1].sync(set, STEP_MS)).toMatchObject({
    ok: false,
    detail: expect.stringContaining("max_statement_time"),
  });
  await holder.query("UNLOCK TABLES");
  await sync(engines[1], set.members);
});

test("requiring 2 acknowledgements is refused on MariaDB, and requiring none releases the waiting commits", async () => {
  const two = { version: 99, k: 2, members: ["db2", "db3"] };
  expect(await engines[0].sync(two, STEP_MS)).toMatchObject({ ok: false, code: "not-supported" });
  for (const replica of engines.slice(1)) expect(await replica.freeze(STEP_MS)).toEqual({ ok: true });
  const written = await write();
  await pause(WAIT_MS);
  expect(written.state()).toBe("waits");
  await sync(engines[0], [], 0);
  expect(await written.end).toBe("acknowledged");
});

// Spec: SYNC-9
test("writes that wait because binary logging has stopped complete once no acknowledgement is required", async () => {
  await follow(engines[2]);
  await sync(engines[0], ["db3"]);
  const written = await stopLog();
  // Neither a log that cannot be read nor another set lets them continue.
  const index = `${members[0]?.dataDirectory}/binlog.index`;
  renameSync(index, `${index}.away`);
  await pause(WAIT_MS);
  expect((await engines[0].observe()).health.troubles).toContainEqual(expect.objectContaining({ code: "log-stopped" }));
  renameSync(`${index}.away`, index);
  const other = { version: 1_000, k: 1, members: ["db2"] };
  expect(await engines[0].sync(other, STEP_MS)).toMatchObject({ ok: false, code: "log-stopped" });
  expect(written.state()).toBe("waits");
  await sync(engines[0], [], 0);
  expect(await written.end).toBe("acknowledged");
});

test("a primary whose binary logging has stopped completes writes if an operator, not Interrex, enabled semi-synchronous replication", async () => {
  await runAsAgent(members[0] as RealMember, "SET GLOBAL rpl_semi_sync_master_enabled = 1");
  await engines[0].observe();
  await pause(WAIT_MS);
  expect(await (await write()).end).toBe("acknowledged");
});
