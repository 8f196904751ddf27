/** Each member keeps the log that the others need, and no disk is filled for one that is gone. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { stopServer } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { configure, mustSucceed, query, replicate, setOptions, STEP_MS, untilSeen, type Node } from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";

const FENCE = { fastMs: 30_000, killMs: 35_000, deadlineMs: 45_000 };
const POLL_LIMITS = { deadlineMs: STEP_MS, everyMs: 50 };

const CONSUME_SQL =
  "SELECT FROM pg_logical_slot_get_binary_changes('cdc', NULL, NULL, 'proto_version', '1', 'publication_names', 'changes')";

describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let nodes: [Node, Node, Node];

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, {
      count: 3,
      binDirectory: tested.binDirectory,
      settings: ["wal_keep_size = 0", "min_wal_size = 32MB", "max_wal_size = 32MB"],
    });
    await setOptions(stage, { memberSlots: true, foreignSlots: "drop" });
    nodes = stage.nodes as [Node, Node, Node];
    await replicate(stage);
    await query(nodes[0].member, "CREATE TABLE kept (n int)");
    await keep(nodes[0]);
  });

  afterAll(() => stage.close());

  /** Tells everybody what a coordinator would: how far the others are, and nothing of those that are away. */
  async function keep(...away: Node[]): Promise<void> {
    const seen = await Promise.all(
      nodes.map(async (node) => {
        const { position, report } = await node.engine.observe();
        const from = away.includes(node) || report.state !== "running" ? null : (position?.lsn ?? null);
        return { member: node.member.name, from };
      }),
    );
    for (const { member, engine } of nodes) engine.keepLog(seen.filter((need) => need.member !== member.name));
  }

  async function slotsOf({ member }: Node): Promise<string[]> {
    const rows = await query(member, "SELECT slot_name AS name FROM pg_replication_slots ORDER BY 1");
    return rows.map(({ name }) => String(name));
  }

  function untilSlots(node: Node, names: string[]): Promise<string[]> {
    return until(`the slots of ${node.member.name}`, POLL_LIMITS, async () => {
      for (const { engine } of nodes) await engine.observe();
      const found = await slotsOf(node);
      return found.join() === names.join() ? found : notYet(found.join());
    });
  }

  async function write({ member }: Node, segments: number): Promise<void> {
    for (let count = 0; count < segments; count += 1) {
      await query(member, "INSERT INTO kept SELECT 1");
      await query(member, "SELECT pg_switch_wal()");
    }
    await query(member, "CHECKPOINT");
  }

  test("every member, including the replicas, has a slot for each other member", async () => {
    const [first, second, third] = nodes;
    await keep();
    expect(await untilSlots(first, ["interrex_db2", "interrex_db3"])).toHaveLength(2);
    expect(await untilSlots(second, ["interrex_db1", "interrex_db3"])).toHaveLength(2);
    expect(await untilSlots(third, ["interrex_db1", "interrex_db2"])).toHaveLength(2);
  });

  // Spec: SLOT-1
  test("a replica that was down during a switch streams from the new primary, whose slot has kept the WAL that it needs", async () => {
    const [first, second, third] = nodes;
    await query(first.member, "SELECT pg_create_physical_replication_slot('backup', true)");
    await keep(third);
    await until("the backup's slot is noted", POLL_LIMITS, async () => await slotsOf(first));
    await stopServer(third.member, "fast");
    await write(first, 6);
    await query(second.member, "CHECKPOINT");
    await mustSucceed(first.engine.fence(FENCE));
    await mustSucceed(second.engine.promote(3, STEP_MS));
    await write(second, 6);
    await mustSucceed(first.engine.start(STEP_MS));
    await mustSucceed(first.engine.follow(second.engine.endpoint, STEP_MS));
    await mustSucceed(third.engine.start(STEP_MS));
    await mustSucceed(third.engine.follow(second.engine.endpoint, STEP_MS));
    // A replica that was told of another upstream streams from the former one for a moment.
    const active = await until("both stream from the next primary by their slots", POLL_LIMITS, async () => {
      const sql = "SELECT slot_name AS name FROM pg_replication_slots WHERE active ORDER BY 1";
      const names = (await query(second.member, sql)).map(({ name }) => name);
      return names.length === 2 ? names : notYet(`in use: ${names.join()}`);
    });
    expect(active).toEqual(["interrex_db1", "interrex_db3"]);
  });

  test("after a switch, the agent drops a backup tool's slot from the former primary if it is configured to drop foreign slots", async () => {
    await keep();
    expect(await untilSlots(nodes[0], ["interrex_db2", "interrex_db3"])).not.toContain("backup");
  });

  test("a replica moves from a slot that the operator created to the agent's slot, and the operator's slot is dropped", async () => {
    const [first, second] = nodes;
    await query(second.member, "SELECT pg_create_physical_replication_slot('replica1', true)");
    await query(first.member, "ALTER SYSTEM SET primary_slot_name = 'replica1'");
    await query(first.member, "SELECT pg_reload_conf()");
    await until("it is used", POLL_LIMITS, async () => {
      const rows = await query(
        second.member,
        "SELECT FROM pg_replication_slots WHERE active AND slot_name = 'replica1'",
      );
      return rows.length === 1;
    });
    await first.engine.observe();
    await mustSucceed(first.engine.follow(second.engine.endpoint, STEP_MS));
    expect(await untilSlots(second, ["interrex_db1", "interrex_db3"])).not.toContain("replica1");
  });

  // Spec: SLOT-1
  test("a member still streams if the primary has no free slot", async () => {
    const [first, second, third] = nodes;
    await stopServer(second.member, "fast");
    await query(first.member, "SELECT pg_drop_replication_slot('interrex_db3')");
    await query(first.member, "SELECT pg_drop_replication_slot('interrex_db2')");
    await stopServer(first.member, "fast");
    configure(first.member, ["max_replication_slots = 0"]);
    await mustSucceed(first.engine.start(STEP_MS));
    await mustSucceed(first.engine.promote(4, STEP_MS));
    await mustSucceed(third.engine.follow(first.engine.endpoint, STEP_MS));
    await untilSeen(third.engine, "it streams", ({ receiver }) => receiver.streaming);
    const seen = await until("the trouble", POLL_LIMITS, async () => {
      await keep(second);
      const { health } = await first.engine.observe();
      return health.troubles.length > 0 ? health.troubles : null;
    });
    expect(seen[0]).toMatchObject({ code: "slot-refused" });
  });
});

