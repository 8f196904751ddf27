/** A session of the application, on any engine. */
import { once } from "node:events";
import { Socket } from "node:net";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";
import type { EngineName } from "#shared/domain/position.ts";

export type Query = (sql: string) => Promise<Record<string, unknown>[]>;
/** Cancels the session's statement as drivers do: on a connection of its own, to the same address. */
export type Cancel = () => Promise<unknown>;
/** A connector keeps a session from another host only if it has TLS. Its certificate is not verified. */
export type Address = { host: string; port: number; hasTls?: boolean } | { path: string };

const LOGIN = { user: "app", password: "secret", database: "app" };
/** After this timeout the socket is closed. No cancel request is sent. */
const RESPONSE_TIMEOUT_MS = 15_000;
const CANCEL_REQUEST_CODE = 80_877_102;

/** A `timeoutMs` of 0 disables the timeout. */
export async function withSession<T>(
  engine: EngineName,
  address: Address,
  work: (query: Query, cancel: Cancel) => Promise<T>,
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
      return await work(
        async (sql) => (await client.query(sql)).rows,
        () => sendCancelRequest(address, client),
      );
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
    return await work(
      async (sql) => (await client.query(sql))[0] as Record<string, unknown>[],
      () => withSession(engine, address, (query) => query(`KILL QUERY ${client.threadId}`)),
    );
  } finally {
    socket.destroy();
  }
}

/** Most drivers send it in clear, also for a session with TLS. */
async function sendCancelRequest(address: Address, client: Client): Promise<void> {
  const { processID, secretKey } = client as unknown as { processID: number; secretKey: number };
  const request = Buffer.alloc(16);
  [16, CANCEL_REQUEST_CODE, processID, secretKey].forEach((word, index) => request.writeInt32BE(word | 0, 4 * index));
  const socket = new Socket().connect(address).resume();
  socket.setTimeout(RESPONSE_TIMEOUT_MS, () => socket.destroy()).write(request);
  await once(socket, "close");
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
