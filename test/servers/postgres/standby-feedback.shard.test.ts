/** With hot_standby_feedback a slot keeps dead rows for the queries of its member, and for none that is long over. */
import { afterAll, afterEach, beforeAll, describe, expect, test, vi } from "vitest";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { stopServer } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { mustSucceed, query, replicate, setOptions, STEP_MS, type Node } from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";

const FENCE = { fastMs: 30_000, killMs: 35_000, deadlineMs: 45_000 };
const POLL_LIMITS = { deadlineMs: 10_000, everyMs: 50 };
const HOUR_MS = 3_600_000;

describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let first: Node;
  let second: Node;

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, {
      count: 2,
      binDirectory: tested.binDirectory,
      settings: ["hot_standby_feedback = on", "wal_receiver_status_interval = 1s"],
    });
    await setOptions(stage, { memberSlots: true });
    [first, second] = stage.nodes as [Node, Node];
    await replicate(stage);
    await query(first.member, "CREATE TABLE kept (n int)");
  });

  afterEach(() => vi.restoreAllMocks());
  afterAll(() => stage.close());

  async function slotOf({ member }: Node): Promise<Record<string, unknown> | undefined> {
    return (await query(member, "SELECT xmin, restart_lsn FROM pg_replication_slots"))[0];
  }

  function untilXmin(node: Node): Promise<unknown> {
    return until("the replica's feedback", POLL_LIMITS, async () => {
      const xmin = (await slotOf(node))?.["xmin"] ?? null;
      return xmin === null ? null : xmin;
    });
  }

  /** Writes rows and deletes them. */
  async function leaveDeadRows({ member }: Node): Promise<void> {
    await query(member, "INSERT INTO kept SELECT generate_series(1, 1000)");
    await query(member, "DELETE FROM kept");
  }

  /** Whether VACUUM can remove all dead rows: the table then has no page left. */
  async function isVacuumed({ member }: Node): Promise<boolean> {
    await query(member, "VACUUM kept");
    const [row] = await query(member, "SELECT pg_relation_size('kept')::int AS bytes");
    return row?.["bytes"] === 0;
  }

  // Spec: SLOT-1
  test("a replica is configured to stream through its slot even if the primary hangs when the replica is told to follow it", async () => {
    const { pid } = findRunningPostmaster(first.member.dataDirectory)!;
    await mustSucceed(second.engine.freeze(STEP_MS));
    await until("the end of the stream", POLL_LIMITS, async () => {
      const drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active";
      return (await query(first.member, drop)).length === 1;
    });
    process.kill(pid, "SIGSTOP");
    try {
      await mustSucceed(second.engine.follow(first.engine.endpoint, STEP_MS));
    } finally {
      process.kill(pid, "SIGCONT");
    }
    expect(await query(second.member, "SHOW primary_slot_name")).toEqual([{ primary_slot_name: "interrex_db2" }]);
    await untilXmin(first);
  });

  // Spec: SLOT-3
  test("after a switch, VACUUM removes dead rows on the new primary", async () => {
    await untilXmin(first);
    await mustSucceed(first.engine.fence(FENCE));
    await mustSucceed(second.engine.promote(3, STEP_MS));
    await mustSucceed(first.engine.start(STEP_MS));
    const before = await slotOf(first);
    await mustSucceed(first.engine.follow(second.engine.endpoint, STEP_MS));
    await untilXmin(second);
    await leaveDeadRows(second);
    await until("no dead rows", POLL_LIMITS, async () => {
      await first.engine.observe();
      first.engine.keepLog([{ member: "db2", from: null }]);
      return (await isVacuumed(second)) || notYet(JSON.stringify(await slotOf(second)));
    });
    // The log that the other member may still need stays.
    expect(await slotOf(first)).toEqual({ ...before, xmin: null });
  });

  // Spec: SLOT-3
  test("a replica that is down holds back VACUUM only for a limited time", async () => {
    await untilXmin(second);
    await stopServer(first.member, "fast");
    await leaveDeadRows(second);
    const before = await slotOf(second);
    const keep = async () => {
      await second.engine.observe();
      second.engine.keepLog([{ member: "db1", from: null }]);
    };
    await keep();
    expect(await isVacuumed(second)).toBe(false);
    const nowMs = performance.now.bind(performance);
    let skippedMs = 0;
    vi.spyOn(performance, "now").mockImplementation(() => nowMs() + skippedMs);
    await until("no dead rows", POLL_LIMITS, async () => {
      // The time counts from the round that first sees the slot unused, and `keepLog` waits for no round.
      skippedMs += HOUR_MS;
      await keep();
      return (await isVacuumed(second)) || notYet(JSON.stringify(await slotOf(second)));
    });
    expect(await slotOf(second)).toEqual({ ...before, xmin: null });
  });
});
