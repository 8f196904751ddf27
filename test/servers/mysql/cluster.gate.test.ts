/** A MySQL cluster is switched, restarted and made synchronous while applications write through the connector. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { HOLD_TIMEOUT_MS, type RealCluster } from "../../support/harness/cluster.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";

const WRITES_MS = 60_000;
const POLL_EVERY_MS = 20;
/** On a busy machine a replica applies fewer than 100 transactions a second, and no switch goes to one that stays behind. */
const WRITE_EVERY_MS = 100;

let stage: Stage;
let cluster: RealCluster;
let clients: WritingClients;

beforeAll(async () => {
  stage = await Stage.open(() => {}, MYSQL);
  cluster = await stage.cluster();
  await cluster.untilOnline();
  const { connectorPort, database } = cluster;
  clients = new WritingClients({ connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS, database, everyMs: WRITE_EVERY_MS });
  await clients.start();
});

afterAll(async () => {
  await clients.abandon();
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

async function untilWritten(): Promise<void> {
  const before = clients.ackCount;
  await until(
    "writes",
    { deadlineMs: WRITES_MS, everyMs: POLL_EVERY_MS },
    () => clients.ackCount > before + 50 || notYet(`${clients.ackCount - before} of 50`),
  );
}

async function expectNothingLost(): Promise<void> {
  const acks = [...clients.perWrite.acks, ...clients.kept.acks];
  const present = await clients.present();
  expect(acks.filter(({ n }) => !present.has(n))).toEqual([]);
}

// Spec: RESTART-2, SWITCH-4
test("a rolling restart right after a switch under load succeeds, and loses no write", async () => {
  await untilWritten();
  expect(await cluster.rex(["switch", "to", "db2"])).toMatchObject({ status: 0 });
  expect(await cluster.rex(["restart", "--rolling"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await untilWritten();
  await expectNothingLost();
});

// Spec: SYNC-1, SYNC-5, SYNC-8
test("with `sync 2 degrade`, writes continue and none is lost through a rolling restart, a switch and the loss of the primary's host", async () => {
  expect(await cluster.rex(["set", "durability", "sync", "2", "degrade"])).toMatchObject({ status: 0 });
  await untilWritten();
  expect(await cluster.rex(["restart", "--rolling"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  const { primary: before } = await cluster.untilSettled();
  const next = before === "db3" ? "db1" : "db3";
  expect(await cluster.rex(["switch", "to", next])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await untilWritten();
  const { epoch } = await cluster.untilSettled();
  await cluster.host(next).crash();
  await cluster.untilPrimary({ afterEpoch: epoch });
  await untilWritten();
  await expectNothingLost();
});
