/** A connector whose agent hangs carries nothing meanwhile, and nothing to or from the old primary when it continues. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished } from "vitest";
import { thawAll } from "../../support/harness/freeze.ts";
import { openSession } from "../../support/harness/session.ts";
import { until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";
import { SHORTER_TIMING } from "../../support/harness/cluster.ts";

// Spec: DOOR-2, DOOR-3
describe.each(["quiet", "busy"])("a %s connector that was frozen during a failover", (load) => {
  test("forwards neither a buffered write nor a buffered acknowledgement when it resumes", async ({ ownStage }) => {
    // Nothing but the connector keeps its clients from the old primary.
    const cluster = await ownStage.cluster({
      create: { settings: SHORTER_TIMING },
      leaseFirewall: "off",
      connector: { carrier_threads: "1" },
    });
    const { primary, epoch } = await cluster.untilOnline();
    const [server, connector] = [cluster.host(String(primary)), cluster.host("app1")];
    const connect = async (port = cluster.connectorPort) => {
      const session = openSession(port);
      onTestFinished(() => session.cut("the test is over"));
      await session.client.connect();
      return session.client;
    };
    const direct = await connect(cluster.servers.find(({ member }) => member === primary)?.port);
    const written = async () => (await direct.query("SELECT n FROM kept")).rows;
    const [early, late] = [await connect(), await connect()];
    if (load === "busy") {
      const keepBusy = async (): Promise<void> => {
        for (let each = 0; each < 300; each += 1) await Promise.all([early.query(""), late.query("")]);
      };
      const log = () => readFileSync(join(connector.plan.directory, "agent.log"), "utf8");
      await until("the carrier's thread runs", () => keepBusy().then(() => log().includes("thread takes")));
      await keepBusy();
    }
    await direct.query("CREATE TABLE kept (n int); SELECT pg_advisory_lock(1)");
    const acknowledged = early.query("SELECT pg_advisory_lock(1); INSERT INTO kept VALUES (1)").then(
      () => true,
      () => false,
    );
    await until("the first write has reached the server", async () => {
      return (await direct.query("SELECT FROM pg_locks WHERE NOT granted")).rowCount === 1;
    });

    await connector.freeze();
    const carriedOut = late.query("INSERT INTO kept VALUES (2)").then(
      () => true,
      () => false,
    );
    await direct.query("SELECT pg_advisory_unlock(1)");
    await until("the first write is committed", async () => (await written()).length === 1);
    await server.freeze();
    await cluster.untilPrimary({ afterEpoch: epoch });
    // The old server continues without its agent and its guardian, and would accept writes.
    thawAll(server.servers);
    connector.thaw();

    expect(await Promise.all([acknowledged, carriedOut])).toEqual([false, false]);
    await direct.query("INSERT INTO kept VALUES (3)");
    expect(await written()).toEqual([{ n: 1 }, { n: 3 }]);
    server.thaw();
  });
});
