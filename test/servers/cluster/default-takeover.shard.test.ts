/** A database that is serving is taken over with the default durability. Its clients go on writing directly. Spec: SYNC-16 */
import { setTimeout as pause } from "node:timers/promises";
import { createConnection } from "mysql2/promise";
import { describe, expect, onTestFinished, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { SHORTER_TIMING, type StartServers } from "../../support/harness/cluster.ts";
import type { Database } from "../../support/harness/database.ts";
import { ALL_DATABASES } from "../../support/harness/databases.ts";
import { AGENT, REPLICATOR } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { until } from "../../support/harness/until.ts";
import { Writer } from "../../support/harness/writer.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";
import { startServing } from "../../support/servers/serving-cluster.ts";

/** A commit that waited for a replica in vain would take `degrade_ms`, which is 12 s, or for ever. */
const STALL_MS = 4_000;

async function run(member: RealMember, ...statements: string[]): Promise<void> {
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  for (const statement of statements) await connection.query(statement);
  await connection.end();
}

/** On MySQL, `interrex.service` names another server than the primary, as after a switch by another manager. */
function serve(database: Database): StartServers {
  if (database.engine === "postgres") return startServing;
  return async (members, pristine) => {
    const [primary, ...replicas] = members as [RealMember, ...RealMember[]];
    await Promise.all(members.map((member) => database.launch(member, pristine)));
    await run(primary, "SET GLOBAL read_only = 0");
    const source = `master_host='127.0.0.1', master_port=${primary.port}, master_user='${REPLICATOR}'`;
    const change =
      database.engine === "mariadb"
        ? `CHANGE MASTER TO ${source}, master_use_gtid=slave_pos`
        : `CHANGE REPLICATION SOURCE TO ${source.replaceAll("master", "source")}, source_auto_position=1`;
    for (const [index, replica] of replicas.entries())
      await run(replica, `SET GLOBAL read_only = 1, server_id = ${index + 2}`, change, "START REPLICA");
  };
}

describe.each(ALL_DATABASES)("$title", (database) => {
  test.each([2, 3])("with %d members no commit stalls, and then none is lost", { timeout: 300_000 }, async (count) => {
    let port = 0;
    const writer = new Writer({ open: () => database.open(port), sessions: 4, pauseMs: 10, retryPauseMs: 100 });
    onTestFinished(() => writer.abandon());
    const stage = await stageForTest(database);
    const cluster = await stage.cluster({
      count,
      create: { durability: "default", settings: SHORTER_TIMING },
      startServers: async (members, pristine) => {
        await serve(database)(members, pristine);
        port = members[0]?.port ?? 0;
        await writer.createTable();
        writer.start();
      },
    });
    const { epoch } = await cluster.untilOnline();
    await until("protected commits", async () => {
      const { durability } = await cluster.status();
      return durability.settled && durability.onLoss === (count === 2 ? "degrade" : "block");
    });
    await pause(2_000);
    expect(writer.errors).toEqual([]);
    expect(Math.max(...writer.acks.map(({ sentAtMs, ackedAtMs }) => ackedAtMs - sentAtMs))).toBeLessThan(STALL_MS);

    await cluster.host("db1").crash();
    port = cluster.connectorPort;
    await cluster.untilPrimary({ afterEpoch: epoch });
    await writer.more(10);
    await writer.stop();
    expect(await writer.lost()).toEqual([]);
  });
});
