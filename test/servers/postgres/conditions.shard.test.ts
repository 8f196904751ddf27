/** Settings of a running PostgreSQL that are changed behind its agent's back: each is restored, or named with its remedy. */
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import type { ServerHealth } from "#shared/domain/messages.ts";
import { type DesiredState, BEFORE_BOOTSTRAP } from "../../../agent/engine/conditions.ts";
import { configuredConninfo, configuredSetting } from "../../../agent/engine/postgres/files/configuration.ts";
import { createPostgresEngine, launchServer, stopServer } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import {
  configure,
  connect,
  mustSucceed,
  type Node,
  query,
  replicate,
  setOptions,
  STEP_MS,
  untilSeen,
} from "./members.ts";
import { server } from "../../support/servers/servers.ts";

const SET = { version: 1, k: 1, members: ["db2"] };
const PRIMARY: DesiredState = { ...BEFORE_BOOTSTRAP, role: "primary", sync: SET };

let stage: TestEngines;
let primary: Node;
let replica: Node;
let following: DesiredState;

beforeAll(async () => {
  stage = await createEngines(POSTGRES, {
    count: 2,
    binDirectory: server.binDirectory,
    settings: ["wal_level = logical"],
  });
  await replicate(stage);
  // The engine that has promoted would reload the server a second later, in the middle of a test.
  await setOptions(stage, {});
  [primary, replica] = stage.nodes as [Node, Node];
  following = { ...BEFORE_BOOTSTRAP, role: "replica", upstream: primary.engine.endpoint };
  await query(primary.member, 'CREATE ROLE "Batch"');
  await mustSucceed(primary.engine.sync(SET, STEP_MS));
});

afterAll(() => stage.close());

function untilHealth(
  { engine }: Node,
  orders: DesiredState,
  isSo: (health: ServerHealth) => boolean,
): Promise<ServerHealth> {
  return until("the agent's report", { deadlineMs: STEP_MS, everyMs: 20 }, async () => {
    const { health } = await engine.observe({ mayRestart: false, getDesired: () => orders });
    return isSo(health) ? health : notYet(JSON.stringify(health));
  });
}

async function problemReport(node: Node, orders: DesiredState, code: string) {
  const { troubles } = await untilHealth(node, orders, (seen) => seen.troubles.some((each) => each.code === code));
  return troubles.find((each) => each.code === code);
}

function untilWell(node: Node, orders: DesiredState): Promise<ServerHealth> {
  return untilHealth(node, orders, ({ troubles, logStart }) => troubles.length === 0 && logStart !== null);
}

/** Does `act`, and waits until the agent has seen `code` broken, restored it, and has no trouble left. */
async function repaired(node: Node, orders: DesiredState, code: string, act: () => unknown): Promise<void> {
  const before = (await untilWell(node, orders)).repairs?.at(-1)?.seq ?? 0;
  await act();
  const isNew = ({ repairs = [] }: ServerHealth) => repairs.some((each) => each.code === code && each.seq > before);
  await untilHealth(node, orders, (health) => isNew(health) && health.troubles.length === 0);
}

/** One statement at a time, as psql sends them. */
async function type({ member }: Node, statements: string): Promise<void> {
  for (const statement of statements.split(/(?<=;) /)) await query(member, statement);
  // The postmaster passes a reload on before it admits another session.
  await query(member, "SELECT");
}

async function shown({ member }: Node, name: string): Promise<unknown> {
  return (await query(member, `SHOW ${name}`))[0]?.[name];
}

const RELOAD = "SELECT pg_reload_conf();";
const NAMES = "synchronous_standby_names";

