/** A second coordinator takes the first one's place, while a client writes: as its standby, in a move, from a backup. */
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { until } from "../../support/harness/until.ts";
import {
  clientAt,
  type CoordinatorEndpoint,
  rexAt,
  untilShown,
  wranglerDev,
} from "../../support/servers/coordinators.ts";
import { test } from "../../support/servers/fixtures.ts";
import { connectorWriter } from "../../support/servers/writers.ts";

async function writing(cluster: RealCluster) {
  const { epoch } = await cluster.untilOnline();
  const writers = connectorWriter(cluster.connectorPort, { sessions: 1, pauseMs: 10 });
  await writers.createTable();
  writers.start();
  onTestFinished(() => writers.abandon());
  return { epoch, writers, file: join(cluster.directory, "backup.json") };
}

async function typed(at: CoordinatorEndpoint, ...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await rexAt(at, ...words);
  if (status !== 0) throw new Error(`rex ${words.join(" ")}: ${stderr}`);
  return stdout;
}

const hasStandby = ({ coordinator: { standby } }: Status) =>
  standby?.state === "online" && standby.unknownTo.length === 0;
const hearsAll = ({ coordinator, routers, datasources }: Status) =>
  coordinator.state === "online" &&
  routers.length > 0 &&
  datasources.every(({ manager }) => manager.state === "online");

// Spec: STANDBY-1, STANDBY-2, STANDBY-3, STANDBY-4
test("the standby coordinator takes over and performs a failover, and the first coordinator becomes its standby", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster();
  const { coordinator: first } = cluster;
  const { epoch, writers, file } = await writing(cluster);
  await typed(first, "coordinator", "backup", file);
  const second = await first.beside(join(cluster.directory, "second"), "--standby", file);
  onTestFinished(() => second.end());
  await second.start();
  await untilShown(first, "the standby is known", hasStandby);
  expect(await typed(second, "ls")).toContain(
    `:AUTOMATIC:ONLINE]\nDECIDING[${first.url}]\nSTANDBY[${second.url}:ONLINE]\n`,
  );
  const token = (await typed(second, "token", "create", "operator")).trim();
  await until("the token is copied", { deadlineMs: 60_000, everyMs: 50 }, async () =>
    (await clientAt(second).tokens(DATASERVICE)).some(({ id }) => token.includes(id)),
  );

  await first.kill();
  expect(await untilShown(second, "the standby decides", hearsAll)).toMatchObject({ policy: "automatic", epoch });
  await writers.more(50);
  expect(writers.errors).toEqual([]);
  const both = { url: `${first.url},${second.url}`, adminToken: token };
  expect(await typed(both, "ls")).toContain(`STANDBY[${first.url}:MISSING]`);
  expect(await rexAt(both, "validate", "--cached", "--json")).toMatchObject({
    status: 1,
    stdout: expect.stringContaining("standby-missing"),
  });

  // Its configuration names only the first.
  await cluster.host("app1").reachCoordinatorAt(first.url);
  await cluster.host("db1").kill();
  await untilShown(
    second,
    "a successor",
    (status) => status.primary !== null && status.epoch > epoch && !status.operation,
  );
  await writers.more(50);

  await first.start();
  await untilShown(second, "the first follows", hasStandby);
  expect(await clientAt(first).status(DATASERVICE)).toMatchObject({
    coordinator: { standing: "standby" },
    epoch: epoch + 1,
  });
  await typed(first, "takeover", "--yes");
  expect(await untilShown(first, "the roles are exchanged", hasStandby)).toMatchObject({ epoch: epoch + 1 });
  expect(await typed(first, "events")).toContain("failover-completed");

  expect(await typed(second, "coordinator", "remove-standby")).toContain(`${second.url} is no longer the standby`);
  await untilShown(second, "the standby is none", ({ coordinator }) => coordinator.standing === "superseded");
  await writers.stop();
  expect(await writers.lost()).toEqual([]);
});

// Spec: STORAGE-1, STORAGE-2
test("a dataservice moves to Cloudflare and back, and no write fails", { timeout: 400_000 }, async ({ ownStage }) => {
  const cluster = await ownStage.cluster();
  const { coordinator: first } = cluster;
  const before = join(cluster.directory, "before.json");
  await typed(first, "coordinator", "backup", before);
  expect(statSync(before).mode & 0o777).toBe(0o600);
  const cloudflare = await wranglerDev(
    join(cluster.directory, "cloudflare"),
    JSON.parse(readFileSync(before, "utf8")).secret,
  );
  const { epoch, writers, file } = await writing(cluster);
  const unchanged = { policy: "automatic", epoch, primary: "db1" };
  const viewer = await cluster.createToken("viewer");

  await typed(cloudflare, "coordinator", "restore", before, "--move", "--location", "weur");
  expect(await untilShown({ ...cloudflare, adminToken: viewer }, "Cloudflare decides", hearsAll)).toMatchObject(
    unchanged,
  );
  expect((await rexAt(first, "switch")).stderr).toContain(cloudflare.url);
  await first.end();
  await writers.more(50);

  await typed(cloudflare, "coordinator", "backup", file);
  const third = await first.beside(join(cluster.directory, "third"), "--from", file);
  onTestFinished(() => third.end());
  await third.start();
  await typed(third, "coordinator", "restore", file, "--move");
  expect(await untilShown(third, "the third decides", hearsAll)).toMatchObject(unchanged);
  await writers.more(50);

  expect((await rexAt(third, "coordinator", "restore", before)).stderr).toContain("dataservice-exists");
  await typed(third, "coordinator", "restore", before, "--force", "--yes");
  const restored = await untilShown(
    third,
    "the old state is known to be old",
    ({ coordinator }) => coordinator.state === "restored",
  );
  expect(restored).toMatchObject({ ...unchanged, policy: "manual" });
  await writers.more(50);
  await writers.stop();
  expect(writers.errors).toEqual([]);
  expect(await writers.lost()).toEqual([]);
});
