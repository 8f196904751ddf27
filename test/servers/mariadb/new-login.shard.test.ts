/** A MariaDB replica that joins the sync set ends its stream, and begins another with its own account. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import type { Endpoint } from "#shared/domain/messages.ts";
import { ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { AGENT, createMariadbEngine, REPLICATOR, MARIADB } from "../../support/harness/mariadb.ts";
import { removeDirectory } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

/** Also the probe timeout, so that a slow machine changes nothing. */
const STEP_MS = 30_000;
const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 5 };

/** A way to a server on which a login takes this long, as on a link with many slow round trips. */
async function linkTo({ host, port }: Endpoint, loginMs: number): Promise<Endpoint> {
  const link = createServer((client) => {
    const server = connect(port, host);
    const timer = setTimeout(() => client.pipe(server).pipe(client), loginMs);
    const end = () => {
      clearTimeout(timer);
      client.destroy();
      server.destroy();
    };
    for (const socket of [client, server]) socket.on("error", end).on("close", end);
  });
  await once(link.listen(0, host), "listening");
  onTestFinished(() => void link.close());
  return { host, port: (link.address() as AddressInfo).port };
}

// A switch to a replica that is seen not to stream is rolled back. And one that never changes its login lets commits wait for ever.
test.each([0, 1_200])(
  "a replica is reported as streaming throughout a change of its login that takes %i ms",
  async (ms) => {
    const software = await createServers(MARIADB, { count: 2 });
    const { directory, members } = software;
    const engines = members.map((member) => createMariadbEngine(member, software, STEP_MS));
    const [primary, replica] = engines as [Engine, Engine];
    const socketPath = members.map((member) => getSocketPath(member))[1] ?? "";
    const session = new ServerConnection({ at: { socketPath }, user: AGENT, password: () => "" });
    onTestFinished(async () => {
      session.discard();
      for (const engine of engines) {
        await engine.fence({ fastMs: 0, killMs: 0, deadlineMs: STEP_MS });
        await engine.close();
      }
      await removeDirectory(directory);
    });
    for (const engine of engines) expect(await engine.start(STEP_MS)).toEqual({ ok: true });
    expect(await primary.promote(2, STEP_MS)).toEqual({ ok: true });
    expect(await replica.follow(await linkTo(primary.endpoint, ms), STEP_MS)).toEqual({ ok: true });
    const streams = async () => (await replica.observe()).receiver.streaming;
    await until("the first stream", POLL_LIMITS, async () => await streams());

    expect(await replica.sync({ version: 1, k: 1, members: ["db1"] }, STEP_MS)).toEqual({ ok: true });
    const counted = primary.sync({ version: 2, k: 1, members: ["db2"] }, STEP_MS);
    const seen = new Set<boolean>();
    await until("the stream with its own account", POLL_LIMITS, async () => {
      seen.add(await streams());
      const { Master_User: user, Slave_IO_Running: state } = await session.queryOne("SHOW SLAVE STATUS");
      return (user === `${REPLICATOR}.db2` && state === "Yes") || notYet(`${String(user)} streams`);
    });
    expect(await counted).toEqual({ ok: true });
    expect([...seen]).toEqual([true]);
  },
);
