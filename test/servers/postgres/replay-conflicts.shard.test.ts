/** A standby whose replay waits for readers, for as long as they like, is promoted: they are ended, and nobody else is. */
import type { Client } from "pg";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";
import type { Transaction } from "#shared/domain/messages.ts";

describe.each(newestOnly)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;
  let primary: Node;
  let replica: Node;

  beforeEach(async () => {
    cluster = await Replicated.make(server, {
      count: 2,
      settings: () => ["max_standby_streaming_delay = -1", "max_standby_archive_delay = -1", "autovacuum = off"],
    });
    await cluster.open();
    [primary, replica] = [cluster.node(0), cluster.node(1)];
    await cluster.sql(primary, "INSERT INTO kept SELECT generate_series(1, 1000)");
    await cluster.sql(primary, "CREATE TABLE other (n int)");
    await cluster.untilSame(primary, replica);
  });

  afterEach(() => cluster.remove());

  async function read(table: string): Promise<Client> {
    const reader = await cluster.connect(replica);
    await reader.query("BEGIN ISOLATION LEVEL REPEATABLE READ");
    await reader.query(`SELECT count(*) FROM ${table}`);
    return reader;
  }

  const isAlive = (client: Client) =>
    client.query("SELECT 1").then(
      () => true,
      () => false,
    );

  async function untilItWaits(): Promise<void> {
    await until("the replay waits", async () => {
      const sql =
        "SELECT wait_event_type AS type, wait_event AS event FROM pg_stat_activity WHERE backend_type = 'startup'";
      const [startup] = await cluster.sql(replica, sql);
      return startup?.["type"] === "Lock" || String(startup?.["event"]).startsWith("RecoveryConflict");
    });
  }

  const CONFLICTS: [string, string[]][] = [
    ["the rows that it reads are cleaned up", ["DELETE FROM kept WHERE n > 500", "VACUUM kept"]],
    ["the table that it reads is changed", ["DELETE FROM kept WHERE n > 500", "ALTER TABLE kept ADD COLUMN more int"]],
  ];

  // Spec: CHOOSE-8
  test.each(CONFLICTS)(
    "a promotion terminates only the reader that blocks the replay because %s",
    async (_, statements) => {
      const inTheWay = await read("kept");
      const idle = await cluster.connect(replica);
      for (const statement of statements) await cluster.sql(primary, statement);
      await untilItWaits();
      const later = await read("other");
      await cluster.sql(primary, "INSERT INTO kept SELECT generate_series(1, 10)");
      mustBeOk(await cluster.fence(primary));
      const { rows } = await inTheWay.query("SELECT pg_backend_pid() AS session");
      const terminated: Transaction[] = [];
      expect(await replica.engine.promote(3, STEP_MS, undefined, { terminated })).toEqual({ ok: true });
      expect(terminated).toMatchObject(rows);
      expect(await cluster.count(replica)).toBe(510);
      expect(await Promise.all([inTheWay, idle, later].map(isAlive))).toEqual([false, true, true]);
    },
  );

  // Spec: CHOOSE-10
  test.each(CONFLICTS)(
    "while applying a dead primary's remaining WAL, a standby terminates a reader that blocks the replay because %s",
    async (_, statements) => {
      const inTheWay = await read("kept");
      const idle = await cluster.connect(replica);
      await cluster.killWithTail({ primary, replica }, [...statements, "INSERT INTO kept VALUES (1)"]);
      const { tail, position } = await primary.engine.observe();
      if (!tail) throw new Error("no tail");
      const outcome = await replica.engine.takeTail(tail, (range) => primary.engine.readTail(range), STEP_MS);
      expect(outcome).toMatchObject({ ok: true });
      expect((await replica.engine.observe()).position).toEqual(position);
      expect(await cluster.count(replica)).toBe(501);
      expect(await Promise.all([inTheWay, idle].map(isAlive))).toEqual([false, true]);
    },
  );
});
