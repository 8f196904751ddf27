/** The sweep's own sessions. Like an application, it sets what it needs, and so works with any default. */
import type { EngineName } from "#shared/domain/position.ts";
import { ServerConnection as MariadbConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { ServerConnection as PostgresConnection } from "../../../agent/engine/postgres/connection/connection.ts";
import type { SqlSession } from "../../support/harness/database.ts";
import { AGENT, CLIENT } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { Change } from "./plan.ts";
import type { Ask } from "./settings.ts";

const ANSWER_MS = 30_000;

/** Not the agent's settings, whose commits wait for no replica. */
const POSTGRES_NEEDS: Readonly<Record<string, string>> = {
  statement_timeout: "0",
  lock_timeout: "0",
  idle_session_timeout: "0",
  idle_in_transaction_session_timeout: "0",
  transaction_timeout: "0",
  default_transaction_read_only: "off",
  default_transaction_isolation: String.raw`read\ committed`,
  client_encoding: "UTF8",
};

export interface SweepClient {
  /** Connects when it is first used, and again after the connection was lost. */
  ask: Ask;
  close: () => void;
}

/** At a port it is the application; at a member's socket an administrator. */
export function openClient(
  engine: EngineName,
  at: { port: number } | { member: RealMember },
  changes: readonly Change[],
): SweepClient {
  if (engine === "postgres") {
    const needed = changes.filter(({ name }) => name in POSTGRES_NEEDS);
    const connection = new PostgresConnection({
      ...("port" in at
        ? { host: "127.0.0.1", port: at.port }
        : { host: at.member.socketDirectory, port: at.member.port }),
      user: "postgres",
      database: "postgres",
      passwordFile: null,
      applicationName: "sweep",
      options: () => needed.map(({ name }) => `-c ${name}=${POSTGRES_NEEDS[name]}`).join(" "),
    });
    return { ask: (sql) => connection.queryWithin(sql, ANSWER_MS), close: () => connection.discard() };
  }
  const connection = new MariadbConnection({
    ...("port" in at
      ? { at: { host: "127.0.0.1", port: at.port }, user: CLIENT }
      : { at: { socketPath: getSocketPath(at.member) }, user: AGENT }),
    password: () => "",
  });
  return { ask: (sql) => connection.query(sql, ANSWER_MS), close: () => connection.discard() };
}

/** Adapts a client for `Writer`. Connecting and the timeout of a query are left to the client. */
export function asSession({ ask, close }: SweepClient): SqlSession {
  return {
    client: { connect: async () => {}, query: async (sql) => ({ rows: await ask(sql) }), end: async () => close() },
    isUsable: true,
    cut: close,
    causeOr: (error) => (error instanceof Error ? error : new Error(String(error))),
  };
}