// Spec: WATCH-1
test.each([
  ["standby-names-changed", `ALTER SYSTEM RESET ALL; ${RELOAD}`],
  ["standby-names-changed", `ALTER SYSTEM SET ${NAMES} = '*'; ${RELOAD}`],
  ["acknowledgements-miscounted", `ALTER SYSTEM SET ${NAMES} = 'ANY 2 ("db2")'; ${RELOAD}`],
  ["restarts-after-crash", `ALTER SYSTEM SET restart_after_crash = on; ${RELOAD}`],
  ["settings-file-changed", `ALTER SYSTEM RESET ${NAMES};`],
  ["primary-has-upstream", "ALTER SYSTEM SET primary_conninfo = 'host=127.0.0.1 port=1';"],
])("%s: the agent restores a primary's settings after %s", async (code, statements) => {
  await repaired(primary, PRIMARY, code, () => type(primary, statements));
  const { dataDirectory } = primary.member;
  expect([await shown(primary, NAMES), configuredSetting(dataDirectory, NAMES)]).toEqual(
    Array(2).fill('ANY 1 ("db2")'),
  );
  expect(await shown(primary, "restart_after_crash")).toBe("off");
  expect(configuredConninfo(dataDirectory) ?? "").toBe("");
});

// Spec: WATCH-2
test("in MAINTENANCE the agent restores synchronous_standby_names, but recreates a deleted standby.signal only after MAINTENANCE", async () => {
  const signal = join(primary.member.dataDirectory, "standby.signal");
  const maintained = { ...PRIMARY, isMaintenance: true };
  await repaired(primary, maintained, "standby-names-changed", () =>
    type(primary, `ALTER SYSTEM RESET ${NAMES}; ${RELOAD}`),
  );
  rmSync(signal);
  expect(await problemReport(primary, maintained, "standby-signal-missing")).toMatchObject({ breaks: ["G1", "G6"] });
  expect(existsSync(signal)).toBe(false);
  await untilWell(primary, PRIMARY);
  expect(existsSync(signal)).toBe(true);
});

test.each([
  ["local for the server", `ALTER SYSTEM SET synchronous_commit = local; ${RELOAD}`],
  ["off for database template1", "ALTER DATABASE template1 SET synchronous_commit = off;"],
  ['remote_write for role "Batch"', 'ALTER ROLE "Batch" SET "Synchronous_Commit" = remote_write;'],
  [
    'false for role "Batch" in database postgres',
    'ALTER ROLE "Batch" IN DATABASE postgres SET synchronous_commit = false;',
  ],
  ["local for all roles", "ALTER ROLE ALL SET synchronous_commit = local;"],
  [
    "off for the server",
    `ALTER ROLE postgres SET synchronous_commit = on; ALTER SYSTEM SET synchronous_commit = off; ${RELOAD} SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'interrex-probe';`,
  ],
  ["fsync is off", `ALTER SYSTEM SET fsync = off; ${RELOAD}`],
])("'%s' is reported, also by --check, and its remedy fixes it", async (words, statements) => {
  const code = words.startsWith("fsync") ? "fsync-off" : "commits-do-not-wait";
  await type(primary, statements);
  const trouble = await problemReport(primary, PRIMARY, code);
  expect(trouble).toMatchObject({ detail: expect.stringContaining(words), breaks: expect.arrayContaining(["G2"]) });
  expect(trouble?.names?.includes("server") === true).toBe(words.includes("for the server"));
  expect((await primary.engine.check()).find((line) => line.code === code)).toMatchObject({ remedy: trouble?.remedy });
  await type(primary, trouble?.remedy ?? "");
  await untilWell(primary, PRIMARY);
});

// Spec: WATCH-1
test("sessions that still have a former synchronous_commit default are reported, and the remedy terminates only those", async () => {
  const open = async () => {
    const client = await connect(primary.member);
    client.on("error", () => {});
    onTestFinished(() => client.end());
    return async () => (await client.query("SHOW synchronous_commit")).rows[0].synchronous_commit;
  };
  await type(primary, "ALTER ROLE postgres SET synchronous_commit = off;");
  const older = await open();
  await type(primary, (await problemReport(primary, PRIMARY, "commits-do-not-wait"))?.remedy ?? "");
  const { troubles } = await untilHealth(primary, PRIMARY, (seen) => seen.troubles[0]?.code !== "commits-do-not-wait");
  expect(troubles).toMatchObject([{ code: "sessions-do-not-wait", breaks: ["G2"] }]);
  const newer = await open();
  expect([await older(), await newer()]).toEqual(["off", "on"]);
  await type(primary, troubles[0]?.remedy ?? "");
  await untilWell(primary, PRIMARY);
  await expect(older()).rejects.toThrow(/terminat|not queryable/);
  expect(await newer()).toBe("on");
});

