/** Reads and changes the password of the replication role, both in this host's password file and in its server. */
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { blockIn, putBlock } from "../../../os/file-blocks.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { LOGIN } from "../../configuration.ts";
import { LOGIN_BLOCK, type ReplicationLogin } from "../../replication-login.ts";
import { codeOf, ServerConnection } from "../connection/connection.ts";
import { tlsOf } from "../connection/tls.ts";
import { homeOf, savedConninfoParams } from "../connection/upstream-login.ts";
import { verifierOf } from "../connection/verifier.ts";
import type { PostgresOptions } from "../options.ts";
import { findPassword } from "../files/password-file.ts";
import { localTarget } from "../server/targets.ts";

const TIMEOUT_MS = 3_000;
const INVALID_PASSWORD = "28P01";
const applicationName = "interrex-rotation";

export function postgresLogin(options: PostgresOptions): ReplicationLogin {
  const { dataDirectory, port, user, passwordFile, runAs } = options;
  const local = localTarget(options, applicationName);
  const ask = (sql: string) => new ServerConnection(local).askOnce(sql, TIMEOUT_MS);
  const home = homeOf(runAs);
  const files = [passwordFile, home && join(home, ".pgpass")].filter((path) => path !== null);
  const withBlock = () => files.find((path) => blockIn(textIn(path), LOGIN_BLOCK).length > 0);
  const file = () => withBlock() ?? files.find((path) => textIn(path) !== "");
  return {
    isFromSetup: () => withBlock() !== undefined,
    isStored: (password) => {
      const path = file();
      const query = { host: options.listenHost, port, database: "replication", user: LOGIN };
      if (path === undefined) return false;
      const own = blockIn(textIn(path), LOGIN_BLOCK);
      return own.length > 0 ? own.includes(lineOf(password)) : findPassword(path, query) === password;
    },
    store: async (password) => {
      const block = { title: LOGIN_BLOCK, lines: [lineOf(password)], place: "first" } as const;
      for (const change of putBlock(file() ?? "", block)) await change.apply();
    },
    isAcceptedAt: (server, password) => {
      const login = { user: LOGIN, password, passwordFile: null, tls: tlsOf(savedConninfoParams(dataDirectory), home) };
      return new ServerConnection({
        ...server,
        ...login,
        applicationName,
        database: "replication",
        replication: "true",
      })
        .askOnce("IDENTIFY_SYSTEM", TIMEOUT_MS)
        .then(
          () => true,
          (error: unknown) => (codeOf(error) === INVALID_PASSWORD ? false : null),
        );
    },
    look: async (password) => {
      if (serverProcesses(dataDirectory).length === 0) return null;
      const [row] = await ask(
        `SELECT NOT pg_is_in_recovery() AS is_writable, (SELECT coalesce(rolpassword, '') FROM pg_authid WHERE rolname = '${LOGIN}') AS verifier`,
      );
      const verifier = row?.["verifier"] ?? null;
      const hasPassword = verifier === null || user === LOGIN ? null : verifier === verifierOf(password);
      return { isWritable: row?.["is_writable"] === true, hasPassword };
    },
    change: async (password) => void (await ask(`ALTER ROLE ${LOGIN} PASSWORD '${verifierOf(password)}'`)),
    passOn: async () => {},
    sessions: async () => {
      const rows = await ask(
        `SELECT a.pid, coalesce(r.state IN ('catchup', 'streaming'), false) AS is_stream
         FROM pg_stat_activity a LEFT JOIN pg_stat_replication r USING (pid) WHERE a.usename = '${LOGIN}'`,
      );
      return rows.map((row) => ({ id: Number(row["pid"]), isStream: row["is_stream"] === true }));
    },
    terminate: async (id) =>
      void (await ask(
        `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = ${id} AND usename = '${LOGIN}'`,
      )),
  };
}

function lineOf(password: string): string {
  return `*:*:*:${LOGIN}:${password}`;
}

function textIn(path: string): string {
  return readIfExists(path) ?? "";
}
