/** A primary that was given more room than its replicas: they continue with its log, and can succeed it. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

const LARGER = {
  max_connections: 120,
  max_worker_processes: 12,
  max_wal_senders: 14,
  max_prepared_transactions: 5,
  max_locks_per_transaction: 80,
};

describe.each(newestOnly)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;

  beforeAll(async () => {
    cluster = await Replicated.make(server, { count: 3 });
    await cluster.open();
  });

  afterAll(() => cluster.remove());

  const hasEnded = ({ member }: Node) => serverProcesses(member.dataDirectory).length === 0;
  const postmasterOf = ({ member }: Node) => findRunningPostmaster(member.dataDirectory)?.pid;

  /** Whether its replay does not advance; version 13 has the server end instead. The engine is not asked: it would fix that. */
  async function hasStopped(node: Node): Promise<boolean> {
    if (hasEnded(node)) return true;
    const sql =
      "SELECT wait_event = 'RecoveryPause' AS stands_still FROM pg_stat_activity WHERE backend_type = 'startup'";
    // One that is just ending turns everybody away.
    const [startup] = await cluster.sql(node, sql).catch(() => []);
    return startup?.["stands_still"] === true;
  }

  test("a standby whose limits are too low to replay is restarted with the primary's values", async () => {
    const [primary, first, second] = [cluster.node(0), cluster.node(1), cluster.node(2)];
    cluster.configure(
      primary,
      Object.entries(LARGER).map(([name, value]) => `${name} = ${value}`),
    );
    mustBeOk(await cluster.fence(primary));
    mustBeOk(await primary.engine.start(STEP_MS));
    mustBeOk(await primary.engine.promote(3, STEP_MS));
    await cluster.sql(primary, "INSERT INTO kept SELECT generate_series(1, 1000)");
    for (const node of [first, second]) await until("its replay stops", () => hasStopped(node));

    await makeRoomFor(first);
    await cluster.untilSame(primary, first);
    const restarted = postmasterOf(first);
    const columns = Object.keys(LARGER).map((name) => `current_setting('${name}')::int AS ${name}`);
    expect(await cluster.sql(first, `SELECT ${columns.join(", ")}`)).toEqual([LARGER]);

    // Somebody's pause is no reason for a restart.
    await cluster.sql(first, "SELECT pg_wal_replay_pause()");
    await until("the pause is seen", async () => {
      const { health } = await first.engine.observe({ mayRestart: true });
      return health.troubles.some(({ code }) => code === "replay-paused");
    });
    mustBeOk(await first.engine.follow(primary.engine.endpoint, STEP_MS));
    expect(postmasterOf(first)).toBe(restarted);
  });

  // Spec: OPEN-4
  test("promoting a standby whose max_connections is below the primary's fails, and succeeds with every row after a restart", async () => {
    const [primary, , second] = [cluster.node(0), cluster.node(1), cluster.node(2)];
    mustBeOk(await cluster.fence(primary));
    // Up to version 13 the server has ended.
    const [code, why] =
      server.major < 14 ? ["unreachable", ""] : ["replay-paused", "max_connections is 100, the primary's is 120"];
    const refused = { ok: false, code, detail: expect.stringContaining(why) };
    expect(await second.engine.promote(4, STEP_MS)).toEqual(refused);
    mustBeOk(await cluster.fence(second));
    expect(await second.engine.start(STEP_MS)).toEqual({ ok: true });
    expect(await second.engine.promote(4, STEP_MS)).toEqual({ ok: true });
    expect(await cluster.count(second)).toBe(1000);
  });

  /** One look is enough; a server that has ended is started as any other. */
  async function makeRoomFor(node: Node): Promise<void> {
    if (hasEnded(node)) return mustBeOk(await node.engine.start(STEP_MS));
    const before = postmasterOf(node);
    cluster.remember(node);
    const { health } = await node.engine.observe({ mayRestart: true });
    expect(health.troubles).toEqual([expect.objectContaining({ code: "replay-paused" })]);
    // It waits for the restart.
    mustBeOk(await node.engine.follow(cluster.node(0).engine.endpoint, STEP_MS));
    expect(postmasterOf(node)).not.toBe(before);
  }
});
