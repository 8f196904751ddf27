/** The coordinator's folder is copied, both copies run, and the primary's agent is given the new address first. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { describe, expect, onTestFinished } from "vitest";
import { DEFAULT_SETTINGS, expiryWaitMs } from "#shared/domain/settings.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import type { RealCoordinator } from "../../support/harness/coordinator.ts";
import { runRex } from "../../support/harness/rex.ts";
import { withSession } from "../../support/harness/session.ts";
import { untilShown } from "../../support/servers/coordinators.ts";
import { test } from "../../support/servers/fixtures.ts";
import { connectorWriter } from "../../support/servers/writers.ts";

const LOOKING = { deadlineMs: 60_000, everyMs: 100 };

async function writableMembers({ servers }: RealCluster): Promise<string[]> {
  const answers = servers.map(async ({ member, port }) => {
    const { rows } = await withSession({ port, deadlineMs: LOOKING.deadlineMs }, (client) =>
      client.query<{ is: boolean }>("select not pg_is_in_recovery() as is"),
    );
    return rows[0]?.is ? [member] : [];
  });
  return (await Promise.all(answers)).flat();
}

/** Copies the coordinator, and starts both. The primary's agent is given the address of the copy. */
async function split(cluster: RealCluster): Promise<RealCoordinator> {
  await cluster.coordinator.end();
  const copy = await cluster.coordinator.copyTo(join(cluster.directory, "copy"));
  onTestFinished(() => copy.end());
  await Promise.all([cluster.coordinator.start(), copy.start()]);
  await cluster.host("db1").reachCoordinatorAt(copy.url);
  return copy;
}

// Spec: ONE-1, ONE-2, ONE-3, ONE-4
test("if a coordinator and a copy of it both run, only one stays in control, and clients keep writing in the same epoch", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster();
  const { epoch } = await cluster.untilOnline();
  const writers = connectorWriter(cluster.connectorPort, { sessions: 2, pauseMs: 20 });
  await writers.createTable();
  writers.start();
  onTestFinished(() => writers.abandon());
  const copy = await split(cluster);
  const atCopy = (...words: string[]) =>
    runRex(words, { environment: { ...cluster.rexEnvironment(), REX_URL: copy.url }, timeoutMs: LOOKING.deadlineMs });

  await untilShown(
    cluster.coordinator,
    "the old one gives up",
    (status) => status.coordinator.standing === "superseded",
  );
  expect((await cluster.rex(["ls"])).stdout).toContain("COORDINATOR[coordinator:AUTOMATIC:SUPERSEDED]");
  expect((await cluster.rex(["switch"])).stderr).toContain("coordinator-superseded");
  const { stdout, stderr } = await atCopy("ls");
  expect(stdout).toContain(":TAKING-OVER]");
  expect(stderr.replaceAll(/\s+/g, " ")).toContain("until it has a report from db2 and db3");
  expect((await atCopy("validate")).status).not.toBe(0);
  const overMs = performance.now() + expiryWaitMs(DEFAULT_SETTINGS, DEFAULT_SETTINGS);
  while (performance.now() < overMs) await writers.more(50);
  expect(await writableMembers(cluster)).toEqual(["db1"]);

  // The operator decides to keep the old one after all.
  expect((await cluster.rex(["takeover", "--yes"])).status).toBe(0);
  await untilShown(cluster.coordinator, "the old one decides", (status) => status.coordinator.state === "online");
  await untilShown(copy, "the copy gives up", (status) => status.coordinator.standing === "superseded");
  await writers.more(50);

  // And then for the move.
  expect((await atCopy("takeover", "--yes", "--detach")).status).toBe(0);
  for (const name of ["db2", "db3"]) {
    await cluster.host(name).reachCoordinatorAt(copy.url);
    await untilShown(copy, `${name} is heard`, ({ datasources }) =>
      datasources.some(({ member, manager }) => member === name && manager.state === "online"),
    );
  }
  const moved = await untilShown(copy, "the copy decides", (status) => status.coordinator.state !== "restoring");
  expect(moved).toMatchObject({ primary: "db1", epoch });
  await cluster.host("app1").reachCoordinatorAt(copy.url);
  expect((await atCopy("set", "policy", "automatic")).status).toBe(0);
  await writers.more(50);

  await cluster.host("db1").kill();
  await untilShown(copy, "a successor", (status) => status.primary !== null && status.epoch > epoch);
  await writers.more(50);
  await writers.stop();
  expect(await writers.lost()).toEqual([]);
});

// Spec: UPSTREAM-1, KERNEL-4
describe.skipIf(process.getuid?.() !== 0)("behind a lease firewall (needs root)", () => {
  test("no second primary is promoted while an undetectable clone of the coordinator runs beside the original", async ({
    ownStage,
  }) => {
    const cluster = await ownStage.cluster({ leaseFirewall: "require" });
    const { epoch } = await cluster.untilOnline();
    await cluster.coordinator.end();
    const clone = await cluster.coordinator.copyTo(join(cluster.directory, "clone"));
    forgetPlace(join(cluster.directory, "clone", "data", "objects"));
    onTestFinished(() => clone.end());
    await Promise.all([cluster.coordinator.start(), clone.start()]);
    await cluster.host("db1").reachCoordinatorAt(clone.url);
    const stopped = await untilShown(cluster.coordinator, "the failover stops", ({ problems }) =>
      problems.some(({ code }) => code === "upstream-writable"),
    );
    expect(stopped.epoch).toBe(epoch);
    expect(await writableMembers(cluster)).toEqual(["db1"]);
  });
});

/** As version 0.2.0 has stored it. */
function forgetPlace(objects: string): void {
  const folder = join(objects, "interrex-coordinator-v1");
  for (const name of readdirSync(folder).filter((file) => /^[0-9a-f]{64}\.sqlite$/.test(file))) {
    using database = new DatabaseSync(join(folder, name));
    database.exec("UPDATE state SET body = json_remove(body, '$.installation')");
  }
}
