/**
 * A former primary whose log has diverged is rebuilt from the one that reigns: on the oldest installed PostgreSQL by
 * pg_rewind and clone commands, on the newest by the default clone command.
 */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import {
  appendFileSync,
  chmodSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { basename, dirname, join } from "node:path";
import { pino } from "pino";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "vitest";
import type { LogPoint } from "#shared/domain/messages.ts";
import { commonPoint, parseLsn, formatLsn, type Position } from "#shared/domain/position.ts";
import type { EngineOutcome, Engine } from "../../../agent/engine/engine.ts";
import { fenceServer } from "../../../agent/engine/postgres/server/fence.ts";
import type { RebuildOptions } from "../../../agent/engine/postgres/options.ts";
import { lockData } from "../../../agent/os/lock.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { CLONE_COMMAND } from "../../../agent/engine/postgres/rebuild/clone-command.ts";
import {
  SEGMENT_HEADER_BYTES,
  isWritten,
  parseSegmentHeader,
  parseSegment,
  findSegmentsFromFork,
  segmentStartLsn,
  type Segment,
  type SegmentHeader,
} from "../../../agent/engine/postgres/wal/segments.ts";
import {
  demoAccount,
  demoDirectory,
  removeDirectory,
  removeSharedMemory,
  listSharedMemory,
  type Account,
  type RealMember,
  type SharedMemory,
} from "../../support/harness/postgres.ts";
import { PROBE_TIMEOUT_MS } from "../../support/harness/server.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { giveCertificate, setLogins, untilSeen } from "./members.ts";
import { killRewindAtWork } from "./kill-rewind.ts";
import { killServer } from "./kill-server.ts";
import { Replicated, type Node } from "./replicated.ts";
import { oldest, server } from "../../support/servers/servers.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";

const BASEBACKUP = `"$INTERREX_BIN_DIRECTORY/pg_basebackup" -h "$INTERREX_SOURCE_HOST" -p "$INTERREX_SOURCE_PORT" -U "$INTERREX_SOURCE_USER" -D "$INTERREX_TARGET_DIRECTORY" -X stream -c fast`;
const STEP_MS = 30_000;
const REBUILD_MS = 60_000;
const POLL_LIMITS = { deadlineMs: STEP_MS, everyMs: 5 };
const FENCE = { fastMs: 30_000, killMs: 35_000, deadlineMs: 45_000 };

let account: Account;
let directory: string;
let scene: Scene;

beforeAll(async () => {
  account = await demoAccount();
});

/** Two members whose logs have parted: the former primary holds rows 100 and 101, the one that reigns 200 and 201. */
interface Scene {
  binDirectory: string;
  old: RealMember;
  reigning: RealMember;
  keepDirectory: string;
  engines: Engine[];
  memory: SharedMemory[];
  fork: LogPoint;
}

function engineFor(member: RealMember, binDirectory: string, allowed: RebuildOptions | null): Engine {
  return postgresEngine({
    dataDirectory: member.dataDirectory,
    binDirectory,
    socketDirectory: member.socketDirectory,
    listenHost: member.host,
    port: member.port,
    user: "postgres",
    database: "postgres",
    replicationUser: "replicator",
    passwordFile: null,
    memberSlots: true,
    applicationName: member.name,
    runAs: account,
    probeTimeoutMs: PROBE_TIMEOUT_MS,
    logFile: member.logFile,
    log: pino({ level: "silent" }),
    rebuild: allowed,
    ...(allowed && { keepDirectory: allowed.keepDirectory }),
  });
}

function engineOfOld(allowed: RebuildOptions | null): Engine {
  const engine = engineFor(scene.old, scene.binDirectory, allowed);
  scene.engines.push(engine);
  return engine;
}

async function makeScene(binDirectory: string): Promise<Scene> {
  const { members } = await createServers(POSTGRES, { count: 2, binDirectory, directory });
  const [old, reigning] = members as [RealMember, RealMember];
  appendFileSync(join(old.dataDirectory, "postgresql.conf"), "work_mem = '7MB'\n");
  const engines = [old, reigning].map((member) => engineFor(member, binDirectory, null)) as [Engine, Engine];
  const keepDirectory = join(directory, "kept");
  const made: Scene = {
    binDirectory,
    old,
    reigning,
    keepDirectory,
    engines,
    memory: [],
    fork: { timeline: 0, lsn: "" },
  };
  const [first, second] = engines;
  for (const engine of engines) mustBeOk(await engine.start(STEP_MS));
  mustBeOk(await first.promote(2, STEP_MS));
  // Up to version 15 pg_rewind uses the last checkpoint's timeline: without one it misses the reign of `old`.
  await run(old, "CHECKPOINT");
  await run(old, "CREATE ROLE replicator REPLICATION SUPERUSER LOGIN", "CREATE TABLE kept (id int)");
  await run(old, "INSERT INTO kept VALUES (1), (2)");
  mustBeOk(await second.follow(first.endpoint, STEP_MS));
  await untilCount(reigning, 2);
  mustBeOk(await second.freeze(STEP_MS));
  await run(old, "INSERT INTO kept VALUES (100)", "INSERT INTO kept VALUES (101)");
  mustBeOk(await second.promote(3, STEP_MS));
  await run(reigning, "INSERT INTO kept VALUES (200)", "INSERT INTO kept VALUES (201)");
  const positions = await Promise.all(engines.map(async (engine) => (await engine.observe()).position as Position));
  made.fork = commonPoint(positions[0] as Position, positions[1] as Position) as LogPoint;
  return made;
}

/** The former primary as its agent finds it: down after a crash or in good order, or started read-only since. */
async function bringDown(how: "crashed" | "stopped" | "read-only"): Promise<void> {
  const { old, memory, engines } = scene;
  memory.push(listSharedMemory(old.dataDirectory));
  // The primary does not have it any more.
  appendFileSync(join(old.dataDirectory, "postgresql.auto.conf"), "primary_slot_name = 'interrex_db1'\n");
  const engine = engines[0] as Engine;
  if (how === "crashed") {
    killServer(old.dataDirectory);
    await until("its end", POLL_LIMITS, () => {
      const left = serverProcesses(old.dataDirectory);
      return left.length === 0 || notYet(left.join(", "));
    });
  } else {
    mustBeOk(await engine.fence(FENCE));
    if (how === "read-only") mustBeOk(await engine.start(STEP_MS));
  }
}

function mustBeOk(outcome: EngineOutcome): void {
  expect(outcome).toMatchObject({ ok: true });
}

async function run({ port }: RealMember, ...statements: string[]): Promise<void> {
  await withSession({ port, deadlineMs: STEP_MS }, async (client) => {
    for (const sql of statements) await client.query(sql);
  });
}

function rowsOf({ port }: RealMember): Promise<number[]> {
  return withSession({ port, deadlineMs: STEP_MS }, async (client) => {
    const { rows } = await client.query<{ id: number }>("SELECT id FROM kept ORDER BY id");
    return rows.map(({ id }) => id);
  });
}

async function untilCount(member: RealMember, count: number): Promise<void> {
  await until(`${count} rows on ${member.name}`, POLL_LIMITS, async () => {
    const rows = await rowsOf(member).catch(() => []);
    return rows.length === count || notYet(`${rows.length}`);
  });
}

/** Every path of a data directory with what is in it. */
function listing(root: string): string[] {
  return readdirSync(root, { recursive: true, encoding: "utf8" })
    .toSorted()
    .map((path) => {
      const whole = join(root, path);
      if (!lstatSync(whole).isFile()) return path;
      return `${path} ${createHash("sha256").update(readFileSync(whole)).digest("hex")}`;
    });
}

/** Refused by this code, the data directory as it was, and nothing left beside it or among the kept logs. */
async function expectUntouched(engine: Engine, code: string, deadlineMs?: number): Promise<string> {
  const { dataDirectory } = scene.old;
  const before = { data: listing(dataDirectory), home: readdirSync(dirname(dataDirectory)) };
  const outcome = await rebuild(engine, deadlineMs);
  expect(outcome).toMatchObject({ ok: false, code });
  expect({ data: listing(dataDirectory), home: readdirSync(dirname(dataDirectory)) }).toEqual(before);
  expect(keptLogs()).toEqual([]);
  return outcome.detail ?? "";
}

/** It starts read-only, follows, streams, has the rows of the one that reigns, and its own configuration. */
async function expectJoined(engine: Engine): Promise<void> {
  const { old, reigning } = scene;
  expect((await engine.observe()).report).toEqual({ state: "stopped" });
  expect(existsSync(join(old.dataDirectory, "standby.signal"))).toBe(true);
  mustBeOk(await engine.start(STEP_MS));
  const seen = await untilSeen(engine, "its position", ({ position }) => position !== null);
  expect(seen.report).toEqual({ state: "running", inRecovery: true, writable: false });
  expect(seen.receiver).toEqual({ streaming: false, configured: null });
  expect(seen.position).toMatchObject({ timeline: 3 });
  await run(reigning, "INSERT INTO kept VALUES (300)");
  mustBeOk(await engine.follow({ host: reigning.host, port: reigning.port }, STEP_MS));
  await until("the stream", POLL_LIMITS, async () => {
    const { receiver } = await engine.observe();
    return receiver.streaming;
  });
  await untilCount(old, 5);
  expect(await rowsOf(old)).toEqual([1, 2, 200, 201, 300]);
  const settings = await withSession({ port: old.port, deadlineMs: STEP_MS }, async (client) => {
    const { rows } = await client.query("SELECT current_setting('work_mem') AS memory, inet_server_port() AS port");
    return rows[0] as unknown;
  });
  expect(settings).toEqual({ memory: "7MB", port: old.port });
}

function keptLogs(): string[] {
  const { keepDirectory } = scene;
  return existsSync(keepDirectory) ? readdirSync(keepDirectory).map((name) => join(keepDirectory, name)) : [];
}

function expectKept(): string {
  const [kept = "", ...others] = keptLogs();
  expect(others).toEqual([]);
  const { timeline, lsn } = scene.fork;
  expect(basename(kept)).toMatch(new RegExp(`^\\d{8}T\\d{9}Z-${timeline}-${lsn.replace("/", "-")}$`));
  const told = readFileSync(join(kept, "README"), "utf8");
  expect(told).toContain(`fork               ${lsn} on timeline ${timeline}`);
  expect(readdirSync(join(kept, "wal"))).toContain("00000002.history");
  expect(readdirSync(join(kept, "configuration"))).toContain("postgresql.conf");
  return kept;
}

/** Both transactions that only the former primary had, read from the kept copy alone. */
function expectTransactionsIn(kept: string): void {
  const records = readFileSync(join(kept, "records-of-timeline-2.txt"), "utf8");
  expect(records.match(/desc: INSERT /g)).toHaveLength(2);
  expect(records.match(/desc: COMMIT /g)).toHaveLength(2);
}

async function rebuild(engine: Engine, deadlineMs = REBUILD_MS): Promise<EngineOutcome> {
  const { host, port } = scene.reigning;
  const beganMs = performance.now();
  const outcome = await engine.rebuild({ host, port }, scene.fork, deadlineMs);
  process.stdout.write(`rebuild: ${(performance.now() - beganMs).toFixed(0)} ms\n`);
  return outcome;
}

/** Writes until it is told to stop; returns how often. */
function writeUntil({ port }: RealMember, signal: AbortSignal): Promise<number> {
  return withSession({ port, deadlineMs: REBUILD_MS }, async (client) => {
    let count = 0;
    for (; !signal.aborted; count += 1) await client.query("INSERT INTO load VALUES (repeat('y', 5000))");
    return count;
  });
}

async function clearScene(): Promise<void> {
  for (const { dataDirectory } of [scene.old, scene.reigning]) scene.memory.push(listSharedMemory(dataDirectory));
  for (const { dataDirectory } of [scene.old, scene.reigning]) mustBeOk(await fenceServer(dataDirectory, FENCE));
  for (const engine of scene.engines) await engine.close();
  for (const memory of scene.memory) await removeSharedMemory(memory);
}

describe("the WAL segments to save after a timeline fork", () => {
  const SEGMENT_BYTES = 16 * 1024 * 1024;
  const named = (...files: string[]) => files.map((file) => parseSegment(file, SEGMENT_BYTES) as Segment);
  const filesFrom = (files: string[], lsn: string, end: string | null = null) => {
    const range = { fork: { timeline: 2, lsn }, end, segmentBytes: SEGMENT_BYTES };
    const chosen = findSegmentsFromFork(named(...files), range);
    return "found" in chosen
      ? chosen.found.map(({ file }) => file)
      : segmentStartLsn(missing(chosen.missing), SEGMENT_BYTES);
  };
  const missing = (number: bigint): Segment => ({ file: "", timeline: 2, number });
  const [second, third, fourth] = ["000000020000000000000002", "000000020000000000000003", "000000020000000000000004"];

  // Spec: RECOVER-1
  test("run from the segment of the fork to the last one, and exclude earlier timelines", () => {
    expect(filesFrom([fourth, third, second, "000000010000000000000003"], "0/3000060")).toEqual([third, fourth]);
  });

  test("include every later timeline, and partial segments", () => {
    const later = ["000000020000000000000003.partial", "000000040000000000000003", "000000040000000000000004"];
    expect(filesFrom([...later, second], "0/2000028")).toEqual([second, ...later]);
  });

  test.each([
    ["the first", [fourth], "0/3000060", null, "0/3000000"],
    ["a middle one", [second, fourth], "0/2000028", null, "0/3000000"],
    ["the last", [second, third], "0/2000028", "0/4000028", "0/4000000"],
  ])("are reported as incomplete if %s is missing", (_, files, fork, end, expected) => {
    expect(filesFrom(files, fork, end)).toBe(expected);
  });

  test("are none if the WAL ends at a fork on a segment boundary", () => {
    expect(filesFrom([second, third], "0/4000000", "0/4000000")).toEqual([]);
    expect(filesFrom([second, third], "0/4000000", "0/4000028")).toBe("0/4000000");
  });

  test("do not include the next segment if the WAL ends on a segment boundary", () => {
    expect(filesFrom([second, third], "0/2000028", "0/4000000")).toEqual([second, third]);
  });

  test("are numbered consecutively across 4 GB boundaries, whatever the segment size", () => {
    const [before, after] = named("0000000200000000000000FF", "000000020000000100000000") as [Segment, Segment];
    expect(after.number - before.number).toBe(1n);
    expect(segmentStartLsn(after, SEGMENT_BYTES)).toBe("1/0");
    expect(parseSegment("000000020000000100000001", 1024 ** 3)?.number).toBe(5n);
    expect(parseSegment("00000002.history", SEGMENT_BYTES)).toBeNull();
  });

  test("exclude a recycled segment, whose header still has its old address", () => {
    const page = Buffer.alloc(SEGMENT_HEADER_BYTES);
    expect(parseSegmentHeader(page)).toBeNull();
    page.writeUInt16LE(0xd110, 0);
    page.writeUInt16LE(0x0002, 2);
    page.writeBigUInt64LE(0x3000000n, 8);
    page.writeUInt32LE(SEGMENT_BYTES, 32);
    const head = parseSegmentHeader(page) as SegmentHeader;
    const [whole, recycled] = named(third, "000000020000000000000009") as [Segment, Segment];
    expect([isWritten(whole, head), isWritten(recycled, head)]).toEqual([true, false]);
  });
});

// Spec: RECOVER-2
describe("with pg_rewind and pg_basebackup", () => {
  beforeEach(async () => {
    directory = await demoDirectory("interrex-rebuild-");
    scene = await makeScene(oldest.binDirectory);
  });
  afterEach(async () => {
    await clearScene();
    await removeDirectory(directory);
  });

  const rewinding = (): RebuildOptions => ({ kind: "rewind", keepDirectory: scene.keepDirectory });
  const cloning = (command = BASEBACKUP): RebuildOptions => ({
    kind: "clone",
    keepDirectory: scene.keepDirectory,
    command,
  });

  test.each(["read-only", "crashed"] as const)(
    "a %s former primary is rewound, and its diverged WAL is saved",
    async (how) => {
      await bringDown(how);
      const engine = engineOfOld(rewinding());
      const outcome = await rebuild(engine);
      expect(outcome).toMatchObject({ ok: true, detail: expect.stringContaining("pg_rewind") as string });
      const kept = expectKept();
      expectTransactionsIn(kept);
      expect(outcome.detail).toContain(kept);
      // Spec: LOSS-2
      const table = how === "crashed" ? /relation [\d/]+/ : /postgres\.public\.kept/;
      expect(outcome.detail).toMatch(
        new RegExp(`\\(2 commits (at|from) 2.* UTC.*, with changes to ${table.source}\\)`),
      );
      expect(readdirSync(kept)).not.toContain("rewind-begun");
      await expectJoined(engine);
    },
  );

  // Spec: ID-7
  test.each(["read-only", "crashed"] as const)(
    "a %s former primary is cloned, and its old data directory is kept",
    async (how) => {
      await bringDown(how);
      const engine = engineOfOld(cloning());
      const outcome = await rebuild(engine);
      const home = dirname(scene.old.dataDirectory);
      const diverged = readdirSync(home).filter((name) => name.startsWith("data.diverged-"));
      expect(diverged).toHaveLength(1);
      expect(outcome).toMatchObject({ ok: true, detail: expect.stringContaining(diverged[0] ?? "-") as string });
      expect(readdirSync(home).filter((name) => name.includes(".clone-"))).toEqual([]);
      expectTransactionsIn(expectKept());
      await expectJoined(engine);
      // Whoever comes to it now finds it taken, as the old one was.
      expect(lockData(scene.old.dataDirectory)).toBe(false);
    },
  );

  test.each(["rewind", "clone"] as const)("a %s succeeds while the primary is written to", async (kind) => {
    await bringDown("read-only");
    const { reigning } = scene;
    await run(reigning, "CREATE TABLE load (filler text)");
    const load = new AbortController();
    const ended = writeUntil(reigning, load.signal);
    const engine = engineOfOld(kind === "rewind" ? rewinding() : cloning());
    const outcome = await rebuild(engine);
    load.abort();
    expect(await ended).toBeGreaterThan(10);
    mustBeOk(outcome);
    await expectJoined(engine);
  });

  test("a rewind works although the replication role must use TLS and has its own statement_timeout and role settings", async () => {
    await bringDown("stopped");
    const { reigning } = scene;
    giveCertificate(reigning, account);
    const tls = ["hostssl all replicator 127.0.0.1/32 trust", "hostssl replication replicator 127.0.0.1/32 trust"];
    setLogins(reigning, ["local all all trust", "host all postgres 127.0.0.1/32 trust", ...tls]);
    const settings = ["statement_timeout = 1", "role = pg_monitor"];
    await run(reigning, ...settings.map((setting) => `ALTER ROLE replicator SET ${setting}`));
    await run(reigning, "ALTER SYSTEM SET ssl = on");
    await run(reigning, "SELECT pg_reload_conf()");
    const engine = engineOfOld(rewinding());
    expect(await rebuild(engine)).toEqual({ ok: true, detail: expect.stringContaining("pg_rewind") as string });
    await expectJoined(engine);
  });

  // Spec: RECOVER-1
  test("without the setting `server.rebuild`, a rebuild is refused, and the server keeps running with its data", async () => {
    await bringDown("read-only");
    const pids = serverProcesses(scene.old.dataDirectory);
    const engine = engineOfOld(null);
    expect(await rebuild(engine)).toMatchObject({ ok: false, code: "rebuild-not-allowed" });
    expect(serverProcesses(scene.old.dataDirectory)).toEqual(expect.arrayContaining(pids));
    expect(await rowsOf(scene.old)).toEqual([1, 2, 100, 101]);
    mustBeOk(await engine.fence(FENCE));
    expect(await expectUntouched(engine, "rebuild-not-allowed")).toContain("server.rebuild");
  });

  test.each(["rewind", "clone"] as const)("a %s is refused if the diverged WAL cannot be saved", async (kind) => {
    await bringDown("stopped");
    const wal = join(scene.old.dataDirectory, "pg_wal");
    const segments = readdirSync(wal).filter((name) => /^00000002[0-9A-F]{16}$/.test(name));
    for (const name of segments) renameSync(join(wal, name), join(directory, name));
    const engine = engineOfOld(kind === "rewind" ? rewinding() : cloning());
    expect(await expectUntouched(engine, "log-not-kept")).toContain("put it back there, from the archive");
    for (const name of segments) renameSync(join(directory, name), join(wal, name));
    mustBeOk(await rebuild(engine));
  });

  // Spec: RECOVER-1
  test("a rewind is refused without checksums or wal_log_hints, or if the role may not read files", async () => {
    await bringDown("stopped");
    await run(scene.reigning, "ALTER ROLE replicator NOSUPERUSER");
    const engine = engineOfOld(rewinding());
    expect(await expectUntouched(engine, "rewind-not-possible")).toContain(
      "GRANT EXECUTE ON FUNCTION pg_catalog.pg_ls_dir",
    );
    const checksums = ["--disable", "--no-sync", "-D", scene.old.dataDirectory];
    execFileSync(join(oldest.binDirectory, "pg_checksums"), checksums, {
      timeout: STEP_MS,
      stdio: "ignore",
      ...account,
    });
    expect(await expectUntouched(engine, "rebuild-not-allowed")).toContain("wal_log_hints");
  });

  test("a rewind works without a superuser once the role has the grants that the error message names", async () => {
    await bringDown("stopped");
    const engine = engineOfOld(rewinding());
    await run(scene.reigning, "CHECKPOINT", "ALTER ROLE replicator NOSUPERUSER");
    const refused = await expectUntouched(engine, "rewind-not-possible");
    const grant = /GRANT EXECUTE .* TO replicator/.exec(refused)?.[0];
    expect(grant).toBeDefined();
    await run(scene.reigning, grant ?? "");
    mustBeOk(await rebuild(engine));
    await expectJoined(engine);
  });

  test("after pg_rewind is killed halfway, only a clone repairs the server, and it keeps this host's configuration", async () => {
    await bringDown("read-only");
    const { reigning, old } = scene;
    await run(reigning, "CREATE TABLE bulk AS SELECT g, repeat('x', 500) FROM generate_series(1, 100000) g");
    appendFileSync(join(reigning.dataDirectory, "postgresql.conf"), "work_mem = '9MB'\n");
    const engine = engineOfOld(rewinding());
    const ended = rebuild(engine);
    await killRewindAtWork(old.dataDirectory);
    expect(await ended).toMatchObject({
      ok: false,
      code: "rewind-failed",
      detail: expect.stringContaining("SIGKILL") as string,
    });
    const kept = expectKept();
    expect(readFileSync(join(old.dataDirectory, "postgresql.conf"), "utf8")).toContain("7MB");
    expect(await rebuild(engine)).toMatchObject({ ok: false, code: "rewind-not-possible" });
    expect(keptLogs()).toEqual([kept]);
    const cloner = engineOfOld(cloning());
    mustBeOk(await rebuild(cloner));
    expectTransactionsIn(expectKept());
    await expectJoined(cloner);
  });

  test.each(["left as it is", "emptied"])(
    "provisioning after an interrupted pg_rewind restores the host's configuration files, if the data directory was %s",
    async (how) => {
      await bringDown("stopped");
      const { reigning, old } = scene;
      await run(reigning, "CREATE TABLE bulk AS SELECT g, repeat('x', 500) FROM generate_series(1, 100000) g");
      const engine = engineOfOld(rewinding());
      const ended = rebuild(engine);
      await killRewindAtWork(old.dataDirectory);
      expect(await ended).toMatchObject({ ok: false, code: "rewind-failed" });
      // An agent that was killed with it has restored nothing.
      rmSync(join(expectKept(), "configuration-restored"));
      for (const name of ["postgresql.conf", "pg_hba.conf"]) truncateSync(join(old.dataDirectory, name));
      for (const name of how === "emptied" ? readdirSync(old.dataDirectory) : [])
        rmSync(join(old.dataDirectory, name), { recursive: true });
      mustBeOk(await engine.provision({ host: reigning.host, port: reigning.port }, REBUILD_MS));
      expectTransactionsIn(expectKept());
      await expectJoined(engine);
    },
  );

  // Spec: RECOVER-1
  test("a rewind is refused if the primary has removed its WAL after the fork, and succeeds if the archive has that WAL", async () => {
    await bringDown("stopped");
    const { reigning, old } = scene;
    const archive = join(directory, "archive");
    mkdirSync(archive);
    for (const id of [1, 2]) await run(reigning, `CREATE TABLE filler${id} ()`, "SELECT pg_switch_wal()");
    await run(reigning, "CHECKPOINT");
    const wal = join(reigning.dataDirectory, "pg_wal");
    const first = readdirSync(wal).find((name) => /^00000003\w{16}$/.test(name)) ?? "";
    renameSync(join(wal, first), join(archive, first));
    const engine = engineOfOld(rewinding());
    expect(await expectUntouched(engine, "rebuild-not-allowed")).toMatch(`needs the WAL segment ${first}`);

    appendFileSync(join(old.dataDirectory, "postgresql.conf"), `restore_command = 'cp ${archive}/%f %p'\n`);
    // Somebody has promoted a replica. A server that aims at the latest timeline does not start with this.
    writeFileSync(join(archive, "00000004.history"), "1\t0/1000000\tby hand\n");
    mustBeOk(await rebuild(engine));
    await expectJoined(engine);
  });

  // Spec: RECOVER-1
  test("a rewind survives read-only files and links, and is refused for a directory that it cannot write", async () => {
    await bringDown("stopped");
    const { reigning, old } = scene;
    for (const { name, dataDirectory } of [old, reigning]) {
      for (const file of ["server.key", "notes.txt", "../root.crt"])
        writeFileSync(join(dataDirectory, file), name, { mode: 0o444 });
      symlinkSync("../root.crt", join(dataDirectory, "root.crt"));
    }
    const scripts = join(old.dataDirectory, "scripts");
    mkdirSync(join(scripts, "nightly"), { recursive: true });
    chmodSync(scripts, 0o555);
    const engine = engineOfOld(rewinding());
    expect(await expectUntouched(engine, "rewind-not-possible")).toContain(`cannot write ${scripts}`);
    chmodSync(scripts, 0o755);
    rmSync(scripts, { recursive: true });

    const unreadable = join(reigning.dataDirectory, "pg_hba.conf.saved");
    writeFileSync(unreadable, "# by root", { mode: 0 });
    const lines = await (scene.engines[1] as Engine).check();
    expect(lines.find(({ code }) => code === "readable-files")?.found).toContain(unreadable);
    const refused = await rebuild(engine);
    expect(refused).toMatchObject({
      code: "rewind-not-possible",
      detail: expect.stringContaining("conf.saved") as string,
    });
    expect(readlinkSync(join(old.dataDirectory, "root.crt"))).toBe("../root.crt");
    rmSync(unreadable);

    mustBeOk(await rebuild(engine));
    expect(readlinkSync(join(old.dataDirectory, "root.crt"))).toBe("../root.crt");
    expect(readFileSync(join(old.dataDirectory, "server.key"), "utf8")).toBe(old.name);
    expect(lstatSync(join(old.dataDirectory, "server.key")).mode & 0o777).toBe(0o444);
    await expectJoined(engine);
  });

  test("a clone command that fails, hangs or copies another cluster leaves everything as it was", async () => {
    await bringDown("stopped");
    const failing = engineOfOld(
      cloning('touch "$INTERREX_TARGET_DIRECTORY/half"; echo no route to the backup >&2; exit 3'),
    );
    expect(await expectUntouched(failing, "clone-failed")).toContain("exit status 3 | no route to the backup");
    const hanging = engineOfOld(cloning('sleep 600 & echo $! > "$INTERREX_TARGET_DIRECTORY/../sleeper"; wait'));
    const sleeper = join(dirname(scene.old.dataDirectory), "sleeper");
    expect(await rebuild(hanging, 10_000)).toMatchObject({
      ok: false,
      code: "clone-failed",
      detail: expect.stringContaining("timed out") as string,
    });
    expect(existsSync(`/proc/${readFileSync(sleeper, "utf8").trim()}/exe`)).toBe(false);
    const empty = engineOfOld(cloning("true"));
    expect(await expectUntouched(empty, "clone-failed")).toContain("left no data directory");
    const foreign = engineOfOld(
      cloning('"$INTERREX_BIN_DIRECTORY/initdb" --no-sync --auth=trust -D "$INTERREX_TARGET_DIRECTORY"'),
    );
    expect(await expectUntouched(foreign, "clone-failed")).toContain("system identifier");
  });

  test("a clone is rolled back if the server does not start with it", async () => {
    await bringDown("stopped");
    const engine = engineOfOld(cloning(`${BASEBACKUP} && rm -r "$INTERREX_TARGET_DIRECTORY/base"`));
    expect(await expectUntouched(engine, "clone-failed")).toContain("the server fails with the new data directory");
  });
});

describe("on the newest PostgreSQL", () => {
  beforeEach(async () => {
    directory = await demoDirectory("interrex-rebuild-");
    scene = await makeScene(server.binDirectory);
  });
  afterEach(async () => {
    await clearScene();
    await removeDirectory(directory);
  });

  // Spec: RECOVER-1
  test("the default clone command rebuilds a former primary while clients write to the new primary", async () => {
    await bringDown("read-only");
    const { reigning, keepDirectory } = scene;
    await run(reigning, "CREATE TABLE load (filler text)");
    const load = new AbortController();
    const ended = writeUntil(reigning, load.signal);
    const engine = engineOfOld({ kind: "clone", keepDirectory, command: CLONE_COMMAND });
    const outcome = await rebuild(engine);
    load.abort();
    expect(await ended).toBeGreaterThan(10);
    mustBeOk(outcome);
    expectKept();
    await expectJoined(engine);
  });

  test("a rewind is refused where there is no pg_rewind", async () => {
    await bringDown("stopped");
    const binDirectory = join(directory, "bin");
    mkdirSync(binDirectory);
    for (const program of readdirSync(scene.binDirectory).filter((name) => name !== "pg_rewind")) {
      symlinkSync(join(scene.binDirectory, program), join(binDirectory, program));
    }
    const engine = engineFor(scene.old, binDirectory, { kind: "rewind", keepDirectory: scene.keepDirectory });
    scene.engines.push(engine);
    expect(await expectUntouched(engine, "rewind-not-possible")).toContain("pg_rewind is not there");
  });
});

describe("a replica that has only fallen too far behind", () => {
  let cluster: Replicated;

  beforeAll(async () => {
    cluster = await Replicated.make(server, { count: 2, settings: () => ["wal_keep_size = 0"] });
    await cluster.open();
  });
  afterAll(() => cluster.remove());

  test("is cloned although it has no diverged WAL to save, and no other method is suggested", async () => {
    const [primary, replica] = [cluster.node(0), cluster.node(1)];
    await run(primary.member, "CREATE ROLE replicator REPLICATION SUPERUSER LOGIN");
    const end = await endWithSegment(primary, replica);
    cluster.remember(replica);
    await run(primary.member, "INSERT INTO kept VALUES (1)", "SELECT pg_switch_wal()", "CHECKPOINT");

    const keepDirectory = join(cluster.directory, "kept");
    const rebuildBy = async (allowed: RebuildOptions | null, fork: LogPoint) => {
      const engine = engineFor(replica.member, cluster.binDirectory, allowed);
      try {
        return await engine.rebuild(primary.engine.endpoint, fork, REBUILD_MS);
      } finally {
        await engine.close();
      }
    };
    const lastByte = { ...end, lsn: formatLsn(parseLsn(end.lsn) - 1n) };
    for (const allowed of [null, { kind: "rewind" as const, keepDirectory }]) {
      for (const fork of [end, lastByte]) {
        const refused = await rebuildBy(allowed, fork);
        expect(refused).toMatchObject({ ok: false, code: "rebuild-not-allowed" });
        expect(refused.detail).toMatch(/gone from the primary: set server.rebuild to "clone"/);
      }
    }
    mustBeOk(await rebuildBy({ kind: "clone", keepDirectory, command: CLONE_COMMAND }, end));
    mustBeOk(await replica.engine.start(STEP_MS));
    mustBeOk(await replica.engine.follow(primary.engine.endpoint, STEP_MS));
    await cluster.untilSame(primary, replica);
    expect(await cluster.count(replica)).toBe(1);
  });

  /** Freezes the replica with a log that ends where a file of the log does; the primary may write on at any time. */
  async function endWithSegment(primary: Node, replica: Node): Promise<LogPoint> {
    for (;;) {
      mustBeOk(await replica.engine.follow(primary.engine.endpoint, STEP_MS));
      await run(
        primary.member,
        "CREATE TABLE IF NOT EXISTS filler ()",
        "SELECT txid_current()",
        "SELECT pg_switch_wal()",
      );
      await cluster.untilSame(primary, replica);
      mustBeOk(await replica.engine.freeze(STEP_MS));
      const { position } = await replica.engine.observe();
      if (position && parseLsn(position.lsn) % (16n * 1024n * 1024n) === 0n) {
        return { timeline: position.timeline, lsn: position.lsn };
      }
    }
  }
});
