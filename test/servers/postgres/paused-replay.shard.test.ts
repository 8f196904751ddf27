/** A standby opens with all that it has received, or not at all: real servers, of which one has its replay paused. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { comparePositions, type Position } from "#shared/domain/position.ts";
import { Replicated, STEP_MS, type Node } from "./replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { OUTLASTED_MS, withSlowReplay } from "./slow-replay.ts";
import { until } from "../../support/harness/until.ts";

const ROWS = 500_000;

let cluster: Replicated;

beforeAll(async () => {
  cluster = await Replicated.make(server, { count: 2 });
  await cluster.open();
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
test("a standby whose replay is paused is not promoted, and once replay resumes it is promoted with every row", async () => {
  const [primary, standby] = [cluster.node(0), cluster.node(1)];
  await cluster.sql(standby, "SELECT pg_wal_replay_pause()");
  await cluster.sql(primary, `INSERT INTO kept SELECT generate_series(1, ${ROWS})`);
  const end = await positionOf(primary);
  await until("all of the log", async () => comparePositions(await positionOf(standby), end) !== "behind");
  await cluster.kill(primary);
  expect(await cluster.count(standby)).toBe(0);

  expect(await standby.engine.promote(3, STEP_MS)).toMatchObject({ ok: false, code: "replay-paused" });
  expect((await standby.engine.observe()).report).toEqual({ state: "running", inRecovery: true, writable: false });

  const promoted = await withSlowReplay(cluster, standby, async () => {
    await cluster.sql(standby, "SELECT pg_wal_replay_resume()");
    return standby.engine.promote(3, OUTLASTED_MS);
  });
  expect(promoted).toEqual({ ok: true });
  expect((await standby.engine.observe()).report).toEqual({ state: "running", inRecovery: false, writable: true });
  expect(await cluster.count(standby)).toBe(ROWS);
});
