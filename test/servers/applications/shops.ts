/** For each engine a dataservice that keeps sessions, with all of its applications at work. */
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import type { RowDataPacket } from "mysql2/promise";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { optionFilePath } from "../../support/harness/mariadb.ts";
import { withSession } from "../../support/harness/session.ts";
import type { Stage } from "../../support/harness/stage.ts";
import * as mysql from "../connector/keeping-mysql.ts";
import * as postgres from "../connector/keeping.ts";
import { type Application, WAIT } from "./application.ts";
import { EXAMPLES, hikari, node, pgbench, pgbouncer, psycopg, sysbench } from "./clients.ts";
import { Crowd } from "./crowd.ts";

const SCHEMA = EXAMPLES.get("schema.sql") ?? "";
/** Room for the pools and the agents. */
const OTHER_SESSIONS = 100;

export interface Shop {
  cluster: RealCluster;
  /** Resolves with the transcript, once all are ONLINE again. */
  switchOver: () => Promise<string>;
  /** The manual's examples, which retry. */
  examples: Application[];
  /** These do not survive the loss of a connection. */
  fragile: Application[];
  /** Makes all further orders wait, until the primary is gone. */
  lockOrders: () => Promise<unknown>;
  /** The items of all orders on the primary. */
  stored: () => Promise<string[]>;
}

export async function openPostgresShop(stage: Stage, sessions: number): Promise<Shop> {
  const { members, binDirectory } = await stage.pristine();
  for (const { dataDirectory } of members)
    appendFileSync(join(dataDirectory, "postgresql.conf"), `max_connections = ${sessions + OTHER_SESSIONS}\n`);
  const { cluster, connect, switchOver } = await postgres.startKeeping(stage, undefined, { client_tls: '"terminate"' });
  const port = cluster.connectorPort;
  const login = { user: "app", password: postgres.PASSWORD, database: "app" };
  const query = (sql: string) => withSession({ port, login, ...WAIT }, (client) => client.query<{ item: string }>(sql));
  await withSession({ port, ...WAIT }, (client) => client.query("create database app owner app"));
  await query(SCHEMA);
  const crowd = await Crowd.open(sessions, async (worker) => {
    const client = await connect({ login });
    await client.query(`set app.worker = '${worker}'`);
    const text = "insert into orders (item) values (current_setting('app.worker') || ':' || $1)";
    return { order: (n) => client.query({ name: "order", text, values: [n] }), end: () => client.end() };
  });
  const site = { tempdir: stage.tempdir, port, ...login };
  return {
    cluster,
    switchOver,
    examples: [await hikari(site, "postgres"), await pgbouncer(site), node(site, "pg"), psycopg(site)],
    fragile: [pgbench(site, binDirectory), crowd],
    lockOrders: async () => (await connect({ login })).query("begin; lock table orders"),
    stored: async () => (await query("select item from orders")).rows.map(({ item }) => item),
  };
}

/** Also for MariaDB. */
export async function openMysqlShop(stage: Stage, sessions: number): Promise<Shop> {
  const { members } = await stage.pristine();
  for (const member of members)
    appendFileSync(optionFilePath(member), `max-connections = ${sessions + OTHER_SESSIONS}\n`);
  const { cluster, connect, switchOver } = await mysql.startKeeping(stage);
  const query = async (sql: string): Promise<RowDataPacket[]> => {
    const client = await connect({ multipleStatements: true });
    const [rows] = await client.query<RowDataPacket[]>(sql);
    await client.end();
    return rows;
  };
  await query(SCHEMA);
  const crowd = await Crowd.open(sessions, async (worker) => {
    const client = await connect();
    await client.query("set @worker = ?", [worker]);
    // On MySQL a session is cut whose prepared statement has a user variable.
    const order = async (n: number): Promise<unknown> => {
      const [[own]] = await client.query<RowDataPacket[]>("select @worker as worker");
      return client.execute("insert into orders (item) values (?)", [`${own?.["worker"]}:${n}`]);
    };
    return { order, end: () => client.end() };
  });
  const site = { tempdir: stage.tempdir, port: cluster.connectorPort, user: "shop", password: mysql.PASSWORD };
  return {
    cluster,
    switchOver,
    examples: [await hikari(site, "mariadb"), node(site, "mysql2")],
    fragile: [sysbench(site), crowd],
    lockOrders: async () => (await connect()).query("lock tables orders write"),
    stored: async () => (await query("select item from orders")).map(({ item }) => String(item)),
  };
}
