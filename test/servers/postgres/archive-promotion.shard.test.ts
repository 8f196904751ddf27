/** Standbys that may fetch log from an archive are promoted with what is on their own disks. */
import {
  chmodSync,
  copyFileSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  truncateSync,
} from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { unblockArchive } from "../../../agent/engine/postgres/archive/restore-command.ts";
import { createPostgresEngine, launchServer } from "../../support/harness/server.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { servers } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

/** Says "not there" after a minute, as an archive on a host that has just died may. */
const HANGING = "sleep 60; false";

// Spec: CHOOSE-8
describe.each(servers)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;
  let archive: string;

  beforeAll(async () => {
    cluster = await Replicated.make(server, { count: 3 });
    archive = join(cluster.directory, "archive");
    mkdirSync(archive);
    chmodSync(archive, 0o755);
    for (const node of cluster.nodes) cluster.configure(node, [`restore_command = 'cp ${archive}/%f "%p"'`]);
    await cluster.open();
  });

  afterAll(() => cluster.remove());

  /** What an archiver leaves that was killed in the middle of each copy. */
  function archivePieces({ member }: Node): void {
    const wal = join(member.dataDirectory, "pg_wal");
    for (const file of readdirSync(wal).filter((name) => /^[0-9A-F]{24}$/.test(name))) {
      copyFileSync(join(wal, file), join(archive, file));
      truncateSync(join(archive, file), 1_000_000);
      chmodSync(join(archive, file), 0o644);
    }
  }

  /** Kills the primary, once the replicas have all that it has. */
  async function lose(primary: Node, replicas: Node[]): Promise<void> {
    for (const replica of replicas) await cluster.untilSame(primary, replica);
    archivePieces(primary);
    await cluster.kill(primary);
  }

  /** Who sleeps in the server's directory. */
  function restoringOf({ member }: Node): string[] {
    return readdirSync("/proc").filter((pid) => {
      try {
        return (
          readlinkSync(`/proc/${pid}/cwd`) === member.dataDirectory &&
          readFileSync(`/proc/${pid}/cmdline`, "latin1").startsWith("sleep")
        );
      } catch {
        return false;
      }
    });
  }

  test("a partial segment in the archive does not prevent a promotion", async () => {
    const [primary, successor, other] = [cluster.node(0), cluster.node(1), cluster.node(2)];
    await cluster.sql(primary, "INSERT INTO kept SELECT generate_series(1, 1000)");
    await lose(primary, [successor, other]);
    expect(await successor.engine.promote(3, STEP_MS)).toEqual({ ok: true });
    expect(await cluster.count(successor)).toBe(1000);
  });

  test("after a promotion, another standby fetches from the archive the WAL that it can no longer stream", async () => {
    const [successor, other] = [cluster.node(1), cluster.node(2)];
    for (const file of readdirSync(archive)) rmSync(join(archive, file));
    mustBeOk(await cluster.fence(other));
    await cluster.sql(successor, "INSERT INTO kept SELECT generate_series(1, 1000)");
    const [row] = await cluster.sql(successor, "SELECT pg_walfile_name(pg_current_wal_lsn()) AS file");
    const file = String(row?.["file"]);
    await cluster.sql(successor, "SELECT pg_switch_wal()");
    const wal = join(successor.member.dataDirectory, "pg_wal");
    copyFileSync(join(wal, "00000003.history"), join(archive, "00000003.history"));
    copyFileSync(join(wal, file), join(archive, file));
    for (const name of readdirSync(archive)) chmodSync(join(archive, name), 0o644);
    // From nowhere else: it is told to stream from a server that is down.
    mustBeOk(await other.engine.start(STEP_MS));
    mustBeOk(await other.engine.follow(cluster.node(0).engine.endpoint, STEP_MS));
    await until("the rows of the archive", async () => (await cluster.count(other)) === 2000);
    expect(await other.engine.follow(successor.engine.endpoint, STEP_MS)).toEqual({ ok: true });
    await cluster.untilSame(successor, other);
  });

  test("a hanging restore_command delays neither a start nor a promotion, and leaves no process behind", async () => {
    const [primary, successor] = [cluster.node(1), cluster.node(2)];
    mustBeOk(await cluster.fence(successor));
    cluster.configure(successor, [`restore_command = '${HANGING}'`]);
    expect(await successor.engine.start(STEP_MS)).toEqual({ ok: true });
    await lose(primary, [successor]);
    await until("the command hangs", () => restoringOf(successor).length > 0);
    expect(await successor.engine.promote(4, STEP_MS)).toEqual({ ok: true });
    expect(await cluster.count(successor)).toBe(2000);
    expect(restoringOf(successor)).toEqual([]);
  });

  // Spec: FREEZE-2
  test("a standby with a slow restore_command still reports where its WAL ends", async () => {
    const node = cluster.node(0);
    mustBeOk(await cluster.fence(node));
    // As on a primary that was taken over, and never promoted.
    unblockArchive(node.member.dataDirectory);
    cluster.configure(node, ["restore_command = 'sleep 0.7; false'"]);
    mustBeOk(await node.engine.start(STEP_MS));
    // The archive is shut while a server starts. An agent that is busy, or starts later, misses the pauses of that time.
    await node.engine.close();
    await until("the command runs", () => restoringOf(node).length > 0);
    node.engine = createPostgresEngine(node.member, cluster);
    await until("its position", async () => (await node.engine.observe()).isWhole);
    const [row] = await cluster.sql(node, "SELECT pg_last_wal_replay_lsn()::text AS lsn");
    expect((await node.engine.observe()).position?.lsn).toBe(row?.["lsn"]);
    mustBeOk(await cluster.fence(node));
  });

  // Version 13 reads the setting at a start alone: the agent's next start keeps it from the archive.
  test.skipIf(server.major < 14)(
    "a standby that was started by hand with a restore_command is promoted with every row",
    async () => {
      const [primary, successor] = [cluster.node(2), cluster.node(1)];
      mustBeOk(await cluster.fence(successor));
      await launchServer(successor.member, cluster);
      mustBeOk(await successor.engine.follow(primary.engine.endpoint, STEP_MS));
      await lose(primary, [successor]);
      expect(await successor.engine.promote(5, STEP_MS)).toEqual({ ok: true });
      expect(await cluster.count(successor)).toBe(2000);
    },
  );
});
