/**
 * A base backup holds none of the settings that make its source a member, and the member itself never starts without them.
 * Spec: OPEN-4, OPEN-5, SYNC-3
 */
import { execFile } from "node:child_process";
import { readFileSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { pino } from "pino";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Backups } from "../../../agent/backup/backups.ts";
import { zServer } from "../../../agent/config/keys.ts";
import { UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { BEFORE_BOOTSTRAP } from "../../../agent/engine/conditions.ts";
import { launchServer } from "../../support/harness/server.ts";
import { mustBeOk, type Node, Replicated, STEP_MS } from "../postgres/replicated.ts";
import { server } from "../../support/servers/servers.ts";

const SYNC = { version: 1, k: 1, members: ["db2"] };
const NAMES = 'ANY 1 ("db2")';
/** What released agents have written on a primary that was a replica before, after an operator's own line. */
const RELEASED = `work_mem = '5MB'
restart_after_crash = 'off'
hot_standby = 'on'
recovery_target_timeline = 'latest'
wal_retrieve_retry_interval = '500ms'
wal_receiver_timeout = '5s'
interrex.settings = '2'
primary_conninfo = ''
primary_slot_name = 'interrex_db1'
synchronous_standby_names = '${NAMES}'
`;

let cluster: Replicated;
let primary: Node;
let copy: Node;

const autoFile = () => join(primary.member.dataDirectory, "postgresql.auto.conf");
const shown = async (node: Node, name: string) => (await cluster.sql(node, `SHOW ${name}`))[0]?.[name];

/** A probe of the agent, some time after the file was written. */
async function probeLater(): Promise<void> {
  utimesSync(autoFile(), 1, 1);
  await primary.engine.observe({
    mayRestart: false,
    getDesired: () => ({ ...BEFORE_BOOTSTRAP, role: "primary", sync: SYNC }),
  });
}

async function copyOf({ member }: Node, ...options: string[]): Promise<void> {
  await cluster.fence(copy);
  rmSync(copy.member.dataDirectory, { recursive: true });
  const words = ["-h", member.host, "-p", `${member.port}`, "-U", "postgres", "-D", copy.member.dataDirectory];
  await promisify(execFile)(join(server.binDirectory, "pg_basebackup"), [...words, "-c", "fast", "-N", ...options], {
    cwd: "/",
    timeout: 4 * STEP_MS,
    ...cluster.account,
  });
}

beforeAll(async () => {
  cluster = await Replicated.make(server, { count: 3 });
  [primary, copy] = [cluster.node(0), cluster.nodes.pop() as Node];
  await cluster.open().finally(() => cluster.nodes.push(copy));
  mustBeOk(await primary.engine.sync(SYNC, STEP_MS));
  writeFileSync(autoFile(), RELEASED);
  await probeLater();
});

afterAll(() => cluster.remove());

test("a standby created by `pg_basebackup -R` streams from the primary", async () => {
  await copyOf(primary, "-R");
  await launchServer(copy.member, cluster);
  expect(await shown(copy, "primary_slot_name")).toBe("");
  await cluster.sql(primary, "INSERT INTO kept VALUES (1)");
  await cluster.untilSame(primary, copy);
});

test("a restored backup commits without waiting for replicas, and keeps the settings of ALTER SYSTEM", async () => {
  await cluster.sql(primary, "ALTER SYSTEM SET work_mem = '6MB'");
  expect(readFileSync(autoFile(), "utf8")).toContain(NAMES);
  await probeLater();
  await copyOf(primary);
  rmSync(join(copy.member.dataDirectory, "standby.signal"));
  await launchServer(copy.member, cluster);
  expect(await shown(copy, "synchronous_standby_names")).toBe("");
  expect([await shown(copy, "work_mem"), await shown(copy, "restart_after_crash")]).toEqual(["6MB", "on"]);
  await cluster.sql(copy, "INSERT INTO kept VALUES (2)");
});

test("a server started from a replica's base backup does not inherit that replica's primary_conninfo", async () => {
  await copyOf(cluster.node(1));
  await launchServer(copy.member, cluster);
  expect(await shown(copy, "primary_conninfo")).toBe("");
});

// Spec: BACKUP-3
test("a replica's backup by a custom command can be restored on another member, but another cluster's data is refused", async () => {
  const { dataDirectory, socketDirectory, port } = cluster.node(1).member;
  const keys = zServer.parse({
    data_directory: dataDirectory,
    bin_directory: server.binDirectory,
    socket_directory: socketDirectory,
    port,
    ...(cluster.account && { run_as: "nobody" }),
    backup_tool: "command",
    backup_directory: dirname(dataDirectory),
    backup_command: 'pg_basebackup -D "$INTERREX_TARGET_DIRECTORY" -c fast -N',
  });
  const open = (more = {}) =>
    Backups.open({ ...keys, user: "postgres", keep_directory: "", ...more }, "db2", pino({ level: "silent" }));
  const restore = (from: Backups) =>
    copy.engine.provision(primary.engine.endpoint, 4 * STEP_MS, {
      ...UNWATCHED_COPY,
      restore: from.restore.bind(from),
    });

  const { label } = await (
    await open()
  ).make(AbortSignal.timeout(4 * STEP_MS), { onProgress: () => {}, warn: () => {} });
  const foreign = await restore(await open({ backup_restore_command: 'initdb -N "$INTERREX_TARGET_DIRECTORY"' }));
  expect(foreign).toMatchObject({ code: "clone-failed", detail: expect.stringContaining("system identifier") });
  expect(await shown(copy, "transaction_read_only")).toBe("on");
  expect(await restore(await open())).toMatchObject({ ok: true, detail: expect.stringContaining(label) });
});

test("a member's server starts read-only and keeps its synchronous_standby_names, even when started by hand", async () => {
  await cluster.kill(primary);
  await launchServer(primary.member, cluster);
  expect(await shown(primary, "transaction_read_only")).toBe("on");
  expect(await shown(primary, "synchronous_standby_names")).toBe(NAMES);
  expect(await shown(primary, "restart_after_crash")).toBe("off");
});
