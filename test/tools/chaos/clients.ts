/**
 * The clients, a process in the network of app1: six write through its connector, and one tries each server directly.
 * Three of the six retry a slow write, and two of these cancel it first.
 * Two read through the connector. Others log in again and again, and read their settings.
 * With a pair they use the members' connectors in turn. It prints their history. Each line of its input is a `ClientNews`.
 * At the end of its input it reads every server's rows, and exits.
 */
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import type { EngineName } from "#shared/domain/position.ts";
import { contentsOf } from "./contents.ts";
import { awkwardWrite } from "./database.ts";
import { type Contents, monotonicMs, type Entry, type Miss, type SessionSettings, UNKNOWN_SERVER } from "./history.ts";
import { SETTINGS } from "./settings.ts";
import { type Address, type Cancel, identify, type Query, withSession } from "../../support/harness/hosts/session.ts";

export interface ClientOptions {
  engine: EngineName;
  originMs: number;
  /** How often the clients were started before: they end with the power of their host. */
  restarts: number;
  members: string[];
  /** Only one writes, through the connector. */
  isLight: boolean;
  /** The addresses of these, and of a host that may become one. */
  servers: Record<string, string>;
  /** The connectors are on the members, at this port, and may keep sessions. */
  memberPort?: number | undefined;
  /** Whether TLS ends in the connectors. They cannot guard against a `KILL` that is encrypted up to the server. */
  isTlsEnded: boolean;
}

export interface ClientNews {
  servers?: Record<string, string>;
  /** Each of these requests opens a connection, and inserts a row. */
  requestsPerSecond?: number;
}

const { engine, originMs, restarts, members, servers, isLight, memberPort, isTlsEnded } = JSON.parse(
  process.argv[2] ?? "",
) as ClientOptions;
const IDS_PER_START = 10_000_000;
const WRITE_EVERY_MS = 200;
const CATCH_UP_TIMEOUT_MS = 60_000;
const READ_ONLY = new Set(["25006", "ER_OPTION_PREVENTS_STATEMENT"]);

/** It doubles with each retry, because the server may keep the session of every attempt. */
const PATIENCE_MS = 1_000;
const IF_MISSING = engine === "postgres" ? "ON CONFLICT DO NOTHING" : "ON DUPLICATE KEY UPDATE id = id";
/** After so long without an acknowledgement, the members are asked for the newest rows. */
const COMPARE_AFTER_MS = 3_000;
const NEWEST_ROWS = 20;

const READ_EVERY_MS = { kept: 100, fresh: 500 };
const READS_PER_ENTRY = 50;

const REQUEST_TIMEOUT_MS = 60_000;
/** Its result changes when the connector moves a session. */
const SESSION_MARK =
  engine === "postgres"
    ? "SELECT inet_server_addr(), pg_backend_pid(), pg_postmaster_start_time()"
    : "SELECT @@hostname, CONNECTION_ID()";

const LOGIN_EVERY_MS = 2_000;
const REFUSALS = new Set([
  "28000",
  "28P01",
  "ER_ACCESS_DENIED_ERROR",
  "ER_DBACCESS_DENIED_ERROR",
  "ER_HOST_NOT_PRIVILEGED",
]);

const UNKNOWN = { server: UNKNOWN_SERVER, life: "" };

const codeOf = (error: unknown) => String((error as { code?: string }).code);
const now = () => monotonicMs() - originMs;
const note = (entry: Entry) => process.stdout.write(`${JSON.stringify(entry)}\n`);
let lastId = restarts * IDS_PER_START;
/** The rows of the table `t` whose acknowledgements have arrived last, from any server. The newest is the first. */
let newest: { id: number; atMs: number }[] = [];

/** The member whose server has acknowledged the newest row. */
let newestServer = "";
let requestsPerSecond = 0;

/** `turn` chooses among the members' connectors. Only a session that stays pays for TLS. */
function addressOf(via: string, turn = 0, hasTls = false): Address {
  if (via === "connector" && memberPort !== undefined)
    return { host: servers[members[turn % members.length] ?? ""] ?? "", port: memberPort, hasTls };
  return { host: servers[via] ?? "127.0.0.1", port: engine === "postgres" ? (via in servers ? 5432 : 6432) : 3306 };
}

/**
 * Returns a function that says who has answered since its last call. That is not known if the connector has moved the session
 * meanwhile, or if the session has ended.
 */
