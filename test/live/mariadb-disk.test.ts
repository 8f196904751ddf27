/**
 * A MariaDB primary that answers every question while its disk stands still, and one that says nothing at all.
 * Spec: FENCE-2
 */
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { serverProcesses, signal } from "../../agent/engine/host/processes.ts";
import type { MariadbEngine } from "../../agent/engine/mariadb/mariadb-engine.ts";
import { socketPathOf } from "../../agent/engine/mariadb/options.ts";
import { AGENT, CLIENT, createMariadbCluster, mariadbDirectory, mariadbEngineOf } from "../../harness/mariadb.ts";
import { demoAccount, demoDirectory, type RealMember, removeDirectory } from "../../harness/postgres.ts";
import { fixedPorts } from "../../harness/ports.ts";
import { until } from "../../harness/until.ts";
import { moveToDisk, run } from "./disks.ts";

const STEP_MS = 30_000;
const LOOK = { deadlineMs: STEP_MS, everyMs: 100 };
/** Longer than any one look takes. */
const STALL_MS = 2_500;
/** A file system of its own stands still by the kernel's command, which takes root and a loop device. */
const isRoot = process.getuid?.() === 0;

let directory: string;
let disk: string;
let member: RealMember;
let engine: MariadbEngine;

beforeAll(async () => {
  const account = await demoAccount();
  directory = await demoDirectory("interrex-mariadb-disk-");
  const binDirectory = mariadbDirectory();
  const [port = 0] = await fixedPorts(1);
  [member] = (await createMariadbCluster({ binDirectory, directory, account, members: [{ name: "db1", port }] })) as [
    RealMember,
  ];
  disk = member.dataDirectory;
  if (isRoot) moveToDisk(disk, { mib: 256 });
  engine = mariadbEngineOf(member, { binDirectory, account });
  await engine.start(STEP_MS);
  await engine.promote(2, STEP_MS);
  const client = await connect();
  await client.query(`CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`);
  await client.end();
});

afterAll(async () => {
  await engine.fence({ fastMs: 0, killMs: 0, deadlineMs: STEP_MS });
  await engine.close();
  // The server's files are closed a moment after its end.
  if (isRoot) run("umount", "--lazy", disk);
  await removeDirectory(directory);
});

async function connect(): Promise<Connection> {
  const connection = await createConnection({ socketPath: socketPathOf(member), user: AGENT });
  connection.on("error", () => {});
  return connection;
}

async function waitMs(): Promise<number> {
  return (await engine.observe()).health.commitWaitMs ?? 0;
}

const untilStalled = () =>
  until("a commit that waits", LOOK, async () => {
    const ms = await waitMs();
    return ms > STALL_MS ? { found: true } : { missing: `it waits for ${ms} ms` };
  });
const untilWell = () =>
  until("no commit that waits", LOOK, async () => {
    const { report, health } = await engine.observe();
    return report.state === "running" && health.commitWaitMs === null ? { found: true } : { missing: report.state };
  });

test.runIf(isRoot)("a disk that stands still is seen by commits that do not come back", async () => {
  await untilWell();
  const client = await connect();
  run("fsfreeze", "-f", disk);
  let written: Promise<unknown>;
  try {
    written = client.query(`INSERT INTO ${CLIENT}.kept VALUES (1)`);
    await untilStalled();
    expect((await engine.observe()).report).toEqual({ state: "running", inRecovery: false, writable: true });
  } finally {
    run("fsfreeze", "-u", disk);
  }
  await written;
  await untilWell();
  await client.end();
});

test("commits that a backup's lock holds up are no fault of the disk", async () => {
  const [backup, client] = [await connect(), await connect()];
  await client.query("BEGIN");
  await client.query(`INSERT INTO ${CLIENT}.kept VALUES (2)`);
  await backup.query("FLUSH TABLES WITH READ LOCK");
  const written = client.query("COMMIT");
  const endMs = performance.now() + STALL_MS;
  while (performance.now() < endMs) expect(await waitMs()).toBeLessThan(1_000);
  await backup.query("UNLOCK TABLES");
  await written;
  await Promise.all([backup.end(), client.end()]);
});

test("a server that says nothing lets its commits wait for as long", async () => {
  const pids = serverProcesses(member.dataDirectory);
  expect(pids).toHaveLength(1);
  for (const pid of pids) signal(pid, "SIGSTOP");
  try {
    await untilStalled();
  } finally {
    for (const pid of pids) signal(pid, "SIGCONT");
  }
  await untilWell();
});
