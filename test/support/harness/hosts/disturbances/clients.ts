/**
 * A process in app1's network namespace that holds long-lived database sessions. They have no timeout and never
 * reconnect. It prints a report once all sessions are open, and another for each line on stdin.
 */
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";
import type { EngineName } from "#shared/domain/position.ts";
import { type Address, identify, type Query, withSession } from "../session.ts";
import type { SessionsReport, SessionReport } from "./harm.ts";

export interface ClientOptions {
  engine: EngineName;
  /** The members' addresses. */
  servers: Record<string, string>;
  hasConnector: boolean;
  /** The connectors are on the members, at this port, and have none for readers. */
  memberPort?: number | undefined;
}

const { engine, servers, hasConnector, memberPort } = JSON.parse(process.argv[2] ?? "") as ClientOptions;
const [SERVER_PORT, CONNECTOR_PORT] = engine === "postgres" ? [5432, 6432] : [3306, 3306];
const IS_REPLICA = `SELECT ${engine === "postgres" ? "pg_is_in_recovery()" : "@@read_only"} AS value`;
const EVERY_MS = 200;
/** A session counts as hanging if it gets no response for this long after a report was requested. */
const RESPONSE_TIMEOUT_MS = 20_000;
const PRIMARY_TIMEOUT_MS = 90_000;

const sessions: { seen: SessionReport; answeredMs: number }[] = [];
const acknowledged: number[] = [];
/** Starting from the clock keeps the row numbers above those of an earlier process. */
let lastRow = Date.now();

const getAddress = (server: string) => ({ host: servers[server] ?? "", port: SERVER_PORT });
const queryServer = (server: string, sql: string) => withSession(engine, getAddress(server), (query) => query(sql));

async function findPrimary(likely: string[] = []): Promise<string | null> {
  for (const dueMs = performance.now() + PRIMARY_TIMEOUT_MS; performance.now() < dueMs; await pause(1_000)) {
    for (const server of new Set([...likely, ...Object.keys(servers)])) {
      const [row] = await queryServer(server, IS_REPLICA).catch(() => []);
      if (Number(row?.["value"]) === 0) return server;
    }
  }
  return null;
}

function open(via: SessionReport["via"], address: Address, isWriter: boolean): void {
  const seen: SessionReport = { via, server: "no server", longestWaitMs: 0, error: null, isHanging: false };
  const session = { seen, answeredMs: 0 };
  sessions.push(session);
  const work = async (query: Query): Promise<void> => {
    seen.server = (await identify(engine, query, servers)).server;
    for (; ; await pause(EVERY_MS)) {
      const [row, sentMs] = [(lastRow += 1), performance.now()];
      await query(isWriter ? `INSERT INTO calm VALUES (${row})` : "SELECT 1");
      if (isWriter) acknowledged.push(row);
      session.answeredMs = performance.now();
      seen.longestWaitMs = Math.max(seen.longestWaitMs, Math.round(session.answeredMs - sentMs));
    }
  };
  withSession(engine, address, work, 0).catch((error: unknown) => (seen.error = String(error)));
}

async function countLost(server: string, rows: number[]): Promise<number> {
  if (rows.length === 0) return 0;
  const [found] = await queryServer(server, `SELECT count(*) AS n FROM calm WHERE n IN (${rows.join()})`);
  return rows.length - Number(found?.["n"]);
}

async function report(before: string): Promise<void> {
  const requestedMs = performance.now();
  const silent = () => sessions.filter(({ seen, answeredMs }) => seen.error === null && answeredMs < requestedMs);
  while (silent().length > 0 && performance.now() < requestedMs + RESPONSE_TIMEOUT_MS) await pause(EVERY_MS);
  for (const { seen } of silent()) seen.isHanging = true;
  const now = await findPrimary([before]);
  const rows = acknowledged.splice(0);
  const all: SessionsReport = {
    sessions: sessions.map(({ seen }) => seen),
    primary: { before, now },
    acknowledged: rows.length,
    lost: now === null ? 0 : await countLost(now, rows),
  };
  process.stdout.write(`${JSON.stringify(all)}\n`);
  for (const { seen } of sessions) seen.longestWaitMs = 0;
}

const primary = await findPrimary();
if (primary === null) throw new Error("no server accepts writes");
await queryServer(primary, "CREATE TABLE IF NOT EXISTS calm (n bigint PRIMARY KEY)");
for (const server of Object.keys(servers)) {
  open("direct", getAddress(server), server === primary);
  if (!hasConnector) continue;
  if (memberPort !== undefined) {
    if (server === primary) open("connector", { ...getAddress(server), port: memberPort, hasTls: true }, true);
  } else if (server === primary) open("connector", { host: "127.0.0.1", port: CONNECTOR_PORT }, true);
  else open("reader", { host: "127.0.0.1", port: CONNECTOR_PORT + 1 }, false);
}
await report(primary);
for await (const _ of createInterface({ input: process.stdin })) await report(primary);
process.exit();
