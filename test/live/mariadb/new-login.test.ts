/** A MariaDB replica that joins the sync set ends its stream, and begins another with its own account. */
import { expect, onTestFinished, test } from "vitest";
import { ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { socketPathOf } from "../../../agent/engine/binlog/options.ts";
import {
  AGENT,
  createMariadbCluster,
  mariadbDirectory,
  mariadbEngineOf,
  REPLICATOR,
} from "../../../harness/mariadb.ts";
import { fixedPorts } from "../../../harness/ports.ts";
import { demoAccount, demoDirectory, removeDirectory } from "../../../harness/postgres.ts";
import { until } from "../../../harness/until.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

/** Also the probe timeout, so that a slow machine changes nothing. */
const STEP_MS = 30_000;
const LOOK = { deadlineMs: 60_000, everyMs: 1 };

// A switch to a replica that is seen not to stream is rolled back.
test("a replica is not seen without its stream while its agent changes its login", async () => {
  const software = { binDirectory: mariadbDirectory(), account: await demoAccount() };
  const directory = await demoDirectory("interrex-new-login-");
  const named = (await fixedPorts(2)).map((port, index) => ({ name: `db${index + 1}`, port }));
  const members = await createMariadbCluster({ ...software, directory, members: named });
  const engines = members.map((member) => mariadbEngineOf(member, software, STEP_MS));
  const [primary, replica] = engines as [Engine, Engine];
  const socketPath = members.map((member) => socketPathOf(member))[1] ?? "";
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
  expect(await replica.follow(primary.endpoint, STEP_MS)).toEqual({ ok: true });
  const streams = async () => (await replica.observe()).receiver.streaming;
  await until("the first stream", LOOK, async () => ((await streams()) ? { found: true } : { missing: "it" }));

  expect(await replica.sync({ version: 1, k: 1, members: ["db1"] }, STEP_MS)).toEqual({ ok: true });
  const counted = primary.sync({ version: 2, k: 1, members: ["db2"] }, STEP_MS);
  const seen = new Set<boolean>();
  await until("the stream with its own account", LOOK, async () => {
    seen.add(await streams());
    const { Master_User: user, Slave_IO_Running: state } = await session.askOne("SHOW SLAVE STATUS");
    return user === `${REPLICATOR}.db2` && state === "Yes" ? { found: true } : { missing: `${String(user)} streams` };
  });
  expect(await counted).toEqual({ ok: true });
  expect([...seen]).toEqual([true]);
});
