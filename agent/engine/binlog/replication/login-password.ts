/**
 * Reads and changes the password of the replication account, in this host's password file and on its server.
 * Spec: TOKEN-7
 */
import { createHash } from "node:crypto";
import type { Endpoint } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { getBlockLines, putBlock } from "../../../os/file-blocks.ts";
import type { Engine } from "../../engine.ts";
import { DEFAULT_REPLICATION_USER } from "../../configuration.ts";
import { LOGIN_BLOCK, type ReplicationLogin } from "../../replication-login.ts";
import {
  type ConnectionTarget,
  isEnabled,
  quoteString,
  type Row,
  columnText,
  withConnection,
} from "../connection/connection.ts";
import { readAccountOptions, readPassword } from "../connection/option-file.ts";
import { selectTlsOptions } from "../connection/tls.ts";
import type { BinlogOptions } from "../options.ts";
import { killSession } from "../server/sessions.ts";
import { isAcknowledgerSql } from "./acknowledgers.ts";
import { findModelRoute, withoutCopies } from "./address-accounts.ts";
import { tryLogins } from "./login.ts";
import { localTarget } from "../connection/targets.ts";

const TIMEOUT_MS = 5_000;
/** How long a replica may take to catch up with its primary's binary log. */
const CATCH_UP_S = 1;

/**
 * A suffix with every character class that `validate_password` requires. With it, the password must still fit the 32
 * characters that a replica accepts.
 */
const POLICY_SUFFIX = "Aa1_";
const MAX_PASSWORD_CHARS = 32;

export function mysqlPassword(password: string): string {
  return password.slice(0, MAX_PASSWORD_CHARS - POLICY_SUFFIX.length) + POLICY_SUFFIX;
}

/**
 * Computes the `mysql_native_password` hash, so that the password itself appears in none of MariaDB's logs. MySQL hides
 * passwords by itself.
 */
export function nativeHash(password: string): string {
  const once = createHash("sha1").update(password).digest();
  return `*${createHash("sha1").update(once).digest("hex").toUpperCase()}`;
}

export function binlogLogin(options: BinlogOptions, engine: Engine, isMysql: boolean): ReplicationLogin {
  const { dataDirectory, user, passwordFile } = options;
  const toServerPassword = isMysql ? mysqlPassword : (password: string) => password;
  const own = localTarget(options, isMysql);
  const query = (sql: string) => withConnection(own, (connection) => connection.query(sql, TIMEOUT_MS));
  const listAccounts = async () => {
    const rows = await query(
      `SELECT host AS host, ${isMysql ? "''" : "authentication_string"} AS hash FROM mysql.user WHERE user = '${DEFAULT_REPLICATION_USER}'`,
    );
    return withoutCopies(rows.map((row) => ({ host: columnText(row["host"]), hash: columnText(row["hash"]) })));
  };
  const isAccepted = async (target: Pick<ConnectionTarget, "at" | "tls" | "guard">, password: string) => {
    const { trial } = await tryLogins(
      [{ ...target, user: DEFAULT_REPLICATION_USER, password: () => toServerPassword(password), takesKey: isMysql }],
      TIMEOUT_MS,
    );
    return trial === "unknown" ? null : trial === "accepted";
  };
  const hasHash = (found: readonly Row[], password: string) =>
    found.every(({ hash }) => columnText(hash) === nativeHash(password));
  const buildAlterUser = (found: readonly Row[], password: string) => {
    const identified = isMysql
      ? `BY ${quoteString(toServerPassword(password))}`
      : `BY PASSWORD '${nativeHash(password)}'`;
    return `ALTER USER IF EXISTS ${found.map(({ host }) => `${DEFAULT_REPLICATION_USER}@${quoteString(columnText(host))} IDENTIFIED ${identified}`).join(", ")}`;
  };
  const remote = (at: Endpoint) => ({
    at,
    tls: () => selectTlsOptions(readAccountOptions(passwordFile, DEFAULT_REPLICATION_USER)),
    guard: options.keys?.guard(at),
  });
  // Applies a password change again on a replica that has lost it. MariaDB logs an account change before its grant
  // tables are durable, and does not redo the change after a crash.
  const repair = async (primary: Endpoint, password: string) => {
    const { logged } = await withConnection(
      { ...remote(primary), user: DEFAULT_REPLICATION_USER, password: () => password, takesKey: false },
      (connection) => connection.queryOne("SELECT @@global.gtid_binlog_pos AS logged", TIMEOUT_MS),
    );
    const [row] = await query(
      `SELECT MASTER_GTID_WAIT(${quoteString(columnText(logged))}, ${CATCH_UP_S}) = 0 AS has_all`,
    );
    const found = await listAccounts();
    if (!isEnabled(row?.["has_all"]) || hasHash(found, password)) return false;
    await query(`SET STATEMENT sql_log_bin = 0 FOR ${buildAlterUser(found, password)}`);
    return true;
  };
  return {
    ...(!isMysql && { repair }),
    isFromSetup: () => passwordFile !== null && getBlockLines(readIfExists(passwordFile) ?? "", LOGIN_BLOCK).length > 0,
    isStored: (password) => readPassword(passwordFile, DEFAULT_REPLICATION_USER) === toServerPassword(password),
    store: async (password) => {
      const block = {
        title: LOGIN_BLOCK,
        lines: [`[${DEFAULT_REPLICATION_USER}]`, `password = ${toServerPassword(password)}`],
        place: "last",
      } as const;
      for (const change of putBlock(passwordFile ?? "", block)) await change.apply();
      if (readPassword(passwordFile, DEFAULT_REPLICATION_USER) !== toServerPassword(password))
        throw new Error(
          `${passwordFile} has another line for [${DEFAULT_REPLICATION_USER}] below setup's: remove that`,
        );
    },
    isAcceptedAt: (server, password) => isAccepted(remote(server), password),
    inspect: async (password) => {
      if (serverProcesses(dataDirectory).length === 0) return null;
      const [[row], found] = [await query("SELECT @@global.read_only AS value"), await listAccounts()];
      const isWritable = !isEnabled(row?.["value"]);
      if (found.length === 0 || user === DEFAULT_REPLICATION_USER) return { isWritable, hasPassword: null };
      if (!isMysql) return { isWritable, hasPassword: hasHash(found, password) };
      const hasPassword = await isAccepted(await findModelRoute(query), password);
      if (hasPassword === null) throw new Error(`the server does not let ${DEFAULT_REPLICATION_USER} try its password`);
      return { isWritable, hasPassword };
    },
    change: async (password) => {
      const sql = buildAlterUser(await listAccounts(), password);
      await withConnection(own, async (connection) => {
        const { value } = await connection.queryOne("SELECT @@global.read_only AS value", TIMEOUT_MS);
        // A server that was restarted meanwhile is a replica, and must not write to its binary log.
        if (!isEnabled(value) && connection.id !== null) await connection.query(sql, TIMEOUT_MS);
      });
    },
    updateDerivedAccounts: async () => {
      const outcome = await engine.copyAccounts?.();
      if (outcome?.ok === false) throw new Error(outcome.detail);
    },
    sessions: async () => {
      const rows = await query(
        `SELECT id AS id, command AS command FROM information_schema.processlist WHERE user = '${DEFAULT_REPLICATION_USER}' OR ${isAcknowledgerSql("user", DEFAULT_REPLICATION_USER)}`,
      );
      return rows.map(({ id, command }) => ({
        id: Number(id),
        isStream: columnText(command).startsWith("Binlog Dump"),
      }));
    },
    terminate: (id) => withConnection(own, (connection) => killSession({ connection }, id, TIMEOUT_MS)),
  };
}