// Spec: WATCH-5
test("the agent makes the subscriptions of every database wait for the replica, and names one that it cannot change", async () => {
  const { socketDirectory, port } = primary.member;
  await query(primary.member, "CREATE DATABASE source");
  const source = await connect(primary.member, { database: "source", options: "-c synchronous_commit=local" });
  onTestFinished(() => source.end());
  await source.query("CREATE TABLE fed (n int); CREATE PUBLICATION feed FOR TABLE fed");
  // Within one server the slot must be made first.
  await source.query("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')");
  const conninfo = `host=${socketDirectory} port=${port} user=postgres dbname=source`;
  await type(
    primary,
    `CREATE TABLE fed (n int); CREATE SUBSCRIPTION "Feed" CONNECTION '${conninfo}' PUBLICATION feed WITH (create_slot = false, slot_name = feed, copy_data = false);`,
  );
  const code = "subscriptions-do-not-wait";
  const listValues = async () =>
    (await query(primary.member, "SELECT subsynccommit FROM pg_subscription")).map(Object.values).join();
  await query(primary.member, 'CREATE DATABASE "Other\'s"');
  const other = await connect(primary.member, { database: "Other's" });
  onTestFinished(() => other.end());
  await other.query(`CREATE SUBSCRIPTION later CONNECTION '${conninfo}' PUBLICATION feed WITH (connect = false)`);
  for (const untilMs = Date.now() + 1_500; Date.now() < untilMs;) await untilWell(primary, { ...PRIMARY, sync: null });
  expect(await listValues()).toBe("off,off");

  // An open transaction holds the lock that the agent needs.
  const blocking = await connect(primary.member);
  await blocking.query('BEGIN; ALTER SUBSCRIPTION "Feed" ENABLE');
  const { troubles } = await untilHealth(primary, PRIMARY, (seen) =>
    seen.troubles.some(({ detail }) => detail.includes("lock timeout")),
  );
  expect(troubles).toMatchObject([
    { code, detail: expect.stringContaining('off for subscription "Feed"'), breaks: ["G2"] },
  ]);
  expect(await listValues()).toBe("off,on");
  await blocking.end();
  await query(primary.member, troubles[0]?.remedy ?? "");
  await repaired(primary, { ...PRIMARY, isMaintenance: true }, code, () =>
    query(primary.member, 'ALTER SUBSCRIPTION "Feed" SET (synchronous_commit = local)'),
  );

  // As DROP SUBSCRIPTION does while its publisher is out of reach. A new probe asks at once.
  const locking = await connect(primary.member);
  await locking.query("BEGIN; LOCK pg_subscription");
  await primary.engine.close();
  primary.engine = createPostgresEngine(primary.member, stage);
  await untilSeen(primary.engine, "an answer", ({ report }) => report.state === "running");
  await locking.end();

  const [receiver] = await query(replica.member, "SELECT pid FROM pg_stat_wal_receiver");
  process.kill(Number(receiver?.["pid"]), "SIGSTOP");
  try {
    // The agent's change waits for no replica.
    await repaired(primary, PRIMARY, code, () =>
      query(primary.member, 'SET synchronous_commit = local; ALTER SUBSCRIPTION "Feed" SET (synchronous_commit = off)'),
    );
    await source.query("INSERT INTO fed VALUES (1)");
    await until("the worker waits for the replica", { deadlineMs: STEP_MS, everyMs: 20 }, async () => {
      const sql = "SELECT FROM pg_stat_activity WHERE backend_type ~ '^logical replication' AND wait_event = 'SyncRep'";
      return (await query(primary.member, sql)).length > 0;
    });
  } finally {
    process.kill(Number(receiver?.["pid"]), "SIGCONT");
  }
  await query(primary.member, 'DROP SUBSCRIPTION "Feed"');
  await other.query("ALTER SUBSCRIPTION later SET (slot_name = NONE); DROP SUBSCRIPTION later");
});

