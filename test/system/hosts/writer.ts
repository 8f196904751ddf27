/** An application on a test host: inserts rows through its connector, and prints each that was acknowledged. */
import { setTimeout as pause } from "node:timers/promises";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";

const [engine, port, host = "", lastId = "1"] = process.argv.slice(2);
const login = { host, port: Number(port), user: "app", password: process.env["PASSWORD"] ?? "secret", database: "app" };
const CONNECT_MS = Number(process.env["CONNECT_MS"] ?? 35_000);
/** A connector's host that loses its power closes no connection. */
const KEEPALIVE = { keepAlive: true, keepAliveInitialDelayMillis: 1_000 };

async function connect(): Promise<{ query: (sql: string) => Promise<unknown>; end: () => Promise<void> }> {
  if (engine !== "postgres")
    return (await createConnection({ ...login, connectTimeout: CONNECT_MS, allowPublicKeyRetrieval: true })).on(
      "error",
      () => {},
    );
  const client = new Client({ ...login, connectionTimeoutMillis: CONNECT_MS, ...KEEPALIVE }).on("error", () => {});
  await client.connect();
  return client;
}

process.stdin.resume().on("end", () => process.exit(0));
for (let id = Number(lastId); ; await pause(10)) {
  const session = await connect().catch(() => null);
  if (session === null) continue;
  try {
    await session.query("CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY)");
    for (; ; await pause(10)) {
      id += 1;
      await session.query(`INSERT INTO t VALUES (${id})`);
      process.stdout.write(`${id} ${Math.round(performance.now())}\n`);
    }
  } catch {
    void session.end().catch(() => {});
  }
}
