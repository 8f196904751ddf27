/**
 * The primary dies with acknowledged rows that it has sent to nobody: its successor fetches them from its disk before it is
 * opened, and the old primary follows it afterwards without being rebuilt.
 * Spec: CHOOSE-10
 */
import { afterAll, expect } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE, FIRST_PRIMARY, HOLD_TIMEOUT_MS, type RealCluster } from "../../support/harness/cluster.ts";
import { lostNumbers } from "../../support/harness/figures.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const ANSWER_MS = 20_000;
const POLL_LIMITS = { deadlineMs: 30_000, everyMs: 5 };
/** Writes before the streams hang, and while they do. */
const BEFORE = 200;
const UNSENT = 100;
const AFTER = 50;

let cluster: RealCluster;
let clients: WritingClients;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster();
  await cluster.untilOnline();
  clients = new WritingClients({ connectorPort: cluster.connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS, writers: 4 });
  await clients.start();
});

afterAll(async () => {
  await clients?.abandon();
});

async function untilAcks(count: number, of: () => number): Promise<void> {
  await until(`${count} writes`, POLL_LIMITS, () => of() >= count || notYet(`${of()} are acknowledged`));
}

/** The senders hang from here on: what is acknowledged now is sent to nobody. */
async function stopSenders(port: number): Promise<number> {
  return withSession({ port, deadlineMs: ANSWER_MS }, async (client) => {
    const { rows } = await client.query<{ pid: number }>(
      "SELECT pid FROM pg_stat_replication WHERE state = 'streaming'",
    );
    for (const { pid } of rows) if (pid > 0) process.kill(pid, "SIGSTOP");
    return rows.length;
  });
}

test("after the primary's server dies, every acknowledged row reaches the new primary, including rows that no replica had received", async () => {
  const port = cluster.servers.find(({ member }) => member === FIRST_PRIMARY)?.port ?? 0;
  const { epoch } = await cluster.untilPrimary({ afterEpoch: 0 });
  await untilAcks(BEFORE, () => clients.ackCount);
  expect(await stopSenders(port)).toBe(2);
  const sentMs = performance.now();
  const acks = () => [...clients.perWrite.acks, ...clients.kept.acks];
  const unsent = () => acks().filter((ack) => ack.server === port && ack.sentAtMs > sentMs).length;
  await untilAcks(UNSENT, unsent);
  await cluster.host(FIRST_PRIMARY).kill();
  const after = await cluster.untilPrimary({ afterEpoch: epoch });
  await untilAcks(AFTER, () => acks().filter((ack) => ack.server !== port).length);
  await clients.stop();

  const { events } = await cluster.client.events(DATASERVICE, 0);
  const kinds = events.map(({ kind }) => kind);
  expect(kinds).not.toContain("possible-loss");
  expect(kinds).not.toContain("tail-lost");
  const fetching = events.find(({ kind }) => kind === "tail-fetching");
  const salvaged = events.find(({ kind }) => kind === "tail-salvaged");
  expect(salvaged?.data).toMatchObject({ from: FIRST_PRIMARY, member: after.primary });
  expect(unsent()).toBeGreaterThanOrEqual(UNSENT);
  expect(lostNumbers(acks(), await clients.present())).toEqual([]);
  process.stdout.write(
    `salvage: ${String(salvaged?.data["bytes"])} bytes in ${(salvaged?.wallMs ?? 0) - (fetching?.wallMs ?? 0)} ms\n`,
  );
});

test("a former primary rejoins as a replica without a rebuild if its successor fetched its unsent log during the failover", async () => {
  const { last } = await cluster.client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
  const { status, stderr, stdout } = await cluster.rex(["datasource", FIRST_PRIMARY, "recover"]);
  expect([status, stderr, stdout]).toEqual([0, "", expect.any(String)]);
  await cluster.untilOnline();
  const { events } = await cluster.client.events(DATASERVICE, last);
  const kinds = events.map(({ kind }) => kind);
  expect(kinds).toContain("recovery-completed");
  expect(kinds).not.toContain("recovery-rebuilding");
});
