/** The primary changes while its server is in the middle of a WAL record, or of its shutdown checkpoint. */
import { readFileSync } from "node:fs";
import { expect } from "vitest";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { sendPartialRecord, stallCheckpoint } from "../postgres/interrupted.ts";
import { killServer } from "../postgres/kill-server.ts";
import { configure, query } from "../postgres/members.ts";
import { test } from "../../support/servers/fixtures.ts";

const SETTINGS = ["shared_buffers = 256MB", "autovacuum = off", "archive_mode = on", "archive_command = 'true'"];

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster({
    startServers: (members, pristine) => {
      for (const member of members) configure(member, SETTINGS);
      return startReadOnly(members, pristine);
    },
  });
});

async function roles(): Promise<{ primary: RealMember; replicas: RealMember[]; epoch: number }> {
  const status = await cluster.untilOnline();
  const members = [...cluster.hosts.values()].flatMap(({ plan }) => plan.server?.member ?? []);
  const primary = members.find(({ name }) => name === status.primary);
  if (!primary) throw new Error("there is no primary");
  return { primary, replicas: members.filter((member) => member !== primary), epoch: status.epoch };
}

async function expectNoDivergence(): Promise<void> {
  const { events } = await cluster.client.events(DATASERVICE, 0);
  expect(events.filter((event) => /diverged|recovery-rebuilding/.test(JSON.stringify(event)))).toEqual([]);
}

// Spec: SWITCH-4
test("a switch succeeds even if the old primary's shutdown checkpoint stalls on an unlogged table", async () => {
  const { primary } = await roles();
  await stallCheckpoint(primary);
  await query(primary, "SET synchronous_commit = off; CREATE TABLE kept AS SELECT 1 AS n");
  expect(await cluster.rex(["switch"])).toMatchObject({ status: 0, stderr: "" });
  expect(readFileSync(primary.logFile, "utf8")).toContain("received immediate shutdown request");
  const successor = (await roles()).primary;
  expect(successor).not.toBe(primary);
  expect(await query(successor, "TABLE kept")).toEqual([{ n: 1 }]);
  await expectNoDivergence();
});

// Spec: CHOOSE-9
for (const [unit, bytes] of Object.entries({ pages: 100_000, segments: 17_000_000 })) {
  test(`a replica that received only part of a WAL record of several ${unit} follows the new primary after a failover`, async () => {
    const { primary, replicas, epoch } = await roles();
    await sendPartialRecord(primary, replicas, bytes);
    killServer(primary.dataDirectory);
    await cluster.untilPrimary({ afterEpoch: epoch });
    expect(await cluster.rex(["datasource", primary.name, "recover"])).toMatchObject({ status: 0 });
    await expectNoDivergence();
    await cluster.untilOnline();
  });
}
