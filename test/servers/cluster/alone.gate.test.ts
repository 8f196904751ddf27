/**
 * The coordinator vanishes, for everybody or for the primary alone. Nothing happens: the primary writes on in its epoch,
 * through the connector, and nobody is promoted.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { finishRun, now, untilSteady, untilWritesSince } from "../../support/harness/scenarios/actors.ts";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE, HOLD_TIMEOUT_MS, SHORTER_TIMING } from "../../support/harness/cluster.ts";
import { Line } from "../../support/harness/line.ts";
import { Probe } from "../../support/harness/probe.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const AWAY_MS = 3 * SHORTER_TIMING.ttlMs;
const DEADLINE_MS = 60_000;

// Spec: READ-2
test("reads through a connector continue while the coordinator is down for three lease periods", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster({ create: { settings: SHORTER_TIMING } });
  await cluster.untilOnline();
  const where = { port: cluster.readOnlyPort, deadlineMs: DEADLINE_MS };
  const read = () =>
    withSession(where, async (client) => {
      const { rows } = await client.query<{ isReplica: boolean }>('select pg_is_in_recovery() as "isReplica"');
      return rows[0]?.isReplica;
    });
  expect(await read()).toBe(true);
  await withSession(where, async (kept) => {
    await cluster.coordinator.kill();
    const endMs = performance.now() + AWAY_MS;
    const waits: number[] = [];
    while (performance.now() < endMs) {
      const beganMs = performance.now();
      expect(await read()).toBe(true);
      waits.push(performance.now() - beganMs);
      // One session is open all the while, and sets the pace.
      await kept.query("select pg_sleep(0.05)");
    }
    expect(Math.max(...waits)).toBeLessThan(HOLD_TIMEOUT_MS);
    expect(waits.length).toBeGreaterThan(20);
  });
  await cluster.coordinator.start();
});

// Spec: ALONE-7
test("if a replica's host dies while the coordinator is down, the primary's log and `ls` name the member whose promise is missing", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster({ create: { settings: SHORTER_TIMING } });
  const { primary, epoch } = await cluster.untilOnline();
  const { member: dead = "" } = cluster.servers.find(({ member }) => member !== primary) ?? {};
  const log = join(cluster.host(primary ?? "").plan.directory, "agent.log");
  const linesOf = (kind: string) =>
    readFileSync(log, "utf8")
      .split("\n")
      .filter((line) => line.includes(`"${kind}"`));
  // `ls` says it only while the primary is closed. So its server cannot start for now.
  const file = join(cluster.host(primary ?? "").plan.server?.member.dataDirectory ?? "", "postgresql.conf");
  const settings = readFileSync(file, "utf8");
  writeFileSync(file, `${settings}\nno_such_setting = on\n`);
  await cluster.coordinator.kill();
  await cluster.host(dead).crash();
  await until(
    "the primary's server is closed",
    { deadlineMs: DEADLINE_MS, everyMs: 50 },
    () => linesOf("released").length > 0 || notYet(linesOf("promise-missing").join("\n")),
  );
  const [told = "{}"] = linesOf("promise-missing");
  expect(JSON.parse(told)).toMatchObject({ of: [dead], msg: expect.stringContaining(`${dead} has not promised`) });
  // And nobody is left to take over.
  const others = cluster.servers.filter(({ member }) => member !== primary && member !== dead);
  await Promise.all(others.map(({ member }) => cluster.host(member).crash()));
  await cluster.coordinator.start();
  await until("`ls` names the promise", { deadlineMs: DEADLINE_MS, everyMs: 50 }, async () => {
    const { stdout, stderr } = await cluster.rex(["ls"]);
    const screen = (stdout + stderr).replaceAll(/\s+/g, " ");
    return screen.includes(`no promise of ${dead}. Start the agents`) || notYet(screen);
  });
  writeFileSync(file, settings);
  const after = await cluster.untilPrimary({ afterEpoch: epoch });
  expect(after.primary).toBe(primary);
});

// Spec: ALONE-5
test("a primary that cannot reach the coordinator directly polls it through its peers", async ({ ownStage }) => {
  const cluster = await ownStage.cluster({ create: { settings: SHORTER_TIMING } });
  const line = new Line(Number(new URL(cluster.coordinator.url).port));
  const clients = new WritingClients({ connectorPort: cluster.connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS });
  const probe = new Probe(cluster.servers);
  try {
    const { primary } = await cluster.untilOnline();
    await cluster.host(primary ?? "").reachCoordinatorAt(await line.open());
    await line.answered();
    await cluster.untilOnline();
    await clients.start();
    await probe.start(primary ?? "");
    const quiet = await untilSteady({ cluster, clients, probe });
    const began = now();
    line.cut();
    // It is heard all the same, and its lease is extended: for longer than any promise asked for before the first tunnel.
    await until("time passes", { deadlineMs: DEADLINE_MS, everyMs: 100 }, () => now().atMs - began.atMs > AWAY_MS);
    const status = await cluster.status();
    expect(status.datasources.find(({ member }) => member === primary)).toMatchObject({
      state: "online",
      manager: { state: "online" },
    });
    await untilWritesSince({ cluster, clients, probe }, now().atMs);
    const { figures, events } = await finishRun({ cluster, clients, probe }, quiet, began);
    expect(figures).toMatchObject({ lost: 0, dualWriters: 0, clientErrors: 0 });
    expect(events).toEqual([]);
    expect(await cluster.client.status(DATASERVICE)).toMatchObject({ primary, epoch: quiet.before.epoch });
  } finally {
    await Promise.all([clients.abandon(), probe.stop(), line.close()]);
  }
});
