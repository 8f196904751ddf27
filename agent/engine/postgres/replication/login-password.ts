/** Reads and changes the password of the replication role, both in this host's password file and in its server. */
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { getBlockLines, putBlock } from "../../../os/file-blocks.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { DEFAULT_REPLICATION_USER } from "../../configuration.ts";
import { LOGIN_BLOCK, type ReplicationLogin } from "../../replication-login.ts";
import { getErrorCode, ServerConnection } from "../connection/connection.ts";
import { buildTls } from "../connection/tls.ts";
import { getServerHome, readSavedConninfoParams } from "../connection/upstream-login.ts";
import { computeScramVerifier } from "../connection/verifier.ts";
import type { PostgresOptions } from "../options.ts";
import { findPassword } from "../files/password-file.ts";
import { localTarget } from "../server/targets.ts";

const TIMEOUT_MS = 3_000;
const INVALID_PASSWORD = "28P01";
const applicationName = "interrex-rotation";

export function postgresLogin(options: PostgresOptions): ReplicationLogin {
  const { dataDirectory, port, user, passwordFile, runAs } = options;
  const local = localTarget(options, applicationName);
  const runQuery = (sql: string) => new ServerConnection(local).queryOnce(sql, TIMEOUT_MS);
  const home = getServerHome(runAs);
  const files = [passwordFile, home && join(home, ".pgpass")].filter((path) => path !== null);
  const findFileWithBlock = () => files.find((path) => getBlockLines(readText(path), LOGIN_BLOCK).length > 0);
  const findPasswordFile = () => findFileWithBlock() ?? files.find((path) => readText(path) !== "");
  return {
    isFromSetup: () => findFileWithBlock() !== undefined,
    isStored: (password) => {
      const path = findPasswordFile();
      const query = { host: options.listenHost, port, database: "replication", user: DEFAULT_REPLICATION_USER };
      if (path === undefined) return false;
      const own = getBlockLines(readText(path), LOGIN_BLOCK);
      return own.length > 0 ? own.includes(formatPasswordLine(password)) : findPassword(path, query) === password;
    },
    store: async (password) => {
      const block = { title: LOGIN_BLOCK, lines: [formatPasswordLine(password)], place: "first" } as const;
      for (const change of putBlock(findPasswordFile() ?? "", block)) await change.apply();
    },
    isAcceptedAt: (server, password) => {
      const login = {
        user: DEFAULT_REPLICATION_USER,
        password,
        passwordFile: null,
        tls: buildTls(readSavedConninfoParams(dataDirectory), home, options.keys?.guard(server)),
      };
      return new ServerConnection({
        ...server,
        ...login,
        applicationName,
        database: "replication",
        replication: "true",
      })
        .queryOnce("IDENTIFY_SYSTEM", TIMEOUT_MS)
        .then(
          () => true,
          (error: unknown) => (getErrorCode(error) === INVALID_PASSWORD ? false : null),
        );
    },
    inspect: async (password) => {
      if (serverProcesses(dataDirectory).length === 0) return null;
      const [row] = await runQuery(
        `SELECT NOT pg_is_in_recovery() AS is_writable, (SELECT coalesce(rolpassword, '') FROM pg_authid WHERE rolname = '${DEFAULT_REPLICATION_USER}') AS verifier`,
      );
      const verifier = row?.["verifier"] ?? null;
      const hasPassword =
        verifier === null || user === DEFAULT_REPLICATION_USER ? null : verifier === computeScramVerifier(password);
      return { isWritable: row?.["is_writable"] === true, hasPassword };
    },
    change: async (password) =>
      void (await runQuery(`ALTER ROLE ${DEFAULT_REPLICATION_USER} PASSWORD '${computeScramVerifier(password)}'`)),
    updateDerivedAccounts: async () => {},
    sessions: async () => {
      const rows = await runQuery(
        `SELECT a.pid, coalesce(r.state IN ('catchup', 'streaming'), false) AS is_stream
         FROM pg_stat_activity a LEFT JOIN pg_stat_replication r USING (pid) WHERE a.usename = '${DEFAULT_REPLICATION_USER}'`,
      );
      return rows.map((row) => ({ id: Number(row["pid"]), isStream: row["is_stream"] === true }));
    },
    terminate: async (id) =>
      void (await runQuery(
        `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = ${id} AND usename = '${DEFAULT_REPLICATION_USER}'`,
      )),
  };
}

function formatPasswordLine(password: string): string {
  return `*:*:*:${DEFAULT_REPLICATION_USER}:${password}`;
}

function readText(path: string): string {
  return readIfExists(path) ?? "";
}
