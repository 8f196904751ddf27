/** A replica that is far behind does not fill the disks of the other members. */
import { statfsSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { lsnDistance } from "#shared/domain/position.ts";
import { serverProcesses, signal, readProcessTitle } from "../../../agent/os/processes.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { moveToDisk, run } from "../../support/servers/disks.ts";
import { query, replicate, setOptions, STEP_MS, untilSeen, type Node } from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";

const DISK_MIB = 512;
/** What is left free: half of the log that the slots hold back. */
const LEFT_BYTES = 64 * 1_048_576;
const POLL_LIMITS = { deadlineMs: 10_000, everyMs: 50 };
const FENCE = { fastMs: 500, killMs: 1_000, deadlineMs: STEP_MS };

// Only root may mount a small disk.
describe.runIf(process.getuid?.() === 0).each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let primary: Node;
  let replica: Node;
  let receiver: number;

  beforeAll(async () => {
    // Without its slot the replica still finds the log, whenever a checkpoint comes.
    stage = await createEngines(POSTGRES, {
      count: 2,
      binDirectory: tested.binDirectory,
      settings: ["wal_keep_size = 1GB"],
    });
    await setOptions(stage, { memberSlots: true });
    [primary, replica] = stage.nodes as [Node, Node];
    moveToDisk(primary.member.dataDirectory, { mib: DISK_MIB });
    await replicate(stage);
    await query(primary.member, "CREATE TABLE kept (n int)");
    receiver =
      serverProcesses(replica.member.dataDirectory).find((pid) => /walreceiver/.test(readProcessTitle(pid))) ?? 0;
  });

  afterAll(async () => {
    for (const { engine } of stage.nodes) await engine.fence(FENCE);
    run("umount", primary.member.dataDirectory);
    await stage.close();
  });

  async function slots(): Promise<string[]> {
    const rows = await query(primary.member, "SELECT slot_name AS name FROM pg_replication_slots ORDER BY 1");
    return rows.map(({ name }) => String(name));
  }

  async function end(): Promise<string> {
    return String((await query(primary.member, "SELECT pg_current_wal_lsn()::text AS lsn"))[0]?.["lsn"]);
  }

  /** What the primary's agent reports while the members are as far as `from`. */
  async function troublesWith(members: string[], from: string | null): Promise<string[]> {
    await primary.engine.observe();
    primary.engine.keepLog(members.map((member) => ({ member, from })));
    return (await primary.engine.observe()).health.troubles.map(({ code, detail }) => `${code}: ${detail}`);
  }

  // Spec: SLOT-1
  test("a slow replica's slot is dropped when it retains more WAL than the disk has room for, even while it streams", async () => {
    const { member } = primary;
    // db3 streams from elsewhere, so its slot here is not in use.
    const members = ["db2", "db3"];
    await until("the slots", POLL_LIMITS, async () => {
      await troublesWith(members, null);
      return (await slots()).length === 2;
    });
    const start = await end();
    signal(receiver, "SIGSTOP");
    for (let count = 0; count < 8; count += 1) {
      await query(member, "INSERT INTO kept VALUES (1)");
      await query(member, "SELECT pg_switch_wal()");
    }
    const { bavail, bsize } = statfsSync(member.dataDirectory);
    run("fallocate", "-l", String(bavail * bsize - LEFT_BYTES), join(member.dataDirectory, "filler"));
    const troubles = await until("both are reported", POLL_LIMITS, async () => {
      const found = await troublesWith(members, start);
      return found.length === 2 ? found : notYet(JSON.stringify(found));
    });
    const said = (name: string) =>
      expect.stringMatching(`slot-let-go: the slot of ${name} held back \\d+ MiB`) as string;
    expect(troubles).toEqual([said("db2"), said("db3")]);
    expect(await slots()).toEqual([]);
  });

  test("a slow replica whose slot was dropped keeps streaming, and gets a slot again once it has caught up", async () => {
    signal(receiver, "SIGCONT");
    run("rm", join(primary.member.dataDirectory, "filler"));
    const last = await end();
    // The log continues by itself, with a checkpoint or a list of running transactions.
    await untilSeen(replica.engine, "it has all", ({ receiver: { streaming }, position }) => {
      return streaming && position !== null && lsnDistance(position.lsn, last) >= 0n;
    });
    let members = ["db2", "db3"];
    await until("no trouble", POLL_LIMITS, async () => {
      // In another order than before, so that the slots are looked at without a pause.
      members = members.toReversed();
      const { position } = await replica.engine.observe();
      const found = await troublesWith(members, position?.lsn ?? null);
      return found.length === 0 || notYet(found.join());
    });
    expect(await slots()).toEqual(["interrex_db2", "interrex_db3"]);
  });

  // Spec: SLOT-1
  test("a replica whose dropped slot was recreated streams through that slot again", async () => {
    expect(await query(replica.member, "SHOW primary_slot_name")).toEqual([{ primary_slot_name: "" }]);
    const upstream = primary.engine.endpoint;
    const getDesired = () =>
      ({ role: "replica", isFrozen: false, upstream, sync: null, isMaintenance: false }) as const;
    await until("the stream by the slot", { deadlineMs: STEP_MS, everyMs: 200 }, async () => {
      await replica.engine.observe({ mayRestart: false, getDesired });
      const sql =
        "SELECT FROM pg_replication_slots JOIN pg_stat_replication ON active_pid = pid WHERE application_name = 'db2'";
      return (await query(primary.member, sql)).length > 0;
    });
    expect(await query(replica.member, "SHOW primary_slot_name")).toEqual([{ primary_slot_name: "interrex_db2" }]);
  });
});
