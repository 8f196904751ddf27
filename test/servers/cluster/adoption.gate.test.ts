/** A primary that is serving already becomes the first of the dataservice, and nobody who uses it notices. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { afterAll, expect } from "vitest";
import { type RealCluster, FIRST_PRIMARY } from "../../support/harness/cluster.ts";
import { withSession, openSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Writer } from "../../support/harness/writer.ts";
import { startServing } from "../../support/servers/serving-cluster.ts";
import { test } from "../../support/servers/fixtures.ts";

const ANSWER_MS = 20_000;

let cluster: RealCluster;
let session: Writer;
const backends = new Set<unknown>();
let signalBefore: boolean | null = null;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster({
    startServers: async (members, pristine) => {
      await startServing(members, pristine);
      const [primary] = members;
      session = writerOnOneSession(primary?.port ?? 0);
      await session.connect();
      session.start();
      signalBefore = existsSync(join(primary?.dataDirectory ?? "", "standby.signal"));
    },
  });
});

afterAll(async () => {
  await session.stop();
});

test("an open session survives the bootstrap: same backend, no failed write, no promotion", async () => {
  const { epoch, primary } = await cluster.untilOnline();
  const writes = session.acks.length;
  await until(
    "writes after the bootstrap",
    { deadlineMs: 30_000, everyMs: 10 },
    () =>
      session.acks.length > writes + 20 || session.errors.length > 0 || notYet(`${session.acks.length - writes} of 20`),
  );

  expect({ epoch, primary }).toEqual({ epoch: 1, primary: FIRST_PRIMARY });
  expect(session.errors).toEqual([]);
  expect(backends.size).toBe(1);
  expect(await timelineOf(cluster.connectorPort)).toBe(1);
});

test("after the bootstrap, the primary's next start is read-only", () => {
  const { dataDirectory } = cluster.host(FIRST_PRIMARY).plan.server?.member ?? { dataDirectory: "" };
  expect(signalBefore).toBe(false);
  expect(existsSync(join(dataDirectory, "standby.signal"))).toBe(true);
});

test("when the adopted primary is killed, a replica takes over with its rows", async () => {
  await cluster.host(FIRST_PRIMARY).kill();
  const { primary, epoch } = await cluster.untilPrimary({ afterEpoch: 1 });
  expect(["db2", "db3"]).toContain(primary);
  expect(epoch).toBe(2);

  await until("the end of the kept session", { deadlineMs: 30_000, everyMs: 10 }, () => session.errors.length > 0);
  const rows = await withSession({ port: cluster.connectorPort, deadlineMs: ANSWER_MS }, async (client) => {
    await client.query("insert into kept(n) values (-1)");
    return (await client.query<{ n: string }>("select n from kept")).rows;
  });
  // Asynchronous replication may lose the last writes, never any before them.
  const numbers = rows.map(({ n }) => Number(n)).toSorted((a, b) => a - b);
  expect(numbers[0]).toBe(-1);
  expect(numbers.slice(1)).toEqual(Array.from({ length: numbers.length - 1 }, (_, index) => index));
  expect(await timelineOf(cluster.connectorPort)).toBe(2);
  await cluster.untilOnline(() => [FIRST_PRIMARY]);
});

/** It never reconnects, and its rows count from 0. */
function writerOnOneSession(port: number): Writer {
  let next = 0;
  return new Writer({
    open: () => openSession(port),
    prepare: (client) => client.query("create table kept(n bigint)"),
    insert: async (client, n) => {
      const { rows } = await client.query("insert into kept(n) values ($1) returning pg_backend_pid() as backend", [n]);
      backends.add(rows[0]?.["backend"]);
    },
    nextNumber: () => next++,
    pauseMs: 5,
    afterError: "stop",
  });
}

function timelineOf(port: number): Promise<number> {
  return withSession({ port, deadlineMs: ANSWER_MS }, async (client) => {
    const { rows } = await client.query<{ timeline: string }>(
      "select left(pg_walfile_name(pg_current_wal_lsn()), 8) as timeline",
    );
    return Number.parseInt(rows[0]?.timeline ?? "0", 16);
  });
}
