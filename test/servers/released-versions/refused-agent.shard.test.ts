/** The primary's host is forgotten in an upgrade from a release whose agents are refused, and in AUTOMATIC. Spec: POLL-8, G1 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished } from "vitest";
import { commitOf } from "../../fixtures/released/read.ts";
import { FIRST_PRIMARY } from "../../support/harness/cluster.ts";
import { checkOutRelease } from "../../support/harness/released-checkout.ts";
import { withSession } from "../../support/harness/session.ts";
import { Writer } from "../../support/harness/writer.ts";
import { test } from "../../support/servers/fixtures.ts";
import { notYet, until } from "../../support/harness/until.ts";

/** Longer than a lease, and than an agent waits before it starts its server by itself. */
const WATCH_MS = 20_000;

function isWritable(port: number): Promise<boolean> {
  const ask = withSession({ port, deadlineMs: 5_000 }, (client) =>
    client.query("select where not pg_is_in_recovery()"),
  );
  return ask.then(
    ({ rowCount }) => rowCount === 1,
    () => false,
  );
}

test(
  "a primary whose agent is refused as too old is never writable beside another, and rejoins once it is upgraded",
  { timeout: 600_000 },
  async ({ stage }) => {
    const rex = join(await checkOutRelease(commitOf("6"), join(stage.tempdir, "released")), "cli", "rex.mjs");
    const cluster = await stage.cluster({ agentRex: rex, coordinatorRex: rex, create: { durability: "sync" } });
    await cluster.untilOnline();
    await until("commits wait for either replica", { deadlineMs: 60_000 }, async () => {
      const { settled, members } = (await cluster.status()).durability;
      return (settled && members.length === 2) || notYet(members.join());
    });
    const old = cluster.host(FIRST_PRIMARY);
    const writer = new Writer({ open: () => cluster.database.open(cluster.connectorPort), pauseMs: 20 });
    await writer.createTable();
    writer.start();
    onTestFinished(() => writer.stop({ isUrgent: true }));
    await writer.more(10);

    await cluster.coordinator.upgrade();
    await Promise.all([...cluster.hosts.values()].flatMap((host) => (host === old ? [] : host.upgradeAgent())));
    const ports = cluster.servers.map(({ port }) => port);
    const watch = async (): Promise<void> => {
      for (const endMs = performance.now() + WATCH_MS; performance.now() < endMs; await pause(50))
        expect((await Promise.all(ports.map(isWritable))).filter(Boolean).length).toBeLessThan(2);
    };
    // The primary goes on with the replicas' promises. Its death is not reported, so its lease must run out.
    await watch();
    await writer.more(10);
    const { epoch } = await cluster.status();
    await old.kill();
    await cluster.untilPrimary({ afterEpoch: epoch, deadlineMs: 120_000 });
    await watch();
    expect(readFileSync(join(old.plan.directory, "agent.log"), "utf8")).toMatch(
      /protocol: 6 is not supported.*rex agent setup --apply/,
    );

    await old.upgradeAgent();
    await until("the recovery", { deadlineMs: 120_000 }, async () => {
      const { status, stderr } = await cluster.rex(["--yes", "datasource", FIRST_PRIMARY, "recover"]);
      return status === 0 || notYet(stderr);
    });
    await cluster.untilOnline(() => [], 120_000);
    await writer.stop();
    expect(await writer.lost()).toEqual([]);
  },
);