async function followServer(via: string, query: Query): Promise<() => Promise<{ server: string; life: string }>> {
  const isKept = via === "connector" && memberPort !== undefined;
  const readMark = async () => (isKept ? JSON.stringify(await query(SESSION_MARK)) : "");
  let mark = await readMark();
  let identity = await identify(engine, query, servers);
  return async () => {
    const latest = await readMark();
    if (latest === mark) return identity;
    [mark, identity] = [latest, await identify(engine, query, servers)];
    return UNKNOWN;
  };
}

/** An error is noted unless it repeats the last. */
function errorsOf(via: string): { add: (error: unknown) => void; forget: () => void } {
  let last = "";
  const add = (error: unknown): void => {
    if (String(error) !== last)
      note({ kind: "error", via, atMs: now(), error: (last = String(error)), isRefusal: REFUSALS.has(codeOf(error)) });
  };
  return { add, forget: () => void (last = "") };
}

async function logIn(via: string): Promise<void> {
  const errors = errorsOf(via);
  for (let turn = 0; process.stdin.readable; await pause(LOGIN_EVERY_MS)) {
    const sentMs = now();
    await withSession(engine, addressOf(via, (turn += 1)), async (query) => {
      const [row = {}] = await query(SETTINGS[engine].question);
      const settings = Object.fromEntries(Object.entries(row).map(([name, value]) => [name, String(value)]));
      const { server } = await identify(engine, query, servers);
      note({ kind: "login", via, server, sentMs, atMs: now(), settings: settings as unknown as SessionSettings });
      errors.forget();
    }).catch(errors.add);
  }
}

/**
 * Each read looks for the newest acknowledged row. The writers are in this process, so no clocks have to be compared. These
 * sessions never write, because a commit would hang on a primary that has lost its replicas, and hide its stale reads.
 */
async function read(session: Miss["session"], turn = 0): Promise<void> {
  const errors = errorsOf("connector");
  const whoAnswers = engine === "postgres" ? "host(inet_server_addr())" : "@@hostname";
  let count = 0;
  const noteCount = (): void => {
    note({ kind: "reads", atMs: now(), count });
    count = 0;
  };
  const readOnce = async (query: Query): Promise<void> => {
    const [id, sentMs] = [newest[0]?.id, now()];
    if (id === undefined) return;
    const [row = {}] = await query(`SELECT ${whoAnswers} AS server, count(*) AS hits FROM t WHERE id = ${id}`);
    if (Number(row["hits"]) !== 1) {
      const server = Object.keys(servers).find((name) => servers[name] === row["server"]) ?? String(row["server"]);
      note({ kind: "miss", session, server, id, sentMs, atMs: now() });
    }
    if ((count += 1) === READS_PER_ENTRY) noteCount();
    errors.forget();
  };
  const keepReading = async (query: Query): Promise<void> => {
    for (; process.stdin.readable; await pause(READ_EVERY_MS.kept)) await readOnce(query);
  };
  const isKept = session === "kept";
  for (let fresh = 0; process.stdin.readable; await pause(READ_EVERY_MS[session])) {
    const address = addressOf("connector", isKept ? turn : (fresh += 1), isKept);
    await withSession(engine, address, isKept ? keepReading : readOnce).catch(errors.add);
  }
  noteCount();
}

/** Shows whether a failover to this member would lose a row. */
async function compareCopy(server: string): Promise<void> {
  const compare = async (query: Query): Promise<void> => {
    const ids = newest.map(({ id }) => id);
    const rows = await query(`SELECT id FROM t WHERE id IN (${ids.join()})`);
    note({ kind: "copy", atMs: now(), server, isWhole: rows.length === ids.length });
  };
  for (; process.stdin.readable; await pause(LOGIN_EVERY_MS)) {
    const isOutage = newest[0] !== undefined && now() - newest[0].atMs > COMPARE_AFTER_MS;
    if (isOutage) await withSession(engine, addressOf(server), compare).catch(() => {});
  }
}

interface Attempt {
  id: number;
  sentMs: number;
  retries: number;
}

interface Writer {
  via: string;
  turn: number;
  hasTls: boolean;
  /** Whether a write that fails is sent again, until it is acknowledged. */
  doesRetry?: boolean;
  send: (attempt: Attempt, query: Query, cancel: Cancel) => Promise<void>;
}

async function insertRow({ id }: Attempt, query: Query, clause = ""): Promise<void> {
  await query(`INSERT INTO t VALUES (${id}) ${clause}`);
  newest = [{ id, atMs: now() }, ...newest].slice(0, NEWEST_ROWS);
}

function plainWriter(via: string, turn = 0): Writer {
  return { via, turn, hasTls: true, send: (attempt, query) => insertRow(attempt, query) };
}

