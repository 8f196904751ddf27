/** Interrex is removed by its page. After a reboot the plain servers replicate, and nothing of it is left. Spec: FOUND-12 */
import { createConnection } from "mysql2/promise";
import { expect } from "vitest";
import type { Machine } from "../../../support/harness/hosts/machine.ts";
import { readSectionBlocks } from "../../../support/harness/hosts/page.ts";
import { notYet, until } from "../../../support/harness/until.ts";
import type { Company } from "../company.ts";

const [PREPARE = [], ON_HOSTS = [], ON_COORDINATOR = []] = readSectionBlocks("operate/removing.md", "From a whole").map(
  ({ commands }) => commands,
);

/** One line for each row. */
async function ask({ engine }: Company, host: Machine, sql: string): Promise<string> {
  if (engine === "postgres")
    return (await host.type("cd /; runuser -u postgres -- psql -qAt -v ON_ERROR_STOP=1", sql)).trim();
  const socketPath = host.pathOf("/run/mysqld/mysqld.sock");
  const connection = await createConnection({ socketPath, user: "root", database: "app", rowsAsArray: true });
  const [rows] = await connection.query({ sql, timeout: 60_000 }).finally(() => connection.destroy());
  return Array.isArray(rows) ? (rows as unknown as unknown[][]).map((row) => row.join("|")).join("\n") : "";
}

async function shows(company: Company, host: Machine, sql: string, wanted: string): Promise<void> {
  await until(`${host.name}: ${sql}`, { deadlineMs: 120_000, everyMs: 500 }, async () => {
    const found = await ask(company, host, sql).catch(String);
    return found === wanted || notYet(found);
  });
}

export async function removeInterrex(company: Company): Promise<void> {
  const { engine, at } = company;
  await company.rex("set durability sync 1");
  // Its own files are those of a replica.
  if ((await company.settled()).primary !== at.db2) await company.rex("switch to db2");
  const [primary, replicas] = [at.db2, [at.db1, at.db3]];
  await company.settled();
  expect((await at.db3.run(ON_HOSTS[0] ?? "")).output).toContain("rex set durability async");
  for (const command of PREPARE) await at.mon1.type(command);
  expect((await primary.run(ON_HOSTS[0] ?? "")).output).toContain("agents still run on db1, db3");
  for (const host of [at.app1, ...replicas, primary]) for (const command of ON_HOSTS) await host.type(command);
  for (const command of ON_COORDINATOR) await at.mon1.type(command);

  for (const host of company.hosts.all) {
    const left =
      await host.type(`find /etc /var/lib /usr/lib/systemd -ipath '*interrex*' -not -path '/var/lib/dpkg/*' -not -path '/etc/apt/*'
      nft list tables; pgrep -af 'rex[.]mjs|worker[d]|guardia[n]' || true`);
    expect(
      left.split("\n").filter((line) => !/^$|-interrex-replication\.cnf$/.test(line)),
      `on ${host.name}`,
    ).toEqual([]);
  }
  const members = [primary, ...replicas];
  if (engine === "postgres")
    await primary.type("cd /; runuser -u postgres -- createuser root; psql -c 'SELECT 1' postgres");
  const traps =
    engine === "postgres"
      ? "SELECT count(*) FROM pg_replication_slots"
      : "SELECT COUNT(*) + (SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name = 'interrex') FROM mysql.user WHERE user LIKE 'interrex.%'";
  for (const host of members) await shows(company, host, traps, "0");

  await Promise.all(members.map((host) => host.reboot()));
  const isReadOnly = engine === "postgres" ? "SELECT pg_is_in_recovery()::int" : "SELECT @@read_only + 0";
  for (const host of members) await shows(company, host, isReadOnly, host === primary ? "0" : "1");
  await ask(company, primary, "CREATE TABLE plain AS SELECT 7 AS n");
  for (const host of replicas) await shows(company, host, "SELECT n FROM plain", "7");
}
