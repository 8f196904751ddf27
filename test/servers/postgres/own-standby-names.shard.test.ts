/** An operator's own `synchronous_standby_names`: no member streams under such names, and every commit would wait. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { connect, mustSucceed, query, replicate, STEP_MS, untilSeen, type Node } from "./members.ts";
import { server } from "../../support/servers/servers.ts";

let stage: TestEngines;

beforeAll(async () => {
  stage = await createEngines(POSTGRES, { count: 2, binDirectory: server.binDirectory });
  await replicate(stage);
});

afterAll(() => stage.close());

// Spec: FOUND-10
test("an operator's synchronous_standby_names is reported, and replaced by the dataservice's sync set", async () => {
  const [primary] = stage.nodes as [Node, Node];
  await query(primary.member, "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (replica1, replica2)'");
  await query(primary.member, "SELECT pg_reload_conf()");
  const seen = await untilSeen(primary.engine, "the names", ({ health }) => health.troubles.length > 0);
  expect(seen.health.troubles).toEqual([
    { code: "own-standby-names", detail: "ANY 1 (replica1, replica2)", names: ["ANY", "1", "replica1", "replica2"] },
  ]);
  // Commits wait once the checkpointer has read the setting.
  await query(primary.member, "CHECKPOINT");
  const client = await connect(primary.member);
  const commit = client.query("CREATE TABLE kept (n int)");
  await until("a commit that waits", { deadlineMs: STEP_MS, everyMs: 10 }, async () => {
    const waiting = await query(primary.member, "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    return waiting.length > 0;
  });
  const set = { version: 1, k: 1, members: ["db2"] };
  await mustSucceed(primary.engine.sync(set, STEP_MS));
  await commit;
  await client.end();
  await untilSeen(primary.engine, "no trouble", ({ health }) => health.troubles.length === 0);
});
