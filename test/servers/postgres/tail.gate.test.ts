/**
 * The tail of a killed primary's log: rows that were acknowledged and never sent. Taken by the replica that is to succeed,
 * from the dead server's files, on two versions of PostgreSQL.
 */
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { comparePositions, lsnDistance, type Position } from "#shared/domain/position.ts";
import type { TailRange } from "../../../agent/engine/engine.ts";
import { until } from "../../support/harness/until.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { OUTLASTED_MS, withSlowReplay } from "./slow-replay.ts";

// Spec: CHOOSE-10
describe.each(newestOnly)("the unsent WAL of a killed primary of version $major", (server) => {
  let cluster: Replicated;
  let pair: { primary: Node; replica: Node };

  beforeAll(async () => {
    cluster = await Replicated.make(server, { count: 2 });
    await cluster.open();
    pair = { primary: cluster.node(0), replica: cluster.node(1) };
    await cluster.sql(pair.primary, "CREATE TABLE bulk (v text)");
    await untilStreaming();
  });

  afterAll(async () => {
    await cluster.remove();
  });

  async function untilStreaming(): Promise<void> {
    const { primary, replica } = pair;
    await until("the stream", async () => {
      const [ahead, behind] = await Promise.all([primary.engine.observe(), replica.engine.observe()]);
      if (!behind.position || !ahead.position) return false;
      const isLevel = comparePositions(behind.position, ahead.position) === "equal";
      return behind.receiver.streaming && isLevel && behind.latencyMs === 0;
    });
  }

  const killWithTail = (...statements: string[]) => cluster.killWithTail(pair, statements);
  const fetch = (range: TailRange) => pair.primary.engine.readTail(range);

  test("cannot be fetched into a replica that still streams, or into a primary", async () => {
    const { primary, replica } = pair;
    const at = (await primary.engine.observe()).position as Position;
    const beyond = { timeline: at.timeline, lsn: "F/0" };
    expect(await replica.engine.takeTail(beyond, fetch, STEP_MS)).toMatchObject({ code: "still-receiving" });
    expect(await primary.engine.takeTail(beyond, fetch, STEP_MS)).toMatchObject({ code: "not-in-recovery" });
  });

  test("is found and fetched, so that the successor has every acknowledged row", async () => {
    const { primary, replica } = pair;
    await killWithTail(
      "INSERT INTO kept SELECT generate_series(1, 1000)",
      "INSERT INTO bulk SELECT md5(n::text) FROM generate_series(1, 50000) n",
      "SELECT pg_switch_wal()",
      "INSERT INTO kept SELECT generate_series(1001, 2000)",
    );
    const dead = await primary.engine.observe();
    const before = await replica.engine.observe();
    expect(dead).toMatchObject({ report: { state: "stopped" }, shutdownLsn: null });
    expect(dead.tail).toEqual({ timeline: dead.position?.timeline, lsn: dead.position?.lsn });
    expect(comparePositions(before.position as Position, dead.position as Position)).toBe("behind");
    if (!dead.tail || !before.position) throw new Error("no tail");

    const broken = (range: TailRange) =>
      range.from === "" ? fetch(range) : Promise.reject(new Error("the agent is gone"));
    expect(await replica.engine.takeTail(dead.tail, broken, STEP_MS)).toMatchObject({ code: "tail-not-had" });
    const other = async (range: TailRange) => Buffer.alloc(range.bytes, 7);
    expect(await replica.engine.takeTail(dead.tail, other, STEP_MS)).toMatchObject({ code: "tail-differs" });
    expect((await replica.engine.observe()).position).toEqual(before.position);

    const startedMs = performance.now();
    const outcome = await replica.engine.takeTail(dead.tail, fetch, STEP_MS);
    const tookMs = performance.now() - startedMs;
    const bytes = Number(lsnDistance(dead.tail.lsn, before.position.lsn));
    expect(outcome).toEqual({ ok: true, value: String(bytes) });
    process.stdout.write(`tail ${server.major}: ${bytes} bytes in ${tookMs.toFixed(0)} ms\n`);
    expect((await replica.engine.observe()).position).toEqual(dead.position);

    mustBeOk(await replica.engine.promote(3, STEP_MS));
    expect(await cluster.count(replica)).toBe(2_000);
    expect(await cluster.sql(replica, "SELECT count(*)::int AS count FROM bulk")).toEqual([{ count: 50_000 }]);
  });

  test("once fetched, lets the old primary follow without a rewind", async () => {
    const { primary, replica } = pair;
    mustBeOk(await primary.engine.start(STEP_MS));
    mustBeOk(await primary.engine.follow(replica.engine.endpoint, STEP_MS));
    await cluster.sql(replica, "INSERT INTO kept VALUES (2001)");
    pair = { primary: replica, replica: primary };
    await untilStreaming();
    expect(await cluster.count(primary)).toBe(2_001);
  });

  test("can be fetched in a second attempt after the replica was killed during the first attempt and restarted", async () => {
    const { primary, replica } = pair;
    await killWithTail("INSERT INTO kept SELECT generate_series(3001, 4000)");
    const { tail } = await primary.engine.observe();
    if (!tail) throw new Error("no tail");
    // All but the last of it comes: then its agent and server are gone.
    const cut = async (range: TailRange) => {
      const piece = await fetch(range);
      piece.fill(0, piece.length - 5_000);
      return piece;
    };
    expect(await replica.engine.takeTail(tail, cut, 300)).toMatchObject({ code: "not-in-time" });
    await cluster.kill(replica);
    mustBeOk(await replica.engine.start(STEP_MS));
    const position = await until("its position", async () => (await replica.engine.observe()).position);
    expect(comparePositions(position, (await primary.engine.observe()).position as Position)).toBe("behind");
    mustBeOk(await replica.engine.takeTail(tail, fetch, STEP_MS));
    mustBeOk(await replica.engine.promote(4, STEP_MS));
    expect(await cluster.count(replica)).toBe(3_001);
  });

  /** The dead primary follows the other one again, and they change places. */
  async function comeBack(): Promise<{ primary: Node; replica: Node }> {
    mustBeOk(await pair.primary.engine.start(STEP_MS));
    mustBeOk(await pair.primary.engine.follow(pair.replica.engine.endpoint, STEP_MS));
    pair = { primary: pair.replica, replica: pair.primary };
    await untilStreaming();
    return pair;
  }

  test("is applied even if its replay takes longer than the fetch timeout", async () => {
    const { primary, replica } = await comeBack();
    await killWithTail("INSERT INTO bulk SELECT '' FROM generate_series(1, 100000)", "INSERT INTO kept VALUES (4001)");
    const { tail } = await primary.engine.observe();
    if (!tail) throw new Error("no tail");
    mustBeOk(await withSlowReplay(cluster, replica, () => replica.engine.takeTail(tail, fetch, OUTLASTED_MS)));
    mustBeOk(await replica.engine.promote(5, STEP_MS));
    expect(await cluster.count(replica)).toBe(3_002);
  });

  test("is fetched even over a slow link, as long as data keeps arriving", async () => {
    const { primary, replica } = await comeBack();
    await killWithTail(
      "SELECT pg_logical_emit_message(true, '', repeat('x', 17000000))",
      "INSERT INTO kept VALUES (0)",
    );
    const tail = await until("the end of its log", async () => (await primary.engine.observe()).tail);
    // It has five pieces.
    const slowly = (range: TailRange) => pause(OUTLASTED_MS / 4).then(() => fetch(range));
    mustBeOk(await replica.engine.takeTail(tail, slowly, OUTLASTED_MS));
    expect(await cluster.count(replica)).toBe(3_003);
  });
});
