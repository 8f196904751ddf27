/** What an agent says of the log on its server's disk: where it begins, and how much of its end holds no records. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { parseLsn, formatLsn } from "#shared/domain/position.ts";
import type { Observation } from "../../../agent/engine/engine.ts";
import { segmentFile } from "../../../agent/engine/postgres/wal/pages.ts";
import { stopServer } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { mustSucceed, query, replicate, setOptions, STEP_MS, untilSeen, type Node } from "./members.ts";
import { killServer } from "./kill-server.ts";
import { servers } from "../../support/servers/servers.ts";

const SEGMENT_BYTES = 16 * 1_024 * 1_024;
const LONGEST_HEADER_BYTES = 40;

const endOf = ({ position }: Observation) => Number(parseLsn(position?.lsn ?? "0/0"));

describe.each(servers)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let primary: Node;
  let replica: Node;

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, {
      count: 2,
      binDirectory: tested.binDirectory,
      settings: ["wal_keep_size = 0", "archive_mode = on", "archive_command = '/bin/true'"],
    });
    [primary, replica] = stage.nodes as [Node, Node];
    await replicate(stage);
    // No checkpoint of the promotion may write into a segment that a test expects to be empty.
    await setOptions(stage, {});
    await query(primary.member, "CHECKPOINT");
    await query(primary.member, "CREATE TABLE kept (id int) WITH (autovacuum_enabled = off)");
  });

  afterAll(() => stage.close());

  /** Ends a segment; returns how many of its bytes are left over. */
  async function endSegment(): Promise<number> {
    const [row] = await query(primary.member, "SELECT pg_switch_wal()::text AS lsn");
    const end = Number(parseLsn(String(row?.["lsn"])));
    return Math.ceil(end / SEGMENT_BYTES) * SEGMENT_BYTES - end;
  }

  /** With so many records in a segment, the padding of those before it does not count. */
  const writeMuch = () => query(primary.member, "INSERT INTO kept SELECT generate_series(1, 5000)");

  test("after pg_switch_wal, the agents of primary and replica report the unused rest of the segment as padding", async () => {
    await writeMuch();
    const padding = await endSegment();
    expect(padding).toBeGreaterThan(0);
    for (const { engine } of [primary, replica]) {
      const seen = await untilSeen(engine, "the next segment", (look) => endOf(look) % SEGMENT_BYTES === 0);
      expect(seen.health.paddingBytes).toBe(padding);
    }
    await query(primary.member, "INSERT INTO kept VALUES (2)");
    const later = await primary.engine.observe();
    const paddingEnd = formatLsn(BigInt(endOf(later) - (endOf(later) % SEGMENT_BYTES)));
    expect(later.health).toMatchObject({ paddingBytes: padding, paddingEnd });
  });

  // Spec: CHOOSE-6
  test("after several nearly empty WAL segments in a row, the agent reports the sum of their unused bytes as padding", async () => {
    await writeMuch();
    let paddingBytes = await endSegment();
    const firstBegins =
      Math.floor(endOf(await primary.engine.observe()) / SEGMENT_BYTES) * SEGMENT_BYTES - paddingBytes;
    for (let count = 0; count < 2; count += 1) {
      await query(primary.member, "INSERT INTO kept VALUES (2)");
      paddingBytes += await endSegment();
    }
    const expected = { paddingBytes, paddingEnd: formatLsn(BigInt(firstBegins + paddingBytes)) };
    expect((await primary.engine.observe()).health).toMatchObject(expected);
    await query(primary.member, "INSERT INTO kept VALUES (2)");
    expect((await primary.engine.observe()).health).toMatchObject(expected);
  });

  test("the reported start of the WAL is the oldest remaining segment", async () => {
    const before = await primary.engine.observe();
    expect(Number(parseLsn(before.health.logStart ?? "0/0")) % SEGMENT_BYTES).toBe(0);
    for (let count = 0; count < 3; count += 1) {
      await query(primary.member, "INSERT INTO kept VALUES (3)");
      await endSegment();
    }
    await untilSeen(replica.engine, "all of it", (look) => endOf(look) % SEGMENT_BYTES === 0);
    // For a moment after its promotion the server keeps all its log, in case the archive lacks some.
    const seen = await until("the log begins later", { deadlineMs: STEP_MS, everyMs: 100 }, async () => {
      await query(primary.member, "CHECKPOINT");
      const found = await primary.engine.observe();
      const hasMoved = parseLsn(found.health.logStart ?? "0/0") > parseLsn(before.health.logStart ?? "0/0");
      return hasMoved ? found : notYet("it begins where it did");
    });
    const [oldest] = await query(
      primary.member,
      "SELECT min(name) AS file FROM pg_ls_waldir() WHERE name ~ '^00000002[0-9A-F]{16}$'",
    );
    const number = Number(parseLsn(seen.health.logStart ?? "0/0")) / SEGMENT_BYTES;
    expect(oldest).toEqual({ file: segmentFile(2, number, SEGMENT_BYTES) });
  });

  test("after a clean shutdown, the agent reports the unused rest of the last WAL segment as padding", async () => {
    await writeMuch();
    const before = endOf(await primary.engine.observe());
    await stopServer(primary.member, "fast");
    const seen = await primary.engine.observe();
    expect(seen.report).toEqual({ state: "stopped" });
    expect(endOf(seen) % SEGMENT_BYTES).toBe(LONGEST_HEADER_BYTES);
    const recordsEnd = endOf(seen) - seen.health.paddingBytes;
    expect(recordsEnd).toBeGreaterThan(before);
    // Behind the last write came a few records of the stop itself.
    expect(recordsEnd - before).toBeLessThan(10_000);
    expect(seen.health.logStart).not.toBeNull();
  });

  test("if the server crashes right after pg_switch_wal, the agent still reports the unused rest of the segment as padding", async () => {
    await mustSucceed(primary.engine.start(STEP_MS));
    await mustSucceed(primary.engine.promote(3, STEP_MS));
    // Those of the promotion would write into the next segment.
    await setOptions(stage, {});
    await query(primary.member, "CHECKPOINT");
    await writeMuch();
    await primary.engine.observe();
    const padding = await endSegment();
    killServer(primary.member.dataDirectory);
    const seen = await untilSeen(primary.engine, "its end", ({ tail }) => tail !== null);
    expect(seen.tail?.lsn).toBe(seen.position?.lsn);
    expect(seen.health.paddingBytes).toBe(padding);
  });
});
