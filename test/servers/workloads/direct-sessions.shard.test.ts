/** Sessions that bypass the connector are named before a switch, and no others are. Spec: SWITCH-13 */
import type { EventEmitter } from "node:events";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";
import { expect, onTestFinished, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { DIRECT_SESSIONS_REMEDY, LASTING } from "#shared/domain/direct-sessions.ts";
import { type Database, POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { OperatorsConsole } from "../console/console.ts";
import { clientAt, clusterOf } from "./cluster.ts";
import { run, TIMEOUT } from "./switching.ts";

async function connectToSocket(database: Database, member: RealMember): Promise<void> {
  const client: EventEmitter & { end: () => Promise<void> } =
    database === POSTGRES
      ? new Client({ host: member.socketDirectory, port: member.port, user: "app", database: "postgres" })
      : await createConnection({ socketPath: getSocketPath(member), user: "app" });
  client.on("error", () => {});
  onTestFinished(() => client.end().catch(() => {}));
  if (client instanceof Client) await client.connect();
}

test.each([POSTGRES, MARIADB, MYSQL])(
  "$title: only sessions that bypass the connector are listed before a switch",
  TIMEOUT,
  async (database) => {
    const cluster = await clusterOf(database, { count: 2 });
    const type = async (line: string) => (await new OperatorsConsole(cluster.rexEnvironment()).type([line])).screen;
    const db1 = cluster.member("db1");
    if (database === POSTGRES) await run(cluster, "db1", "CREATE ROLE app LOGIN");
    const open = (count: number, port: number) =>
      Promise.all(Array.from({ length: count }, () => clientAt(database, port)));
    const clients = await open(3, cluster.connectorPort);
    await clients[0]?.query("CREATE TABLE t (n int)");
    const work = async () => {
      for (const client of clients) await client.query("SELECT 1");
      return (await cluster.status()).directSessions;
    };

    const endMs = performance.now() + 3 * LASTING.minAgeMs;
    await until("three counts", { deadlineMs: 60_000, everyMs: 200 }, async () => {
      expect(await work()).toBeUndefined();
      return performance.now() > endMs;
    });

    clients.push(...(await open(2, db1.port)));
    await connectToSocket(database, db1);
    const named = /1 session on the Unix socket \(user=app\);? at least 2 of 5 sessions from \S+ \(user=\w+\)/;
    await until("the warning of ls", { deadlineMs: 60_000, everyMs: 200 }, async () => {
      if ((await work())?.length !== 2) return false;
      const screen = (await type("ls")).replaceAll(/\s+/g, " ");
      return (
        (screen.includes("SESSIONS: * A switch would leave clients of db1") && named.test(screen)) || notYet(screen)
      );
    });

    const screen = (await type("switch")).replaceAll(/\s+/g, " ");
    expect(screen).toMatch(/CLIENTS OF 'db1@alpha' BYPASS THE CONNECTORS.* Savepoint .* WAS SUCCESSFUL/);
    expect(screen).toMatch(named);
    expect(screen).toContain(DIRECT_SESSIONS_REMEDY);

    await cluster.untilOnline();
    const write = async (port: number) => (await clientAt(database, port)).query("INSERT INTO t VALUES (1)");
    await expect(write(db1.port)).rejects.toSatisfy(database.isNotWritable);
    await write(cluster.connectorPort);
    expect((await cluster.status()).directSessions).toBeUndefined();
  },
);
