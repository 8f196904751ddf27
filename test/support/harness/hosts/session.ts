/** A session of the application, on any engine. */
import { Socket } from "node:net";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";
import type { EngineName } from "#shared/domain/position.ts";

export type Query = (sql: string) => Promise<Record<string, unknown>[]>;
export type Address = { host: string; port: number } | { path: string };

const LOGIN = { user: "app", password: "secret", database: "app" };
/** The socket is closed, and no cancel is sent: a cancelled commit would report success. */
const ANSWER_TIMEOUT_MS = 15_000;

/** With a `timeoutMs` of 0 it waits for ever. */
export async function withSession<T>(
  engine: EngineName,
  at: Address,
  work: (query: Query) => Promise<T>,
  timeoutMs = ANSWER_TIMEOUT_MS,
): Promise<T> {
  const socket = new Socket().setNoDelay().on("error", () => {});
  socket.setTimeout(timeoutMs, () => socket.destroy(new Error("no answer")));
  try {
    if (engine === "postgres") {
      const where = "path" in at ? { host: at.path.replace(/\/[^/]*$/, ""), port: 5432 } : at;
      const client = new Client({ ...LOGIN, ...where, stream: () => socket }).on("error", () => {});
      await client.connect();
      return await work(async (sql) => (await client.query(sql)).rows);
    }
    const client = await createConnection({
      ...LOGIN,
      ...("path" in at && { socketPath: at.path }),
      stream: socket.connect(at),
      connectTimeout: 0,
      allowPublicKeyRetrieval: true,
    });
    client.on("error", () => {});
    return await work(async (sql) => (await client.query(sql))[0] as Record<string, unknown>[]);
  } finally {
    socket.destroy();
  }
}

/** Which server that is, and which of its starts. `servers`: the members' addresses. */
export async function identify(
  engine: EngineName,
  query: Query,
  servers: Record<string, string> = {},
): Promise<{ server: string; life: string }> {
  if (engine === "postgres") {
    const [row] = await query("SELECT host(inet_server_addr()) AS address, pg_postmaster_start_time()::text AS life");
    return {
      server: String(Object.keys(servers).find((name) => servers[name] === row?.["address"])),
      life: String(row?.["life"]),
    };
  }
  // Uptime counts up to the session's timestamp, so with a fixed one it changes only by a restart.
  await query("SET timestamp = 2147483647");
  const [uptime] = await query("SHOW GLOBAL STATUS LIKE 'Uptime'");
  await query("SET timestamp = DEFAULT");
  const [row] = await query("SELECT @@hostname AS server");
  return { server: String(row?.["server"]), life: String(uptime?.["Value"]) };
}
