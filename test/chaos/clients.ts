/**
 * The clients, a process in the network of app1: three write through its connector, and one tries each server directly. It prints
 * their history. At the end of its input it reads every server's rows, and exits.
 */
import { setTimeout as pause } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import type { EngineName } from "#shared/domain/position.ts";
import { contentsOf } from "./contents.ts";
import { awkwardWrite } from "./database.ts";
import { type Contents, monotonicMs, type Entry } from "./history.ts";
import { identify, type Query, withSession } from "./session.ts";

export interface ClientOptions {
  engine: EngineName;
  originMs: number;
  /** How often the clients were started before: they end with the power of their host. */
  restarts: number;
  /** The members' addresses. */
  servers: Record<string, string>;
}

const { engine, originMs, restarts, servers } = JSON.parse(process.argv[2] ?? "") as ClientOptions;
const IDS_PER_START = 10_000_000;
const WRITE_EVERY_MS = 200;
const CATCH_UP_TIMEOUT_MS = 60_000;
const READ_ONLY = new Set(["25006", "ER_OPTION_PREVENTS_STATEMENT"]);

const now = () => monotonicMs() - originMs;
const note = (entry: Entry) => process.stdout.write(`${JSON.stringify(entry)}\n`);
let lastId = restarts * IDS_PER_START;

function sessionOn<T>(via: string, work: (query: Query) => Promise<T>): Promise<T> {
  const port = engine === "postgres" ? (via in servers ? 5432 : 6432) : 3306;
  return withSession(engine, { host: servers[via] ?? "127.0.0.1", port }, work);
}

/** `statementsOf` gets the id of a write, and how many this client has tried before. */
async function write(via: string, statementsOf: (id: number, count: number) => string[]): Promise<void> {
  let [lastError, count] = ["", 0];
  const noteError = (error: unknown): void => {
    if (String(error) !== lastError) note({ kind: "error", via, atMs: now(), error: (lastError = String(error)) });
  };
  const session = async (query: Query): Promise<void> => {
    const identity = await identify(engine, query, servers);
    for (; process.stdin.readable; await pause(WRITE_EVERY_MS)) {
      const [id, sentMs] = [(lastId += 1), now()];
      try {
        for (const sql of statementsOf(id, (count += 1))) await query(sql);
        note({ kind: "write", via, id, sentMs, atMs: now(), wallMs: Date.now(), ...identity });
        lastError = "";
      } catch (error) {
        if (via === "connector" || !READ_ONLY.has(String((error as { code?: string }).code))) throw error;
        noteError(error);
      }
    }
  };
  for (; process.stdin.readable; await pause(WRITE_EVERY_MS)) await sessionOn(via, session).catch(noteError);
}

async function rowsOf(server: string): Promise<({ server: string } & Contents)[]> {
  try {
    return [{ server, ...(await sessionOn(server, (query) => contentsOf(engine, query))) }];
  } catch (error) {
    note({ kind: "error", via: server, atMs: now(), error: String(error) });
    return [];
  }
}

process.stdin.resume();
const members = Object.keys(servers);
await Promise.all([
  ...["connector", "connector", ...members].map((via) => write(via, (id) => [`INSERT INTO t VALUES (${id})`])),
  write("connector", (id, count) => awkwardWrite(engine, id, count)),
]);
for (const dueMs = now() + CATCH_UP_TIMEOUT_MS; ; await pause(1_000)) {
  const copies = (await Promise.all(members.map(rowsOf))).flat();
  const areAlike =
    copies.length === members.length &&
    copies.every(({ checksums }) => isDeepStrictEqual(checksums, copies[0]?.checksums));
  if (!areAlike && now() < dueMs) continue;
  for (const copy of copies) note({ kind: "rows", ...copy });
  break;
}
