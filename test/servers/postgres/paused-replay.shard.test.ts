/** A standby opens with all that it has received, or not at all: real servers, whose replay is paused. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { comparePositions, type Position } from "#shared/domain/position.ts";
import { Replicated, STEP_MS, type Node } from "./replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { OUTLASTED_MS, withSlowReplay } from "./slow-replay.ts";
import { launchServer, stopServer } from "../../support/harness/server.ts";
import { until } from "../../support/harness/until.ts";

const ROWS = 500_000;

let cluster: Replicated;

beforeAll(async () => {
  cluster = await Replicated.make(server, { count: 4 });
  await cluster.open();
  const [primary, ...standbys] = cluster.nodes as [Node, Node, Node, Node];
  const [first, second, targeted] = standbys;
  cluster.configure(targeted, ["recovery_target_name = 'before'"]);
  await stopServer(targeted.member, "fast");
  await launchServer(targeted.member, cluster);
  for (const standby of [first, second]) await cluster.sql(standby, "SELECT pg_wal_replay_pause()");
  await cluster.sql(primary, "SELECT pg_create_restore_point('before')");
  await cluster.sql(primary, `INSERT INTO kept SELECT generate_series(1, ${ROWS})`);
  const end = await positionOf(primary);
  for (const standby of standbys)
    await until("all of the log", async () => comparePositions(await positionOf(standby), end) !== "behind");
  await cluster.killWithTail({ primary, replica: second }, ["INSERT INTO kept VALUES (0)"]);
});

afterAll(async () => {
  await cluster.remove();
});

async function positionOf({ engine }: Node): Promise<Position> {
  const { position } = await engine.observe();
  if (!position) throw new Error("no position");
  return position;
}

// Spec: CHOOSE-8
test("a standby whose replay is paused is promoted with every row that it has received", async () => {
  const standby = cluster.node(1);
  expect(await cluster.count(standby)).toBe(0);
  const promoted = await withSlowReplay(cluster, standby, () => standby.engine.promote(3, OUTLASTED_MS));
  expect(promoted).toEqual({ ok: true });
  expect((await standby.engine.observe()).report).toEqual({ state: "running", inRecovery: false, writable: true });
  expect(await cluster.sql(standby, "SELECT count(*)::int AS n FROM kept WHERE n > 0")).toEqual([{ n: ROWS }]);
});

// Spec: CHOOSE-10
test("a standby whose replay is paused fetches and applies what only the dead primary has", async () => {
  const [primary, standby] = [cluster.node(0), cluster.node(2)];
  const tail = await until("the end of its log", async () => (await primary.engine.observe()).tail);
  const outcome = await standby.engine.takeTail(tail, (range) => primary.engine.readTail(range), STEP_MS);
  expect(outcome).toMatchObject({ ok: true });
  expect(await cluster.count(standby)).toBe(ROWS + 1);
});

// Spec: CHOOSE-8
test("promoting a standby that is paused at a recovery target is refused, because the new primary would lack the later rows", async () => {
  const standby = cluster.node(3);
  const refusal = { ok: false, code: "replay-paused", detail: expect.stringContaining("recovery_target_name is set") };
  expect(await standby.engine.promote(4, STEP_MS)).toEqual(refusal);
  expect((await standby.engine.observe()).report).toEqual({ state: "running", inRecovery: true, writable: false });
});
