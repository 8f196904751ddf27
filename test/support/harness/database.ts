/** What differs between the database engines in tests: how their servers are run, and the SQL of their clients. */
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import type { ClusterPlan, RealMember } from "./postgres.ts";
import { findPostgres } from "./binaries.ts";
import { createCluster } from "./postgres.ts";
import { createPostgresEngine, launchServer, type ServerSoftware, stopServer, type StopMode } from "./server.ts";
import { openSession, runInSession, type Session } from "./session.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

/** The part of a client that the test applications need. `query` returns the same shape as in `pg`. */
export interface SqlClient {
  connect: () => Promise<unknown>;
  query: (sql: string, values?: unknown[]) => Promise<{ rows: Record<string, unknown>[] }>;
  end: () => Promise<unknown>;
}

export type SqlSession = Session<SqlClient>;

/**
 * The statements of the applications and of the probe. A write's result identifies the server and the reign that
 * accepted it.
 */
export interface Statements {
  createWrites: string;
  /** Takes the write's number and the client's name. Returns `server` (the port) and `timeline`. */
  write: string;
  /** Returns `server` (the port). */
  read: string;
  createProbe: string;
  /** Takes the member's name and the write's number. Returns `timeline`. */
  probe: string;
  createDirect: string;
  /** Takes the write's number. */
  direct: string;
}

export interface Database {
  engine: EngineName;
  title: string;
  /** Returns the command that connects the engine's command-line client to a port. */
  console: (port: number) => string;
  /** Finds the server's programs. Throws a BinariesError if there are none. */
  prepare: () => { binDirectory: string };
  create: (plan: ClusterPlan) => Promise<RealMember[]>;
  /** The file with the server's own settings. */
  configFileOf: (member: RealMember) => string;
  /** Changes the settings that a copy of another member must not share with the original, such as the port. */
  setApart: (member: RealMember) => void;
  engineOf: (member: RealMember, software: ServerSoftware) => Engine;
  /** Starts and stops a server by hand, as an operator would. */
  launch: (member: RealMember, software: ServerSoftware) => Promise<void>;
  stop: (member: RealMember, mode: StopMode) => Promise<void>;
  /** Keys of the `[server]` table that such a server needs. */
  settings: (member: RealMember) => Record<string, string | boolean>;
  /** Returns a session that is not connected yet. */
  open: (port: number) => SqlSession;
  sql: Statements;
  /** Whether the error means that the server is read-only, or that the table has not been replicated to it yet. */
  isNotWritable: (error: unknown) => boolean;
}

/** The SQL expression for the timeline of the server's current WAL file, which each acknowledged write returns. */
const TIMELINE = "('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int as timeline";
const READ_ONLY = "25006";
const NO_TABLE = "42P01";

export const POSTGRES: Database = {
  engine: "postgres",
  title: "PostgreSQL",
  console: (port) => `psql -h 127.0.0.1 -p ${port} -U postgres`,
  prepare: findPostgres,
  create: createCluster,
  configFileOf: ({ dataDirectory }) => join(dataDirectory, "postgresql.conf"),
  setApart: ({ dataDirectory, port }) => appendFileSync(join(dataDirectory, "postgresql.conf"), `\nport = ${port}\n`),
  engineOf: createPostgresEngine,
  launch: launchServer,
  stop: stopServer,
  settings: () => ({}),
  open: (port) => openSession(port),
  sql: {
    createWrites: "create table if not exists writes(n bigint primary key, client text, at timestamptz default now())",
    write: `with written as (insert into writes(n, client) values ($1, $2) returning 1)
      select inet_server_port() as server, ${TIMELINE} from written`,
    read: "select inet_server_port() as server, count(*) from writes",
    createProbe: "create table if not exists probe(member text, n bigint, at timestamptz default now())",
    probe: `with written as (insert into probe(member, n) values ($1, $2) returning 1) select ${TIMELINE} from written`,
    createDirect: "create table if not exists direct(n bigint, at timestamptz default now())",
    direct: "insert into direct(n) values ($1)",
  },
  isNotWritable: (error) => [READ_ONLY, NO_TABLE].includes((error as { code?: string }).code ?? ""),
};

/** Runs `work` on a new connection, which is in the set `open` meanwhile. Rejects with the client's error. */
export function withClient<T>(
  database: Database,
  target: { port: number; deadlineMs: number; open?: Set<SqlSession> },
  work: (client: SqlClient) => Promise<T>,
): Promise<T> {
  return runInSession(database.open(target.port), target, work);
}
