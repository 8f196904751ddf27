/** Makes the primary of a synchronous dataservice diverge: it crashes with a commit that no replica has, in the table `direct`. */
import { expect } from "vitest";
import type { RealCluster } from "../harness/cluster.ts";
import { POSTGRES, withClient } from "../harness/database.ts";
import { until } from "../harness/until.ts";

const POLL_LIMITS = { deadlineMs: 120_000, everyMs: 100 };

export function queryViaConnector({ database, connectorPort: port }: RealCluster, sql: string) {
  const { deadlineMs } = POLL_LIMITS;
  return withClient(database, { port, deadlineMs }, async (client) => (await client.query(sql)).rows);
}

/**
 * Starts an insert, and returns once the primary shows its commit as waiting for a replica. On MariaDB and MySQL only the first
 * commit of a group shows that it waits for the semi-sync ACK.
 */
export async function insertHanging(cluster: RealCluster, n: number): Promise<{ outcome: Promise<string> }> {
  const sql = `insert into direct(n) values (${n})`;
  const outcome = queryViaConnector(cluster, sql).then(() => "committed", String);
  const waiting =
    cluster.database === POSTGRES
      ? `select 1 from pg_stat_activity where query = '${sql}' and wait_event = 'SyncRep'`
      : `select 1 from information_schema.processlist where info = '${sql}' and state regexp 'semi-sync ACK|handler commit|^Commit$'`;
  await until(
    `the commit of ${n} waits`,
    POLL_LIMITS,
    async () => (await queryViaConnector(cluster, waiting)).length > 0,
  );
  return { outcome };
}

/**
 * Returns the member that crashed. Its agent stays down until there is a new primary, so the end of its log cannot be
 * fetched.
 */
export async function crashWithOwnCommit(cluster: RealCluster, n: number): Promise<string> {
  const { primary, epoch, datasources } = await cluster.untilSettled();
  const replicas = datasources.filter(({ role }) => role === "replica").map(({ member }) => cluster.host(member));
  const host = cluster.host(primary ?? "");
  await queryViaConnector(cluster, `insert into direct(n) values (${n})`);
  await Promise.all(replicas.map((each) => each.crash()));
  const { outcome } = await insertHanging(cluster, -n);
  await host.crash();
  expect(await outcome).not.toBe("committed");
  await Promise.all(replicas.map((each) => each.startAgent()));
  await cluster.untilPrimary({ afterEpoch: epoch });
  await host.startAgent();
  return host.name;
}
