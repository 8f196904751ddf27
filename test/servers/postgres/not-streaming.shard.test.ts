/** Replicas that do not follow: each says why, and none of them says that it streams. */
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { stopServer } from "../../support/harness/server.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { mustSucceed, query, replicate, STEP_MS, untilSeen, type Node } from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";

describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let primary: Node;
  let replica: Node;

  beforeAll(async () => {
    // So that its receiver tries often.
    const settings = ["wal_retrieve_retry_interval = 20", "max_connections = 100"];
    stage = await createEngines(POSTGRES, {
      count: 2,
      binDirectory: tested.binDirectory,
      settings: ["wal_keep_size = 0", "min_wal_size = 32MB", ...settings],
    });
    [primary, replica] = stage.nodes as [Node, Node];
    await replicate(stage);
    await query(primary.member, "CREATE TABLE kept (id int)");
  });

  afterAll(() => stage.close());

  test("a replica reports that its replay has stopped because a setting is lower than the primary's", async () => {
    await stopServer(primary.member, "fast");
    appendFileSync(join(primary.member.dataDirectory, "postgresql.conf"), "max_connections = 120\n");
    await mustSucceed(primary.engine.start(STEP_MS));
    await mustSucceed(primary.engine.promote(3, STEP_MS));
    const seen = await untilSeen(replica.engine, "the pause, or the end", ({ report, health }) => {
      return report.state === "stopped" || health.troubles.length > 0;
    });
    // Version 13 does not pause: it ends.
    expect(seen.health.troubles).toEqual(
      tested.major < 14
        ? []
        : [
            {
              code: "replay-paused",
              detail: "max_connections is 100, the primary's is 120",
              names: ["max_connections"],
            },
          ],
    );
    await stopServer(replica.member, "fast");
    appendFileSync(join(replica.member.dataDirectory, "postgresql.conf"), "max_connections = 120\n");
    await mustSucceed(replica.engine.start(STEP_MS));
    await untilSeen(replica.engine, "it streams", ({ receiver, health }) => {
      return receiver.streaming && health.troubles.length === 0;
    });
  });

  test("a replica reports that the primary has removed the WAL that it needs", async () => {
    await stopServer(replica.member, "fast");
    for (let count = 0; count < 4; count += 1) {
      await query(primary.member, "INSERT INTO kept VALUES (1)");
      await query(primary.member, "SELECT pg_switch_wal()");
    }
    await query(primary.member, "CHECKPOINT");
    await mustSucceed(replica.engine.start(STEP_MS));
    const seen = await untilSeen(replica.engine, "the reason", ({ receiver, health }) => {
      expect(receiver.streaming).toBe(false);
      return health.troubles.length > 0;
    });
    expect(seen.health.troubles).toMatchObject([{ code: "not-streaming" }]);
    expect(seen.health.troubles[0]?.detail).toMatch(
      /^127.0.0.1:\d+: requested WAL segment \w+ has already been removed$/,
    );
  });
});
