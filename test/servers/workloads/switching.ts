/** Switches of MariaDB and MySQL among clients that write directly. */
import { createConnection } from "mysql2/promise";
import { expect, onTestFinished } from "vitest";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { queryAsAdmin } from "../../support/harness/workload/servers.ts";
import { until } from "../../support/harness/until.ts";

export const TIMEOUT = { timeout: 300_000 };
const INSERT = "INSERT INTO app.t VALUES (?)";
export const TABLE = "CREATE TABLE app.t (n int PRIMARY KEY)";

export async function run(cluster: RealCluster, name: string, ...statements: string[]) {
  let rows: Record<string, unknown>[] = [];
  for (const sql of statements) rows = await queryAsAdmin(cluster.database, cluster.member(name), sql);
  return rows;
}

/** Why the old primary was restarted; null if it has kept its process. */
export async function switchTo(cluster: RealCluster, to: string): Promise<string | null> {
  const old = cluster.host((await cluster.untilOnline()).primary!);
  const before = old.servers;
  const { op } = await cluster.client.command(DATASERVICE, { command: "switch", to });
  const why = /IS RESTARTED: (.*)/.exec((await untilSwitched(cluster, op)).transcript.join("\n"))?.[1] ?? null;
  expect(old.servers.join() === before.join()).toBe(why === null);
  return why;
}

let last = 0;

/** Writes directly, and connects again at once. Resolves with a function that ends it, and returns what was acknowledged. */
export async function hammer(port: number, user: string, afterCut = INSERT): Promise<() => Promise<number[]>> {
  const [acknowledged, ended] = [[] as number[], new AbortController()];
  let sql = INSERT;
  const session = async () => {
    const connection = await createConnection({ host: "127.0.0.1", port, user });
    connection.on("error", () => {});
    try {
      while (!ended.signal.aborted) {
        const n = (last += 1);
        await connection.query(sql, [n]);
        acknowledged.push(n);
      }
    } finally {
      sql = afterCut;
      connection.destroy();
    }
  };
  const loop = (async () => {
    while (!ended.signal.aborted) await session().catch(() => new Promise((resolve) => void setTimeout(resolve, 5)));
  })();
  onTestFinished(() => ended.abort());
  await until("a write", () => acknowledged.length > 0);
  return () => (ended.abort(), loop.then(() => acknowledged));
}

export async function untilItHas(cluster: RealCluster, name: string, numbers: number[]): Promise<void> {
  await until(`all rows on ${name}`, async () => {
    const present = new Set((await run(cluster, name, "SELECT n FROM app.t")).map(({ n }) => n));
    return numbers.every((n) => present.has(n));
  });
}
