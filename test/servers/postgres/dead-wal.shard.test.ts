/**
 * Where the log of a killed server ends: read from its files, and compared with what the server's own recovery says, and
 * with what `pg_waldump` says where there is one.
 */
import { execFileSync, spawnSync } from "node:child_process";
import { openSync, closeSync, readdirSync, readSync, rmSync, writeSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { parseLsn, formatLsn, normalizeLsn } from "#shared/domain/position.ts";
import { readControlFile } from "../../../agent/engine/postgres/files/control-file.ts";
import { configureControldata } from "../../../agent/engine/postgres/files/controldata.ts";
import { LogPages, segmentFile } from "../../../agent/engine/postgres/wal/pages.ts";
import { walkedLsn, findWalkStart, walkRecords } from "../../../agent/engine/postgres/wal/walk.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import {
  removeDirectory,
  removeSharedMemory,
  listSharedMemory,
  type Account,
  type RealMember,
  type SharedMemory,
} from "../../support/harness/postgres.ts";
import { launchServer } from "../../support/harness/server.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { servers } from "../../support/servers/servers.ts";
import { killServer } from "./kill-server.ts";

const STEP_MS = 30_000;
const SEVENTEEN_MIB = 17 * 1_024 * 1_024;
const WHOLE = Number.MAX_SAFE_INTEGER;

