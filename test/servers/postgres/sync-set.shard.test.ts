/** Who must acknowledge a commit, changed while others stream, and while every connection waits for a replica that is gone. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { stopServer } from "../../support/harness/server.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { until } from "../../support/harness/until.ts";
import { connect, mustSucceed, query, replicate, STEP_MS, takeConnections, untilSeen, type Node } from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";

const MEMBERS = ["db2", "db3"];

describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let primary: Node;
  let replica: Node;

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, { count: 2, binDirectory: tested.binDirectory });
    [primary, replica] = stage.nodes as [Node, Node];
    await replicate(stage);
    await query(primary.member, "CREATE TABLE kept (id int)");
  });

  afterAll(() => stage.close());

  const streams = () =>
    query(primary.member, "SELECT application_name AS name, pid FROM pg_stat_replication ORDER BY 1");
  const pidOf = (rows: Record<string, unknown>[], name: string) => rows.find((row) => row["name"] === name)?.["pid"];

  test("changing the number of required acknowledgements restarts the members' streams, but not a backup's connection", async () => {
    await mustSucceed(primary.engine.sync({ version: 1, k: 1, members: MEMBERS }, STEP_MS));
    const backup = await connect(primary.member, { replication: "true", application_name: "backup" });
    const before = await streams();
    await mustSucceed(primary.engine.sync({ version: 2, k: 2, members: MEMBERS }, STEP_MS));
    await untilSeen(replica.engine, "it streams again", ({ receiver }) => receiver.streaming);
    const after = await streams();
    expect(pidOf(after, "backup")).toBe(pidOf(before, "backup"));
    expect(pidOf(after, "db2")).not.toBe(pidOf(before, "db2"));
    await backup.end();
    await mustSucceed(primary.engine.sync({ version: 3, k: 1, members: MEMBERS }, STEP_MS));
  });

  // Spec: SYNC-3
  test("a new sync set takes effect despite a hanging WAL sender, which acknowledges nothing afterwards", async () => {
    await query(primary.member, "INSERT INTO kept VALUES (1)");
    const sender = Number(pidOf(await streams(), "db2"));
    process.kill(sender, "SIGSTOP");
    try {
      await mustSucceed(primary.engine.sync({ version: 4, k: 1, members: ["db3"] }, STEP_MS));
    } finally {
      process.kill(sender, "SIGCONT");
    }
    await until("a new stream", async () => ![sender, undefined].includes(pidOf(await streams(), "db2") as number));
    const sql = "SELECT sync_priority AS priority FROM pg_stat_replication WHERE application_name = 'db2'";
    expect(await query(primary.member, sql)).toEqual([{ priority: 0 }]);
  });

  test("an empty sync set releases waiting writers, even if they use every connection", async () => {
    await stopServer(replica.member, "fast");
    const writers = await takeConnections(primary.member);
    const written = writers.map((writer) => writer.query("INSERT INTO kept VALUES (1)"));
    await untilSeen(primary.engine, "no free connection", ({ health }) => {
      return health.troubles.some(({ code }) => code === "no-connection-free");
    });
    await mustSucceed(primary.engine.sync({ version: 5, k: 0, members: [] }, STEP_MS));
    const results = await Promise.all(written);
    expect(results.map(({ rowCount }) => rowCount)).toEqual(writers.map(() => 1));
    for (const writer of writers) await writer.end();
  });
});