function awkwardWriter(): Writer {
  let count = 0;
  const send: Writer["send"] = async ({ id }, query) => {
    for (const sql of awkwardWrite(engine, id, (count += 1))) await query(sql);
  };
  return { ...plainWriter("connector"), send };
}

/**
 * When its timeout expires, it closes the connection or cancels the statement. Every success is an acknowledgement, also that of
 * a cancelled statement, or of a retry that has found the row.
 */
function impatientWriter(turn: number, hasTls: boolean, onTimeout: "close" | "cancel"): Writer {
  const send: Writer["send"] = async (attempt, query, cancel) => {
    const { id, retries } = attempt;
    if (retries > 0) note({ kind: "impatience", atMs: now(), act: "retry", id });
    const inserted = insertRow(attempt, query, IF_MISSING);
    const timeout = pause(PATIENCE_MS * 2 ** Math.min(retries, 4), "late", { ref: false });
    if ((await Promise.race([inserted, timeout])) !== "late") return;
    if (onTimeout === "close") throw new Error("no answer in time");
    note({ kind: "impatience", atMs: now(), act: "cancel", id });
    cancel().catch(() => {});
    await inserted;
  };
  return { via: "connector", turn, hasTls, doesRetry: true, send };
}

async function write({ via, turn, hasTls, doesRetry, send }: Writer): Promise<void> {
  const errors = errorsOf(via);
  let retry: Attempt | null = null;
  const session = async (query: Query, cancel: Cancel): Promise<void> => {
    const whoHasAnswered = await followServer(via, query);
    for (; process.stdin.readable; await pause(WRITE_EVERY_MS)) {
      const attempt = retry ?? { id: (lastId += 1), sentMs: now(), retries: 0 };
      const { id, sentMs, retries } = attempt;
      if (doesRetry) retry = { id, sentMs, retries: retries + 1 };
      try {
        await send(attempt, query, cancel);
        retry = null;
        const acknowledged = { kind: "write", via, id, sentMs, atMs: now(), wallMs: Date.now() } as const;
        let identity = UNKNOWN;
        try {
          identity = await whoHasAnswered();
        } finally {
          note({ ...acknowledged, ...identity });
        }
        newestServer = identity.server || newestServer;
        errors.forget();
      } catch (error) {
        if (via === "connector" || !READ_ONLY.has(codeOf(error))) throw error;
        errors.add(error);
      }
    }
  };
  for (; process.stdin.readable; await pause(WRITE_EVERY_MS))
    await withSession(engine, addressOf(via, turn, hasTls), session).catch(errors.add);
}

/** The application runs beside the primary, and waits for no request before it sends the next. */
async function sendRequests(): Promise<void> {
  const request = async (query: Query): Promise<void> => {
    const [id, sentMs] = [(lastId += 1), now()];
    await query(`INSERT INTO t VALUES (${id})`);
    note({ kind: "write", via: "connector", id, sentMs, atMs: now(), wallMs: Date.now(), ...UNKNOWN });
  };
  for (; process.stdin.readable; await pause(1_000 / (requestsPerSecond || 2))) {
    if (requestsPerSecond === 0) continue;
    void withSession(engine, addressOf("connector", members.indexOf(newestServer)), request, REQUEST_TIMEOUT_MS)
      .then(() => null, String)
      .then((error) => note({ kind: "request", atMs: now(), error }));
  }
}

async function rowsOf(server: string): Promise<({ server: string } & Contents)[]> {
  try {
    return [{ server, ...(await withSession(engine, addressOf(server), (query) => contentsOf(engine, query))) }];
  } catch (error) {
    note({ kind: "error", via: server, atMs: now(), error: String(error) });
    return [];
  }
}

createInterface({ input: process.stdin }).on("line", (line) => {
  const news = JSON.parse(line) as ClientNews;
  Object.assign(servers, news.servers);
  requestsPerSecond = news.requestsPerSecond ?? requestsPerSecond;
});
if (isLight) await write(plainWriter("connector"));
else
  await Promise.all([
    ...["connector", ...members].map(logIn),
    ...["connector", "connector", ...Object.keys(servers)].map(plainWriter).map(write),
    write(awkwardWriter()),
    write(impatientWriter(0, false, "close")),
    // The pair's primary changes, so each of these uses its connector at times, and the replica's at others.
    write(impatientWriter(0, isTlsEnded || engine === "postgres", "cancel")),
    write(impatientWriter(1, false, "cancel")),
    ...members.map(compareCopy),
    read("kept"),
    ...(memberPort === undefined ? [] : [read("kept", 1), sendRequests()]),
    read("fresh"),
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