test("the agent restores a replica's application_name and slot after they were changed to another member's", async () => {
  const { host, port } = primary.engine.endpoint;
  const conninfo = `host=${host} port=${port} user=postgres application_name=db3`;
  await repaired(replica, following, "stream-misnamed", () =>
    type(replica, `ALTER SYSTEM SET primary_conninfo = '${conninfo}'; ${RELOAD}`),
  );
  expect(await shown(replica, "primary_conninfo")).toContain("application_name=db2");
  await repaired(replica, following, "stream-misnamed", () =>
    type(replica, `ALTER SYSTEM SET primary_slot_name = 'interrex_db3'; ${RELOAD}`),
  );
  expect(await shown(replica, "primary_slot_name")).not.toBe("interrex_db3");
});

// Spec: SYNC-10
test("if a replica's WAL sender hangs, the replica gets a new stream, commits complete, and the problem `stranger-streams` clears", async () => {
  const slotted = await query(primary.member, "SELECT pg_create_physical_replication_slot('interrex_db2', true)");
  expect(slotted).toHaveLength(1);
  await type(replica, `ALTER SYSTEM SET primary_slot_name = 'interrex_db2'; ${RELOAD}`);
  const pid = await until("the stream by the slot", { deadlineMs: STEP_MS, everyMs: 20 }, async () => {
    const sql =
      "SELECT pid FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid WHERE state = 'streaming' AND flush_lsn IS NOT NULL";
    const [row] = await query(primary.member, sql);
    return row ? Number(row["pid"]) : null;
  });
  process.kill(pid, "SIGSTOP");
  onTestFinished(() => void process.kill(pid, "SIGCONT"));
  // As both agents and the coordinator do, until the replica has left the slot and the primary trusts its new stream.
  const poll = async (isSo: (health: ServerHealth) => boolean) =>
    until("the agents", { deadlineMs: STEP_MS, everyMs: 100 }, async () => {
      const { receiver, position } = await replica.engine.observe();
      primary.engine.keepLog([{ member: "db2", from: receiver.streaming ? (position?.lsn ?? null) : null }]);
      const { health } = await primary.engine.observe({ mayRestart: false, getDesired: () => PRIMARY });
      return isSo(health) || notYet(JSON.stringify(health));
    });
  await poll(({ troubles }) => troubles.some(({ code }) => code === "stranger-streams"));
  const commit = query(primary.member, "CREATE TABLE kept (n int)");
  await poll(({ troubles }) => troubles.length === 0);
  await commit;
  expect(await shown(primary, NAMES)).toBe('ANY 1 ("db2")');
});

test("the agent freezes a frozen replica again if somebody points it at the primary", async () => {
  const conninfo = String(await shown(replica, "primary_conninfo"));
  await mustSucceed(replica.engine.freeze(STEP_MS));
  await repaired(replica, { ...BEFORE_BOOTSTRAP, role: "replica", isFrozen: true }, "frozen-replica-follows", () =>
    type(replica, `ALTER SYSTEM SET primary_conninfo = $$${conninfo}$$; ${RELOAD}`),
  );
  expect(await query(replica.member, "SELECT FROM pg_stat_wal_receiver")).toEqual([]);
});

test("a replica that was started by hand with a recovery target is reported", async () => {
  configure(replica.member, ["recovery_target_name = 'never'"]);
  await stopServer(replica.member, "fast");
  await launchServer(replica.member, stage);
  const trouble = await problemReport(replica, following, "recovery-target-set");
  expect(trouble?.detail).toContain("recovery_target_name is 'never'");
});
