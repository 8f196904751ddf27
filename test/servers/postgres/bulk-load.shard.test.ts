/**
 * A primary that crashes during a write transaction with many subtransactions: as a standby it admits nobody, because
 * only a running primary's log would tell it which transactions are over.
 */
import { utimesSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { beginLoad } from "./savepoints.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

// Spec: OPEN-12
describe.each(newestOnly)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;

  beforeAll(async () => {
    cluster = await Replicated.make(server, { count: 2 });
    await cluster.open();
  });

  afterAll(() => cluster.remove());

  /** A checkpoint comes in the middle of it. */
  async function load(primary: Node): Promise<void> {
    await beginLoad(await cluster.connect(primary), "kept");
    await cluster.sql(primary, "CHECKPOINT");
  }

  async function crash(node: Node): Promise<void> {
    // As its agent does all the time.
    await node.engine.observe();
    await cluster.kill(node);
  }

  test("a primary that crashed in a bulk load can be made writable again, with every acknowledged row", async () => {
    const primary = cluster.node(0);
    await load(primary);
    await cluster.sql(primary, "INSERT INTO kept SELECT generate_series(1, 1000)");
    await crash(primary);
    const { position } = await primary.engine.observe();
    expect(await primary.engine.start(STEP_MS)).toEqual({ ok: true });
    const report = { state: "running", inRecovery: true, writable: false };
    expect(await primary.engine.observe()).toMatchObject({ report, position, isWhole: true });
    mustBeOk(await primary.engine.promote(3, STEP_MS));
    expect(await cluster.count(primary)).toBe(1_000);
  });

  test("after a primary crashes in a bulk load and restarts, the agent can still freeze it, set its synchronous replicas and promote it", async () => {
    const primary = cluster.node(0);
    await load(primary);
    await crash(primary);
    mustBeOk(await primary.engine.start(STEP_MS));
    // As if the clock was set back by an hour since the start.
    const startedAt = new Date(Date.now() + 3_600_000);
    utimesSync(join(primary.member.dataDirectory, "postmaster.opts"), startedAt, startedAt);
    const unaware = findRunningPostmaster(primary.member.dataDirectory);
    mustBeOk(await primary.engine.sync({ version: 1, k: 1, members: ["db2"] }, STEP_MS));
    const postmaster = findRunningPostmaster(primary.member.dataDirectory);
    expect(postmaster?.pid).not.toBe(unaware?.pid);
    expect(await primary.engine.awaitOldProcesses(STEP_MS)).toEqual({ ok: true });
    expect(await primary.engine.freeze(STEP_MS)).toEqual({ ok: true });
    expect(await primary.engine.sync({ version: 2, k: 1, members: ["db2"] }, STEP_MS)).toEqual({ ok: true });
    // The server has these settings since its start.
    expect(findRunningPostmaster(primary.member.dataDirectory)).toEqual(postmaster);
    mustBeOk(await primary.engine.promote(4, STEP_MS));
    expect(await cluster.sql(primary, "SHOW synchronous_standby_names")).toEqual([
      { synchronous_standby_names: 'ANY 1 ("db2")' },
    ]);
    mustBeOk(await primary.engine.sync({ version: 3, k: 0, members: [] }, STEP_MS));
  });

  test("a primary that crashed in a bulk load follows its successor without a rebuild", async () => {
    const [primary, successor] = [cluster.node(0), cluster.node(1)];
    await load(primary);
    await cluster.untilSame(primary, successor);
    await crash(primary);
    mustBeOk(await successor.engine.promote(5, STEP_MS));
    await cluster.sql(successor, "INSERT INTO kept SELECT generate_series(1, 1000)");
    mustBeOk(await primary.engine.start(STEP_MS));
    expect(await primary.engine.follow(successor.engine.endpoint, STEP_MS)).toEqual({ ok: true });
    await until("it streams", async () => (await primary.engine.observe()).receiver.streaming);
    await cluster.untilSame(successor, primary);
    expect(await cluster.count(primary)).toBe(2_000);
  });
});
