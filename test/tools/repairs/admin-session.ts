/** A session of the database's superuser, directly on one member's server. */
import { createConnection } from "mysql2/promise";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import type { EngineName } from "#shared/domain/position.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { openSession } from "../../support/harness/session.ts";

const QUERY_TIMEOUT_MS = 60_000;

export type Rows = Record<string, unknown>[];

export interface AdminSession {
  /** Takes one statement. Rejects with the server's error, or after the timeout. */
  query: (sql: string) => Promise<Rows>;
  close: () => void;
}

export async function openAdminSession(engine: EngineName, member: RealMember): Promise<AdminSession> {
  return engine === "postgres" ? openPostgres(member) : openMysql(member);
}

async function openPostgres({ port }: RealMember): Promise<AdminSession> {
  const session = openSession(port);
  const close = (): void => session.cut("the session was closed");
  await withTimeout(session.client.connect(), close);
  return { query: async (sql) => (await withTimeout(session.client.query(sql), close)).rows as Rows, close };
}

async function openMysql(member: RealMember): Promise<AdminSession> {
  const connection = await createConnection({ socketPath: getSocketPath(member), user: "root", database: "app" });
  // A broken connection makes the next query fail.
  connection.on("error", () => {});
  const close = (): void => connection.destroy();
  const query = async (sql: string): Promise<Rows> => {
    const [result] = await withTimeout(connection.query(sql), close);
    return Array.isArray(result) ? (result as Rows) : [];
  };
  return { query, close };
}

async function withTimeout<T>(work: Promise<T>, close: () => void): Promise<T> {
  const { promise: timeout, reject } = Promise.withResolvers<never>();
  const timer = setTimeout(() => {
    reject(new Error(`no response in ${QUERY_TIMEOUT_MS / 1_000} s`));
    close();
  }, QUERY_TIMEOUT_MS);
  try {
    return await Promise.race([work, timeout]);
  } finally {
    clearTimeout(timer);
  }
}
