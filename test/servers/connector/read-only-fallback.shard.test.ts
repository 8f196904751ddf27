/** The port for readers, where it may lead to the primary: no replica may be read from, with the coordinator and without it. */
import { expect } from "vitest";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { test } from "../../support/servers/fixtures.ts";

const DEADLINE_MS = 60_000;
const WRITE_REFUSED = "25006";

// Spec: READ-3
test("readers go to the primary while there is no replica for them, and cannot write there by mistake", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster({ readOnlyFallback: true });
  const { primary } = await cluster.untilOnline();
  const replicas = cluster.servers.filter(({ member }) => member !== primary);
  const portOfPrimary = cluster.servers.find(({ member }) => member === primary)?.port;
  const where = { port: cluster.readOnlyPort, deadlineMs: DEADLINE_MS };
  const server = () =>
    withSession(where, async (client) => {
      const { rows } = await client.query<{ port: number }>("select inet_server_port() as port");
      return rows[0]?.port;
    });
  const untilReadFrom = (ports: (number | undefined)[]) =>
    until(`readers are led to port ${ports.join(" or ")}`, { deadlineMs: DEADLINE_MS, everyMs: 50 }, async () => {
      // Whoever is on a server that leaves the list is cut.
      const port = await server().catch((error: Error) => error.message);
      return ports.some((wanted) => wanted === port) ? port : notYet(`they are led to ${port}`);
    });
  const order = async (...words: string[]) =>
    expect(await cluster.rex([...words, "--yes"])).toMatchObject({ status: 0 });

  await untilReadFrom(replicas.map(({ port }) => port));
  // In AUTOMATIC they would come back by themselves.
  await order("set", "policy", "manual");
  for (const { member } of replicas) await order("datasource", member, "offline");
  await untilReadFrom([portOfPrimary]);
  await withSession(where, async (kept) => {
    await expect(kept.query("create table by_mistake ()")).rejects.toMatchObject({ code: WRITE_REFUSED });

    await cluster.coordinator.kill();
    const endMs = performance.now() + 2 * DEFAULT_SETTINGS.ttlMs;
    while (performance.now() < endMs) {
      expect(await server()).toBe(portOfPrimary);
      await kept.query("select 1");
    }
    await cluster.coordinator.start();
    // A coordinator that has just started refuses until it has heard the members.
    await until("every agent is heard", { deadlineMs: DEADLINE_MS, everyMs: 50 }, async () => {
      const silent = (await cluster.status()).datasources.filter(({ manager }) => manager.state !== "online");
      return silent.length === 0 || notYet(silent.map(({ member }) => member).join(", "));
    });

    for (const { member } of replicas) await order("datasource", member, "online");
    await untilReadFrom(replicas.map(({ port }) => port));
    const { rows } = await kept.query<{ port: number }>("select inet_server_port() as port");
    expect(rows).toEqual([{ port: portOfPrimary }]);
  });
});
