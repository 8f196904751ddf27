/** A session of the application, on any engine. */
import { Socket } from "node:net";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";
import type { EngineName } from "#shared/domain/position.ts";

export type Query = (sql: string) => Promise<Record<string, unknown>[]>;
/** A connector keeps a session from another host only if it has TLS. Its certificate is not verified. */
export type Address = { host: string; port: number; hasTls?: boolean } | { path: string };

const LOGIN = { user: "app", password: "secret", database: "app" };
/**
 * After this timeout the socket is closed. No cancel request is sent, because a cancelled commit would report success.
 */
const RESPONSE_TIMEOUT_MS = 15_000;

/** A `timeoutMs` of 0 disables the timeout. */
export async function withSession<T>(
  engine: EngineName,
  address: Address,
  work: (query: Query) => Promise<T>,
  timeoutMs = RESPONSE_TIMEOUT_MS,
): Promise<T> {
  const socket = new Socket().setNoDelay().on("error", () => {});
  socket.setTimeout(timeoutMs, () => socket.destroy(new Error("no answer")));
  const tls = "hasTls" in address && address.hasTls && { ssl: { rejectUnauthorized: false } };
  try {
    if (engine === "postgres") {
      const target = "path" in address ? { host: address.path.replace(/\/[^/]*$/, ""), port: 5432 } : address;
      const client = new Client({ ...LOGIN, ...target, ...tls, stream: () => socket }).on("error", () => {});
      await client.connect();
      return await work(async (sql) => (await client.query(sql)).rows);
    }
    const client = await createConnection({
      ...LOGIN,
      ...tls,
      ...("path" in address && { socketPath: address.path }),
      stream: socket.connect(address),
      connectTimeout: 0,
      allowPublicKeyRetrieval: true,
    });
    client.on("error", () => {});
    return await work(async (sql) => (await client.query(sql))[0] as Record<string, unknown>[]);
  } finally {
    socket.destroy();
  }
}

/**
 * Identifies the server of a session. The result's `life` changes with each restart of that server. `servers` maps the
 * members' names to their addresses.
 */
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
  // Uptime is computed from the session's timestamp. With a fixed timestamp it changes only when the server restarts.
  await query("SET timestamp = 2147483647");
  const [uptime] = await query("SHOW GLOBAL STATUS LIKE 'Uptime'");
  await query("SET timestamp = DEFAULT");
  const [row] = await query("SELECT @@hostname AS server");
  return { server: String(row?.["server"]), life: String(uptime?.["Value"]) };
}
