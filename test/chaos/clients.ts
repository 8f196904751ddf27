/**
 * The clients, a process in the network of app1: two write through its connector, and one tries each server directly. It prints
 * their history. At the end of its input it reads every server's rows, and exits.
 */
import { Socket } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";
import { monotonicMs, type Entry } from "./history.ts";

export interface ClientOptions {
  isPostgres: boolean;
  originMs: number;
  /** How often the clients were started before: they end with the power of their host. */
  restarts: number;
  /** The members' addresses. */
  servers: Record<string, string>;
}

const { isPostgres, originMs, restarts, servers } = JSON.parse(process.argv[2] ?? "") as ClientOptions;
const LOGIN = { user: "app", password: "secret", database: "app" };
const IDS_PER_START = 10_000_000;
const WRITE_EVERY_MS = 200;
/** The socket is closed, and no cancel is sent: a cancelled commit would report success. */
const ANSWER_TIMEOUT_MS = 15_000;
const CATCH_UP_TIMEOUT_MS = 60_000;
const READ_ONLY = new Set(["25006", "ER_OPTION_PREVENTS_STATEMENT"]);

type Query = (sql: string) => Promise<Record<string, unknown>[]>;

const now = () => monotonicMs() - originMs;
const note = (entry: Entry) => process.stdout.write(`${JSON.stringify(entry)}\n`);
let lastId = restarts * IDS_PER_START;

async function withSession<T>(via: string, work: (query: Query) => Promise<T>): Promise<T> {
  const where = { host: servers[via] ?? "127.0.0.1", port: isPostgres ? (via in servers ? 5432 : 6432) : 3306 };
  const socket = new Socket().setNoDelay().on("error", () => {});
  socket.setTimeout(ANSWER_TIMEOUT_MS, () => socket.destroy(new Error("no answer")));
  try {
    if (isPostgres) {
      const client = new Client({ ...LOGIN, ...where, stream: () => socket }).on("error", () => {});
      await client.connect();
      return await work(async (sql) => (await client.query(sql)).rows);
    }
    const client = await createConnection({
      ...LOGIN,
      stream: socket.connect(where),
      connectTimeout: 0,
      allowPublicKeyRetrieval: true,
    });
    client.on("error", () => {});
    return await work(async (sql) => (await client.query(sql))[0] as Record<string, unknown>[]);
  } finally {
    socket.destroy();
  }
}

async function identify(query: Query): Promise<{ server: string; life: string }> {
  if (isPostgres) {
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

async function write(via: string): Promise<void> {
  let lastError = "";
  const noteError = (error: unknown): void => {
    if (String(error) !== lastError) note({ kind: "error", via, atMs: now(), error: (lastError = String(error)) });
  };
  const session = async (query: Query): Promise<void> => {
    const identity = await identify(query);
    for (; process.stdin.readable; await pause(WRITE_EVERY_MS)) {
      const [id, sentMs] = [(lastId += 1), now()];
      try {
        await query(`INSERT INTO t VALUES (${id})`);
        note({ kind: "write", via, id, sentMs, atMs: now(), ...identity });
        lastError = "";
      } catch (error) {
        if (via === "connector" || !READ_ONLY.has(String((error as { code?: string }).code))) throw error;
        noteError(error);
      }
    }
  };
  for (; process.stdin.readable; await pause(WRITE_EVERY_MS)) await withSession(via, session).catch(noteError);
}

async function rowsOf(server: string): Promise<{ server: string; ids: number[] }[]> {
  const rows = await withSession(server, (query) => query("SELECT id FROM t")).catch(() => null);
  return rows === null ? [] : [{ server, ids: rows.map(({ id }) => Number(id)) }];
}

process.stdin.resume();
const members = Object.keys(servers);
if (restarts === 0) await withSession("connector", (query) => query("CREATE TABLE t (id int PRIMARY KEY)"));
await Promise.all(["connector", "connector", ...members].map(write));
for (const dueMs = now() + CATCH_UP_TIMEOUT_MS; ; await pause(1_000)) {
  const copies = (await Promise.all(members.map(rowsOf))).flat();
  const areAlike = copies.length === members.length && new Set(copies.map(({ ids }) => ids.length)).size === 1;
  if (!areAlike && now() < dueMs) continue;
  for (const copy of copies) note({ kind: "rows", ...copy });
  break;
}
