/** What a person or a backup changes on MariaDB behind the agent's back is restored or reported. Spec: WATCH-1 */
import { execFileSync } from "node:child_process";
import { appendFileSync, chownSync, mkdtempSync, rmSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { createConnection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { AGENT, CLIENT, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { POLL_LIMITS, statementsIn, STEP_MS, watched, type Watched, type WatchedServer } from "../binlog/watched.ts";

/** Longer than a commit takes that waits for nobody. */
const WAIT_MS = 500;

let stage: Watched;
let primary: WatchedServer;
let replica: WatchedServer;
let lastId = 0;

beforeAll(async () => {
  stage = await watched(MARIADB, { isSync: true, spares: 1 });
  ({ primary, replica } = stage);
});

afterAll(() => stage.close());

async function valueOn(member: RealMember, sql: string): Promise<string> {
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  const [[row = {}]] = await connection.query<RowDataPacket[]>(sql);
  await connection.end();
  return String(Object.values(row).at(-1));
}

function untilValue(member: RealMember, sql: string, wanted: string): Promise<unknown> {
  return until(`${sql}: ${wanted}`, POLL_LIMITS, async () => {
    const value = await valueOn(member, sql);
    return value === wanted || notYet(value);
  });
}

function untilStatus(name: string, wanted: string): Promise<unknown> {
  return untilValue(primary.member, `SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_${name}'`, wanted);
}

async function session({ host, port }: RealMember) {
  const client = await createConnection({ host, port, user: CLIENT, database: CLIENT });
  onTestFinished(() => client.on("error", () => {}).destroy());
  return client;
}

/** Begins a write. `soon` says what has become of it after a moment. */
async function write() {
  const client = await session(primary.member);
  lastId += 1;
  const end = client.query(`INSERT INTO kept VALUES (${lastId})`).then(
    () => "acknowledged",
    () => "failed",
  );
  return { id: client.threadId, end, soon: () => Promise.race([end, pause(WAIT_MS, "waits")]) };
}

async function follow(): Promise<void> {
  expect(await replica.engine.follow(primary.engine.endpoint, STEP_MS)).toEqual({ ok: true });
}

async function freeze(): Promise<void> {
  expect(await replica.engine.freeze(STEP_MS)).toEqual({ ok: true });
  await untilStatus("clients", "0");
}

test("unmodified servers report no problem, and pass `--check`", async () => {
  expect(await (await write()).end).toBe("acknowledged");
  for (const server of [primary, replica]) await server.untilTroubles();
  expect([await primary.complaints(), await replica.complaints()]).toEqual([[], []]);
});

test.each([
  ["enabled = 0", "rpl_semi_sync_master_enabled is 0"],
  ["wait_no_slave = 0", "rpl_semi_sync_master_wait_no_slave is 0"],
  ["timeout = 1", "Rpl_semi_sync_master_status is OFF"],
])(
  "the agent makes commits wait for a replica again after somebody runs SET GLOBAL rpl_semi_sync_master_%s",
  async (change, said) => {
    await freeze();
    const { orders } = primary;
    primary.orders = null;
    await primary.run(`SET GLOBAL rpl_semi_sync_master_${change}`);
    expect(await (await write()).end).toBe("acknowledged");
    expect(await primary.complaints()).toEqual(["semi-sync-changed"]);
    expect(await primary.untilRepaired(["semi-sync-changed"], async () => (primary.orders = orders))).toContain(said);
    const written = await write();
    expect(await written.soon()).toBe("waits");
    await follow();
    expect(await written.end).toBe("acknowledged");
    await primary.untilTroubles();
  },
);

test("a commit whose wait for a replica was ended by KILL QUERY is reported as a problem until a replica has the commit", async () => {
  await freeze();
  const written = await write();
  // The agent may add a commit of its own, so the count of waiting sessions does not tell.
  const isWaiting = `SELECT state LIKE '%semi-sync ACK%' FROM information_schema.processlist WHERE id = ${written.id}`;
  await untilValue(primary.member, isWaiting, "1");
  await primary.run(`KILL QUERY ${written.id}`);
  expect(await written.end).toBe("acknowledged");
  const [trouble] = await primary.untilTroubles("unacknowledged-commits");
  expect(trouble).toMatchObject({ detail: expect.stringMatching(/^1 commit ended/), breaks: ["G2"] });
  await primary.untilRepaired(["unacknowledged-commits"], follow);
  await untilValue(replica.member, `SELECT COUNT(*) FROM ${CLIENT}.kept WHERE id = ${lastId}`, "1");
});

test("the agent restores semi-synchronous replication settings that somebody has changed on the primary and on the replica", async () => {
  const point = primary.untilRepaired(["semi-sync-changed"], () =>
    primary.run("SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_COMMIT"),
  );
  await replica.untilRepaired(["replica-waits", "acknowledgements-changed", "relay-log-unsynced"], () =>
    replica.run(
      "SET GLOBAL rpl_semi_sync_master_enabled = 1, GLOBAL rpl_semi_sync_slave_enabled = 0, GLOBAL sync_relay_log = 0",
    ),
  );
  expect(await point).toContain("AFTER_COMMIT");
  const values = "@@rpl_semi_sync_master_enabled + 0, @@rpl_semi_sync_slave_enabled + 0, @@sync_relay_log";
  expect(await valueOn(replica.member, `SELECT CONCAT(${values})`)).toBe("011");
  expect(await (await write()).end).toBe("acknowledged");
});

test("unsafe settings such as sync_binlog = 0 are reported by the agent and by `--check`, and the printed remedies fix them", async () => {
  const changes = {
    "sync-binlog": "sync_binlog = 0",
    "innodb-flush-log-at-trx-commit": "innodb_flush_log_at_trx_commit = 2",
    "binlog-format": "binlog_format = STATEMENT",
    "gtid-strict-mode": "gtid_strict_mode = 0",
    "gtid-domain-id": "gtid_domain_id = 7",
    "slave-exec-mode": "slave_exec_mode = IDEMPOTENT",
    // The agent's own are only reported in MAINTENANCE.
    "replica-waits": "rpl_semi_sync_master_enabled = 1",
    "acknowledgements-changed": "rpl_semi_sync_slave_enabled = 0",
    "relay-log-unsynced": "sync_relay_log = 0",
  };
  replica.maintainUntilTestEnds();
  const codes = [...Object.keys(changes), "replication-filters"];
  await replica.run(
    "STOP SLAVE SQL_THREAD",
    ...Object.values(changes).map((change) => `SET GLOBAL ${change}`),
    "SET GLOBAL replicate_ignore_table = 'app.logs'",
  );
  const troubles = await replica.untilTroubles(...codes, "replay-paused");
  const variables = [
    "sync_binlog",
    "innodb_flush_log_at_trx_commit",
    "binlog_format",
    "gtid_strict_mode",
    "slave_exec_mode",
  ];
  const lines = [...variables, "gtid-domain-id", "replication filters"];
  expect(await replica.complaints()).toEqual(expect.arrayContaining(lines));
  expect(troubles.find(({ code }) => code === "replication-filters")?.detail).toContain(
    "(replicate_ignore_table = app.logs)",
  );
  for (const { code, remedy } of troubles) if (code in changes) await replica.run(...statementsIn(remedy));
  await replica.run("SET GLOBAL replicate_ignore_table = ''", "START REPLICA SQL_THREAD");
  await replica.untilTroubles();
});

// Spec: SYNC-1
test("an unmanaged copy of a replica acknowledges no commits by default, and is reported if somebody enables its acknowledgements", async () => {
  const [copy] = stage.spares as [RealMember];
  const { orders } = replica;
  replica.orders = null;
  expect(await replica.engine.fence({ fastMs: STEP_MS, killMs: STEP_MS, deadlineMs: STEP_MS })).toEqual({ ok: true });
  rmSync(copy.dataDirectory, { recursive: true });
  execFileSync("cp", ["-a", replica.member.dataDirectory, copy.dataDirectory]);
  appendFileSync(optionFilePath(copy), "relay-log = mysqld-relay-bin\n");
  await MARIADB.launch(copy, stage.software);
  await runAsAgent(copy, "START SLAVE");
  const written = await write();
  await untilValue(copy, `SELECT MAX(id) FROM ${CLIENT}.kept`, String(lastId));
  expect(await written.soon()).toBe("waits");

  await runAsAgent(copy, "STOP SLAVE IO_THREAD", "SET GLOBAL rpl_semi_sync_slave_enabled = 1", "START SLAVE IO_THREAD");
  const [trouble] = await primary.untilTroubles("foreign-acknowledger");
  expect(trouble).toMatchObject({ detail: expect.stringContaining(`:${copy.port} with server_id 1`), breaks: ["G2"] });

  // Also beside the member, and under the common account.
  expect(await replica.engine.start(STEP_MS)).toEqual({ ok: true });
  replica.orders = orders;
  await runAsAgent(copy, "STOP SLAVE", "CHANGE MASTER TO master_user = 'replicator'", "START SLAVE");
  await untilStatus("clients", "2");
  expect(await primary.complaints()).toEqual(["foreign-acknowledger"]);
  await runAsAgent(copy, ...statementsIn(trouble?.remedy));
  await primary.untilTroubles();
  await MARIADB.stop(copy, "immediate");
});

test("XA PREPARE waits for a replica, which then has the prepared transaction", async () => {
  await freeze();
  const client = await session(primary.member);
  for (const sql of ["XA START 'x'", "INSERT INTO kept VALUES (-1)", "XA END 'x'"]) await client.query(sql);
  const prepared = client.query("XA PREPARE 'x'");
  await untilValue(
    primary.member,
    "SELECT MAX(info) FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'",
    "XA PREPARE 'x'",
  );
  await follow();
  await prepared;
  await untilValue(replica.member, "XA RECOVER", "x");
  await client.query("XA COMMIT 'x'");
  expect(await primary.complaints()).toEqual([]);
});

test("settings that take effect at a restart are reported: a binary log filter, skipped errors, a relay log in memory", async () => {
  const memory = mkdtempSync("/dev/shm/interrex-relay-");
  onTestFinished(() => rmSync(memory, { recursive: true, force: true }));
  const { account } = stage.software;
  if (account) chownSync(memory, account.uid, account.gid);
  const options = ["binlog-ignore-db = logs", "slave-skip-errors = 1062", `relay-log = ${memory}/relay`];
  appendFileSync(optionFilePath(replica.member), `${options.join("\n")}\n`);
  await replica.run("STOP SLAVE", "RESET SLAVE ALL");
  expect(await replica.engine.restart(STEP_MS)).toEqual({ ok: true });
  const troubles = await replica.untilTroubles("replication-filters", "slave-skip-errors", "log-in-memory");
  expect(troubles.map(({ detail }) => detail).join()).toContain("binlog_ignore_db = logs");
});