test.runIf(newestOnly.some(({ major }) => major >= 17))(
  "a logical failover slot keeps delivering changes on the new primary after a switch",
  async () => {
    const tested = newestOnly.find(({ major }) => major >= 17);
    if (!tested) return;
    // From version 19 on, the slot raises the level.
    const level = tested.major >= 19 ? "replica" : "logical";
    const stage = await createEngines(POSTGRES, {
      count: 2,
      binDirectory: tested.binDirectory,
      settings: [`wal_level = ${level}`, "sync_replication_slots = on"],
    });
    try {
      await setOptions(stage, { memberSlots: true });
      const [first, second] = stage.nodes as [Node, Node];
      await replicate(stage);
      await query(first.member, "CREATE TABLE kept (n int)");
      await query(first.member, "CREATE PUBLICATION changes FOR TABLE kept");
      await query(first.member, "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput', false, false, true)");
      const keep = async () => {
        for (const [node, other] of [
          [first, second],
          [second, first],
        ] as const) {
          const { position } = await other.engine.observe();
          node.engine.keepLog([{ member: other.member.name, from: position?.lsn ?? null }]);
        }
      };
      const untilCopied = (node: Node, source: Node) =>
        until("the copy", POLL_LIMITS, async () => {
          await keep();
          await query(source.member, "INSERT INTO kept VALUES (1)");
          // It needs a record of the running transactions, which the server writes by itself only every 15 s.
          await query(source.member, "SELECT pg_log_standby_snapshot()");
          // The copy begins where the consumer has come to, and so needs one that continues.
          await query(source.member, CONSUME_SQL);
          const rows = await query(node.member, "SELECT FROM pg_replication_slots WHERE synced AND NOT temporary");
          return rows.length === 1;
        });
      await untilCopied(second, first);
      await mustSucceed(first.engine.fence(FENCE));
      await mustSucceed(second.engine.promote(3, STEP_MS));
      await query(second.member, "INSERT INTO kept VALUES (2)");
      const changes = await query(second.member, CONSUME_SQL);
      expect(changes.length).toBeGreaterThan(0);
      await mustSucceed(first.engine.start(STEP_MS));
      await mustSucceed(first.engine.follow(second.engine.endpoint, STEP_MS));
      await untilCopied(first, second);
    } finally {
      await stage.close();
    }
  },
);
