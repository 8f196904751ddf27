/**
 * A MariaDB primary that answers every question while its disk hangs, and one that says nothing at all.
 * Spec: FENCE-2
 */
import { execFileSync } from "node:child_process";
import { readdirSync, statfsSync } from "node:fs";
import { join } from "node:path";
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { serverProcesses, signal } from "../../../agent/os/processes.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { AGENT, CLIENT, createMariadbEngine, MARIADB } from "../../support/harness/mariadb.ts";
import { type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { limitWrites } from "../../support/servers/control-groups.ts";
import { moveToDisk, run } from "../../support/servers/disks.ts";
import { printedRemedy } from "../check-remedies/printed.ts";
import { statementsIn } from "../binlog/watched.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const STEP_MS = 30_000;
const POLL_LIMITS = { deadlineMs: STEP_MS, everyMs: 100 };
/** Longer than any one look takes. */
const STALL_MS = 2_500;
/** What is left free on a full disk. */
const LEFT_BYTES = 24 * 1_048_576;
/** A file system of its own hangs by the kernel's command, which takes root and a loop device. */
const isRoot = process.getuid?.() === 0;

let directory: string;
let disk: string;
let member: RealMember;
let engine: Engine;

beforeAll(async () => {
  const servers = await createServers(MARIADB);
  ({ directory } = servers);
  [member] = servers.members;
  disk = member.dataDirectory;
  if (isRoot) moveToDisk(disk, { mib: 256 });
  engine = createMariadbEngine(member, servers, STALL_MS / 2);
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
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  connection.on("error", () => {});
  return connection;
}

async function waitMs(): Promise<number> {
  return (await engine.observe()).health.commitWaitMs ?? 0;
}

const untilStalled = () =>
  until("a commit that waits", POLL_LIMITS, async () => {
    const ms = await waitMs();
    return ms > STALL_MS || notYet(`it waits for ${ms} ms`);
  });
const untilWell = () =>
  until("no commit that waits", POLL_LIMITS, async () => {
    const { report, health } = await engine.observe();
    return (report.state === "running" && health.commitWaitMs === null) || notYet(report.state);
  });

test.runIf(isRoot)("a hanging disk is detected by commits that do not return", async () => {
  await untilWell();
  const client = await connect();
  run("fsfreeze", "-f", disk);
  let written: Promise<unknown>;
  try {
    written = client.query(`INSERT INTO ${CLIENT}.kept VALUES (1)`);
    await untilStalled();
    const report = await until("an answer", async () => {
      const seen = await engine.observe();
      return seen.report.state === "unresponsive" ? null : seen.report;
    });
    expect(report).toEqual({ state: "running", inRecovery: false, writable: true });
  } finally {
    run("fsfreeze", "-u", disk);
  }
  await written;
  await untilWell();
  await client.end();
});

test.runIf(isRoot)("the long flush of a large commit is not mistaken for a hanging disk", async ({ skip }) => {
  const client = await connect();
  // The rows are small, and the binary log has each of them several times.
  await client.query(`CREATE TABLE ${CLIENT}.long_flush AS SELECT 0 AS n, REPEAT('x', 1 << 20) AS filler`);
  await client.query("BEGIN");
  for (let n = 1; n <= 20; n += 1) await client.query(`UPDATE ${CLIENT}.long_flush SET n = ${n}`);
  await untilWell();
  const device = execFileSync("mountpoint", ["-d", disk], { encoding: "utf8" }).trim();
  skip(!limitWrites(serverProcesses(member.dataDirectory)[0] ?? 0, device, 4 * 1_048_576));
  const beganMs = performance.now();
  let tookMs = 0;
  const committed = client.query("COMMIT").finally(() => (tookMs = performance.now() - beganMs));
  let longestMs = 0;
  await until("the commit", { deadlineMs: 2 * STEP_MS, everyMs: 100 }, async () => {
    longestMs = Math.max(longestMs, await waitMs());
    return tookMs > 0;
  });
  await committed;
  expect(tookMs).toBeGreaterThan(3 * STALL_MS);
  expect(longestMs).toBeLessThan(2 * STALL_MS);
  await client.end();
});

test("commits blocked by a backup's lock are not mistaken for a hanging disk", async () => {
  const [backup, client] = [await connect(), await connect()];
  await client.query("BEGIN");
  await client.query(`INSERT INTO ${CLIENT}.kept VALUES (2)`);
  await backup.query("FLUSH TABLES WITH READ LOCK");
  const written = client.query("COMMIT");
  const endMs = performance.now() + STALL_MS;
  while (performance.now() < endMs) await waitMs();
  // A look that is late counts for a moment. A wait for the lock would only grow.
  await until("no commit that waits for the disk", async () => (await waitMs()) < 1_000);
  await backup.query("UNLOCK TABLES");
  await expect(written).resolves.toBeDefined();
  await Promise.all([backup.end(), client.end()]);
});

test("an unresponsive server is reported as stalling its commits for as long as it hangs", async () => {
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

test.runIf(isRoot)("a disk that is full of binary logs is reported, and the remedy frees it", async () => {
  const untilFull = (isFull: boolean, first: () => Promise<unknown> = async () => {}) =>
    until(isFull ? "a full disk" : "room", POLL_LIMITS, async () => {
      await first();
      const seen = await engine.observe();
      const codes = seen.health.troubles.map(({ code }) => code);
      const isSo = seen.report.state === "running" && codes.includes("disk-full") === isFull;
      return isSo ? seen : notYet(JSON.stringify(seen.health.troubles));
    });
  const client = await connect();
  await client.query(`CREATE TABLE ${CLIENT}.wide AS SELECT 0 AS n, REPEAT('x', 1 << 20) AS filler`);
  // Each logs the row twice.
  for (let n = 1; n <= 20; n += 1) await client.query(`UPDATE ${CLIENT}.wide SET n = ${n}`);
  await client.query("FLUSH BINARY LOGS");
  const { bavail, bsize } = statfsSync(disk);
  run("fallocate", "-l", String(bavail * bsize - LEFT_BYTES), join(disk, "filler"));
  const [purge = ""] = statementsIn(printedRemedy(await untilFull(true), "disk-full"));
  expect(purge).toContain("PURGE BINARY LOGS");
  const files = readdirSync(disk).filter((name) => /^binlog\.\d+$/.test(name));
  // The server keeps a file until it has written a checkpoint to the next.
  await untilFull(false, () => client.query(purge.replace("FILE", files.toSorted().at(-1) ?? "")));
  await client.end();
});
