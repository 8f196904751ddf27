/** Settings that a restore, or an operator's plan for a replica, has left in the files: a standby stays one, and can be promoted. */
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { mustBeOk, Replicated, STEP_MS } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

describe.each(newestOnly)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;

  beforeAll(async () => {
    cluster = await Replicated.make(server, { count: 2 });
    await cluster.open();
  });

  afterAll(() => cluster.remove());

  // Spec: OPEN-4
  test.each(["= 'immediate'", "_lsn = '0/1'", "_name = 'here'", "_time = '2000-01-01'", "_xid = '3'"])(
    "a standby does not promote itself at recovery_target%s",
    async (target) => {
      const [primary, replica] = [cluster.node(0), cluster.node(1)];
      mustBeOk(await cluster.fence(replica));
      const others = ["recovery_target", ...["lsn", "name", "time", "xid"].map((kind) => `recovery_target_${kind}`)];
      cluster.configure(
        replica,
        others.map((name) => `${name} = ''`),
      );
      cluster.configure(replica, [`recovery_target${target}`, "recovery_target_action = promote"]);
      expect(await replica.engine.start(STEP_MS)).toEqual({ ok: true });
      await cluster.sql(primary, "SELECT pg_create_restore_point('here')");
      await cluster.sql(primary, "INSERT INTO kept VALUES (1)");
      await cluster.untilSame(primary, replica);
      expect((await replica.engine.observe()).report).toMatchObject({ state: "running", inRecovery: true });
    },
  );

  // Spec: SYNC-3
  test("the agent can set a standby's list of synchronous replicas while its archive_cleanup_command hangs", async () => {
    const [primary, replica] = [cluster.node(0), cluster.node(1)];
    const { dataDirectory } = replica.member;
    mustBeOk(await cluster.fence(replica));
    cluster.configure(replica, ["archive_cleanup_command = 'mkdir cleaning && sleep 600'"]);
    mustBeOk(await replica.engine.start(STEP_MS));
    await cluster.sql(primary, "CHECKPOINT");
    await cluster.untilSame(primary, replica);
    expect(await replica.engine.sync({ version: 1, k: 0, members: [] }, STEP_MS)).toEqual({ ok: true });
    expect(existsSync(join(dataDirectory, "cleaning"))).toBe(true);
  });

  test("a delayed standby is promoted at once with all its WAL, even if recovery_end_command hangs", async () => {
    const [primary, replica] = [cluster.node(0), cluster.node(1)];
    mustBeOk(await cluster.fence(replica));
    const hangs = "until test -e may-end; do sleep 0.1; done; touch ended";
    cluster.configure(replica, ["recovery_min_apply_delay = '1h'", `recovery_end_command = '${hangs}'`]);
    mustBeOk(await replica.engine.start(STEP_MS));
    await cluster.sql(primary, "INSERT INTO kept SELECT generate_series(1, 1000)");
    const rows = await cluster.count(primary);
    const [end] = await cluster.sql(primary, "SELECT pg_current_wal_lsn()::text AS lsn");
    await until("it has all", async () => {
      const [row] = await cluster.sql(
        replica,
        `SELECT pg_last_wal_receive_lsn() >= '${String(end?.["lsn"])}' AS has_all`,
      );
      return row?.["has_all"] === true;
    });
    expect(await cluster.count(replica)).toBeLessThan(rows);
    mustBeOk(await cluster.fence(primary));
    expect(await replica.engine.promote(3, STEP_MS)).toEqual({ ok: true });
    expect(await cluster.count(replica)).toBe(rows);
    // It is run all the same.
    const { dataDirectory } = replica.member;
    writeFileSync(join(dataDirectory, "may-end"), "");
    await until("its end", () => existsSync(join(dataDirectory, "ended")));
  });
});
