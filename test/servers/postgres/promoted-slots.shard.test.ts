/** A replica's copy of a logical slot becomes the slot itself when the replica is promoted. */
import { statfsSync } from "node:fs";
import { join } from "node:path";
import { Client } from "pg";
import { afterAll, beforeAll, expect, test } from "vitest";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { moveToDisk, run } from "../../support/servers/disks.ts";
import { mustSucceed, query, setOptions, STEP_MS, type Node } from "./members.ts";
import { printedRemedy } from "../check-remedies/printed.ts";
import { server } from "../../support/servers/servers.ts";
import { statementsIn } from "../binlog/watched.ts";

const DISK_MIB = 512;
/** What is left free: half of the log that the slot holds back. */
const LEFT_BYTES = 64 * 1_048_576;
const POLL_LIMITS = { deadlineMs: 30_000, everyMs: 50 };
const FENCE = { fastMs: 500, killMs: 1_000, deadlineMs: STEP_MS };
const CONSUME_SQL = "SELECT FROM pg_logical_slot_get_changes('cdc', NULL, NULL)";

// Only root may mount a small disk. Slots are copied since PostgreSQL 17.
const isPossible = process.getuid?.() === 0 && server.major >= 17;
let stage: TestEngines;

beforeAll(async () => {
  if (!isPossible) return;
  const log = ["wal_keep_size = 0", "min_wal_size = 32MB", "max_wal_size = 32MB"];
  stage = await createEngines(POSTGRES, {
    count: 2,
    binDirectory: server.binDirectory,
    settings: ["wal_level = logical", "sync_replication_slots = on", ...log],
  });
  await setOptions(stage, { memberSlots: true });
});

afterAll(async () => {
  if (!isPossible) return;
  for (const { engine } of stage.nodes) await engine.fence(FENCE);
  run("umount", (stage.nodes[1] as Node).member.dataDirectory);
  await stage.close();
});

// Spec: SLOT-1
test.runIf(isPossible)(
  "a logical slot that was synchronized from the old primary is reported when its WAL fills the new primary's disk",
  async () => {
    const [first, second] = stage.nodes as [Node, Node];
    const { dataDirectory } = second.member;
    moveToDisk(dataDirectory, { mib: DISK_MIB });
    await mustSucceed(first.engine.start(STEP_MS));
    await mustSucceed(first.engine.promote(2, STEP_MS));
    await query(first.member, "CREATE TABLE kept (n int)");
    await query(first.member, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', false, false, true)");
    await mustSucceed(second.engine.start(STEP_MS));
    await mustSucceed(second.engine.follow(first.engine.endpoint, STEP_MS));
    // The server begins to copy slots when it starts, or else some time later.
    await mustSucceed(second.engine.fence(FENCE));
    await mustSucceed(second.engine.start(STEP_MS));
    await until("the copy", POLL_LIMITS, async () => {
      // The copy begins where the consumer has come to, and so needs one that continues, from snapshot to snapshot.
      await query(first.member, "INSERT INTO kept VALUES (1)");
      await query(first.member, "SELECT pg_log_standby_snapshot()");
      await query(first.member, CONSUME_SQL);
      const rows = await query(second.member, "SELECT FROM pg_replication_slots WHERE synced AND NOT temporary");
      return rows.length === 1;
    });
    expect((await second.engine.observe()).health.logicalSlots).toEqual(["cdc"]);
    await mustSucceed(first.engine.fence(FENCE));
    await mustSucceed(second.engine.promote(3, STEP_MS));
    for (let count = 0; count < 8; count += 1) {
      await query(second.member, "INSERT INTO kept VALUES (1)");
      await query(second.member, "SELECT pg_switch_wal()");
    }
    const { bavail, bsize } = statfsSync(dataDirectory);
    run("fallocate", "-l", String(bavail * bsize - LEFT_BYTES), join(dataDirectory, "filler"));
    const untilHeld = (isHeld: boolean, wanted = "slot-holds-log") =>
      until(isHeld ? "a trouble" : "its end", POLL_LIMITS, async () => {
        await second.engine.observe();
        second.engine.keepLog([{ member: "db1", from: null }]);
        const seen = await second.engine.observe();
        const isSo = seen.health.troubles.some(({ code }) => code === wanted) === isHeld;
        return isSo ? seen : notYet(JSON.stringify(seen.health.troubles));
      });
    // A consumer that is connected, and confirms nothing.
    const { host, port } = second.member;
    const login = { host, port, user: "postgres", replication: "database" };
    const consumer = new Client(login).on("error", () => {});
    await consumer.connect();
    void consumer.query("START_REPLICATION SLOT cdc LOGICAL 0/0").catch(() => {});
    await untilHeld(true, "slot-consumer-lags");
    await consumer.end();
    const seen = await untilHeld(true);
    expect(JSON.stringify(seen.health.troubles)).toContain("logical slot cdc holds back");
    for (const sql of statementsIn(printedRemedy(seen, "slot-holds-log"))) await query(second.member, sql);
    await untilHeld(false);
  },
);
