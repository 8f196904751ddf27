/** What a restore or an interrupted backup has left in a data directory, and what the agent's start makes of it. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { writeDurably } from "../../../agent/os/files.ts";
import { launchServer, stopServer } from "../../support/harness/server.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { takeBaseBackup } from "./base-backup.ts";
import { until } from "../../support/harness/until.ts";
import { killServer } from "./kill-server.ts";
import { configure, connect, mustSucceed, query, setOptions, STEP_MS, untilSeen } from "./members.ts";
import type { Node } from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";

const FENCE = { fastMs: 10_000, killMs: 15_000, deadlineMs: 20_000 };

describe.each(newestOnly)("on PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let node: Node;
  let timeline = 2;
  const file = (name: string) => join(node.member.dataDirectory, name);
  const rows = async () => (await query(node.member, "SELECT n FROM kept ORDER BY n")).map(({ n }) => n);

  async function open(): Promise<void> {
    await mustSucceed(node.engine.start(STEP_MS));
    await mustSucceed(node.engine.promote((timeline += 2), STEP_MS));
    await node.engine.observe();
  }

  async function kill(): Promise<void> {
    killServer(node.member.dataDirectory);
    await mustSucceed(node.engine.fence(FENCE));
  }

  const refusal = (words: string) => ({ ok: false, code: "start-refused", detail: expect.stringContaining(words) });

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, {
      count: 1,
      binDirectory: tested.binDirectory,
      settings: ["wal_keep_size = 64MB", "restore_command = 'false'"],
    });
    [node] = stage.nodes as [Node];
    const stateDirectory = file("../state");
    mkdirSync(stateDirectory);
    await open();
    // A new engine, because the old one is about to write the checkpoint of its promotion.
    await setOptions(stage, { stateDirectory });
    await query(node.member, "CREATE TABLE kept AS SELECT 1 AS n");
  });

  afterAll(() => stage.close());

  // Spec: OPEN-4
  test("the agent refuses to start a restored server that has yet to reach its recovery target, and starts it once the restore is finished", async () => {
    const restore = await takeBaseBackup(node.member, stage.binDirectory);
    const [at] = await query(
      node.member,
      `SELECT pg_current_xact_id()::text AS xid, pg_sleep(1.1), clock_timestamp()::text AS time,
        (clock_timestamp() AT TIME ZONE 'Pacific/Honolulu')::text AS local, pg_current_wal_insert_lsn()::text AS lsn`,
    );
    await query(node.member, "DELETE FROM kept");
    await kill();
    await restore();
    const settings = readFileSync(file("postgresql.conf"));
    const aimAt = (line: string) => {
      writeFileSync(file("postgresql.conf"), settings);
      configure(node.member, [line, "recovery_target_action = promote"]);
    };

    // With the `standby.signal` of a base backup alone.
    for (const kind of ["xid", "lsn", "time"]) {
      const line = `recovery_target_${kind} = '${String(at?.[kind])}'`;
      aimAt(line);
      expect(await node.engine.start(STEP_MS)).toEqual(refusal(line));
    }
    const local = `recovery_target_time = '${String(at?.["local"])}'`;
    aimAt(`timezone = 'Pacific/Honolulu'\n${local}`);
    expect(await node.engine.start(STEP_MS)).toEqual(refusal(local));
    writeDurably(file("recovery.signal"), "");
    const time = `recovery_target_time = '${String(at?.["time"])}'`;
    for (const line of ["recovery_target = 'immediate'", "recovery_target_name = 'before'", time]) {
      aimAt(line);
      expect(await node.engine.start(STEP_MS)).toEqual(refusal(line));
    }
    expect(await node.engine.restart(STEP_MS)).toEqual(refusal(time));
    const { health } = await untilSeen(node.engine, "the reason", (seen) => seen.health.troubles.length > 0);
    expect(health.troubles).toContainEqual(expect.objectContaining({ detail: expect.stringContaining(time) }));

    rmSync(file("standby.signal"));
    await launchServer(node.member, stage);
    await untilSeen(node.engine, "the end of the restore", ({ report }) => "writable" in report && report.writable);
    await stopServer(node.member, "fast");
    await open();
    expect(await rows()).toEqual([1]);

    // As after a restore with both signal files, under an agent of an earlier version.
    writeDurably(file("recovery.signal"), "");
    await setOptions(stage, { stateDirectory: file("../state") });
    await untilSeen(node.engine, "the primary", ({ report }) => "writable" in report && report.writable);
    await kill();
    await open();
  });

  /** From version 15 on there is no exclusive backup: the test writes the label that it would have written. */
  async function beginBackup(): Promise<void> {
    if (tested.major < 15) return void (await query(node.member, "SELECT pg_start_backup('nightly', true)"));
    const session = await connect(node.member);
    await session.query("SELECT pg_backup_start('nightly', true)");
    const sql = "SELECT redo_lsn, redo_wal_file, checkpoint_lsn FROM pg_control_checkpoint()";
    const [at] = (await session.query<Record<string, string>>(sql)).rows;
    await session.end();
    const lines = [
      `START WAL LOCATION: ${at?.["redo_lsn"]} (file ${at?.["redo_wal_file"]})`,
      `CHECKPOINT LOCATION: ${at?.["checkpoint_lsn"]}`,
      "BACKUP METHOD: pg_start_backup",
      "BACKUP FROM: primary",
    ];
    writeDurably(file("backup_label"), `${lines.join("\n")}\n`);
  }

  test.each([
    ["work_mem = 12XB", "work_mem"],
    ["work_mem = 12 MB", "syntax error"],
  ])("a start that fails because of the line `%s` says what is wrong", async (line, cause) => {
    await kill();
    const settings = readFileSync(file("postgresql.conf"));
    configure(node.member, [line]);
    expect(await node.engine.start(STEP_MS)).toMatchObject({ ok: false, detail: expect.stringContaining(cause) });
    writeFileSync(file("postgresql.conf"), settings);
    await open();
  });

  // Spec: OPEN-4
  test("the backup_label of a server that was killed during a backup is renamed", async () => {
    await beginBackup();
    await query(node.member, "INSERT INTO kept VALUES (2)");
    await node.engine.observe();
    await kill();
    await open();
    expect(await rows()).toEqual([1, 2]);
    expect(readFileSync(file("backup_label.interrupted"), "utf8")).toContain("pg_start_backup");
    rmSync(file("backup_label.interrupted"));
  });

  // Spec: OPEN-4
  test("the agent refuses to start a restored copy of a server that was killed during a backup, and leaves its backup_label alone", async () => {
    await beginBackup();
    await node.engine.observe();
    await kill();
    await untilSeen(node.engine, "its end", ({ report }) => report.state === "stopped");
    const { dataDirectory } = node.member;
    for (const copy of ["copy", "second"]) execFileSync("cp", ["-a", dataDirectory, `${dataDirectory}.${copy}`]);
    const restore = (copy: string) => {
      rmSync(dataDirectory, { recursive: true });
      renameSync(`${dataDirectory}.${copy}`, dataDirectory);
    };

    restore("copy");
    expect(await node.engine.start(STEP_MS)).toEqual(refusal(file("backup_label")));
    // The remedy for a restored backup. This one has no end, and the server reads its label.
    rmSync(file("postmaster.pid"));
    void node.engine.start(STEP_MS);
    await until("the server has read the label", () => existsSync(file("backup_label.old")));
    expect(existsSync(file("backup_label.interrupted"))).toBe(false);
    await mustSucceed(node.engine.fence(FENCE));

    // The remedy for a killed server.
    restore("second");
    renameSync(file("backup_label"), file("backup_label.interrupted"));
    await open();
    expect(await rows()).toEqual([1, 2]);
  });
});