// Spec: CHOOSE-10
describe.each(servers)("the WAL of a killed server of version $major", (server) => {
  let account: Account;
  let directory: string;
  let binDirectory: string;
  let member: RealMember;
  let marks: string[];
  const memory: SharedMemory[] = [];

  beforeAll(async () => {
    const created = await createServers(POSTGRES, { binDirectory: server.binDirectory });
    ({ account, directory, binDirectory } = created);
    [member] = created.members;
    rmSync(join(member.dataDirectory, "standby.signal"));
    await launchServer(member, { binDirectory, account });
    marks = await writeALot();
    memory.push(listSharedMemory(member.dataDirectory));
    killServer(member.dataDirectory);
    await until(
      "the end",
      { deadlineMs: STEP_MS, everyMs: 5 },
      () => serverProcesses(member.dataDirectory).length === 0,
    );
  });

  afterAll(async () => {
    killServer(member.dataDirectory);
    for (const left of memory) await removeSharedMemory(left);
    await until(
      "the end",
      { deadlineMs: STEP_MS, everyMs: 5 },
      () => serverProcesses(member.dataDirectory).length === 0,
    );
    await removeDirectory(directory);
  });

  /** Records of every size, across pages and segments, a segment ended early, and where the log stood in between. */
  async function writeALot(): Promise<string[]> {
    return withSession({ port: member.port, deadlineMs: STEP_MS }, async (client) => {
      const places: string[] = [];
      const mark = async () => {
        const { rows } = await client.query<{ at: string }>("SELECT pg_current_wal_flush_lsn()::text AS at");
        places.push(rows[0]?.at ?? "");
      };
      await client.query("CREATE TABLE t (id serial PRIMARY KEY, v text)");
      await mark();
      for (let size = 1; size < 100_000; size = Math.ceil(size * 1.7)) {
        await client.query("INSERT INTO t (v) SELECT repeat('x', $1) FROM generate_series(1, 5)", [size]);
        await client.query("SELECT pg_logical_emit_message(false, 'test', repeat('y', $1))", [size]);
        await mark();
      }
      await client.query("SELECT pg_switch_wal()");
      await mark();
      await client.query("CHECKPOINT");
      await client.query("SELECT pg_logical_emit_message(true, 'test', repeat('z', $1))", [SEVENTEEN_MIB]);
      await mark();
      for (let row = 0; row < 500; row += 1) await client.query("INSERT INTO t (v) VALUES ('last')");
      await mark();
      return places;
    });
  }

  function endFrom(known: string): string | null {
    const pages = LogPages.open(member.dataDirectory, 1);
    if (!pages) return null;
    try {
      const first = findWalkStart(pages, known);
      const walked = first && walkRecords(pages, first, WHOLE);
      return walked?.isEnd ? walkedLsn(walked) : null;
    } finally {
      pages.close();
    }
  }

  test("has the same end, wherever the scan starts", () => {
    const end = endFrom(marks.at(-1) ?? "");
    expect(end).not.toBeNull();
    expect(parseLsn(end ?? "0/0")).toBeGreaterThanOrEqual(parseLsn(marks.at(-1) ?? ""));
    for (const mark of marks) expect(endFrom(mark)).toBe(end);
    const inside = marks.flatMap((mark) => [-3n, 1n, 8_191n].map((step) => formatLsn(parseLsn(mark) + step)));
    for (const place of inside.filter((lsn) => parseLsn(lsn) <= parseLsn(end ?? ""))) expect(endFrom(place)).toBe(end);
    configureControldata({ binDirectory, runAs: null });
    const control = readControlFile(member.dataDirectory);
    expect(endFrom(control?.checkpoint.lsn ?? "")).toBe(end);
  });

  test("has the same end whether it is scanned in pieces or at once", () => {
    const pages = LogPages.open(member.dataDirectory, 1);
    const first = pages && findWalkStart(pages, marks[0] ?? "");
    if (!pages || !first) throw new Error("no log");
    let walked = first;
    let pieces = 0;
    for (; !walked.isEnd; pieces += 1) walked = walkRecords(pages, walked, 100_000);
    pages.close();
    expect(pieces).toBeGreaterThan(4);
    expect(walkedLsn(walked)).toBe(endFrom(marks[0] ?? ""));
  });

  test("ends before a record with a corrupted byte", () => {
    const end = endFrom(marks[0] ?? "");
    const [place] = marks.slice(-2);
    const target = Number(parseLsn(place ?? "")) + 40;
    const segmentBytes = 16 * 1_024 * 1_024;
    const file = segmentFile(1, Math.floor(target / segmentBytes), segmentBytes);
    const fd = openSync(join(member.dataDirectory, "pg_wal", file), "r+");
    const byte = Buffer.alloc(1);
    readSync(fd, byte, 0, 1, target % segmentBytes);
    writeSync(fd, Buffer.from([(byte[0] ?? 0) ^ 0x10]), 0, 1, target % segmentBytes);
    const shortened = endFrom(marks[0] ?? "");
    writeSync(fd, byte, 0, 1, target % segmentBytes);
    closeSync(fd);
    expect(parseLsn(shortened ?? "")).toBeLessThanOrEqual(BigInt(target));
    expect(parseLsn(shortened ?? "")).toBeGreaterThan(BigInt(target) - 200n);
    expect(endFrom(marks[0] ?? "")).toBe(end);
  });

  test("ends where pg_waldump says", () => {
    const path = join(member.dataDirectory, "pg_wal");
    const words = ["--path", path, "--timeline", "1", "--start", marks.at(-2) ?? ""];
    const { stderr } = spawnSync(join(binDirectory, "pg_waldump"), words, { encoding: "utf8", maxBuffer: 1 << 28 });
    const [, told] = /error in WAL record at [0-9A-F/]+: .* at ([0-9A-F]+\/[0-9A-F]+)/.exec(stderr) ?? [];
    expect(normalizeLsn(told ?? "")).toBe(endFrom(marks[0] ?? ""));
  });

  test("ends, by the agent's scan, exactly where the server's replay ends when it is restarted as a standby", async () => {
    const end = endFrom(marks[0] ?? "");
    execFileSync("touch", [join(member.dataDirectory, "standby.signal")]);
    await launchServer(member, { binDirectory, account });
    await until("the replay", { deadlineMs: STEP_MS, everyMs: 10 }, () =>
      withSession({ port: member.port, deadlineMs: STEP_MS }, async (client) => {
        const { rows } = await client.query<{ at: string }>("SELECT pg_last_wal_replay_lsn()::text AS at");
        return normalizeLsn(rows[0]?.at ?? "0/0") === end || notYet(`it is at ${rows[0]?.at}, not ${end}`);
      }),
    );
    memory.push(listSharedMemory(member.dataDirectory));
    expect(readdirSync(join(member.dataDirectory, "pg_wal")).length).toBeGreaterThan(2);
  });
});
