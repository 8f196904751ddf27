/** Reads and changes the password of the replication account, in this host's password file and on its server. */
import { createHash } from "node:crypto";
import type { Endpoint } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { blockIn, putBlock } from "../../../os/file-blocks.ts";
import type { Engine } from "../../engine.ts";
import { LOGIN } from "../../configuration.ts";
import { LOGIN_BLOCK, type ReplicationLogin } from "../../replication-login.ts";
import {
  type ConnectionTarget,
  isEnabled,
  quoted,
  type Row,
  textOf,
  withConnection,
} from "../connection/connection.ts";
import { optionsOf, passwordOf } from "../connection/option-file.ts";
import { tlsIn } from "../connection/tls.ts";
import type { BinlogOptions } from "../options.ts";
import { endSession } from "../server/sessions.ts";
import { isAcknowledgerSql } from "./acknowledgers.ts";
import { tryLogins } from "./login.ts";
import { localTarget } from "../connection/targets.ts";

const TIMEOUT_MS = 5_000;
/** How long a replica may take to catch up with its primary's binary log. */
const CATCH_UP_S = 1;

/**
 * A suffix with every character class that `validate_password` requires. With it, the password must still fit the 32
 * characters that a replica accepts.
 */
const ALL_KINDS = "Aa1_";
const MAX_PASSWORD_CHARS = 32;

export function mysqlPassword(given: string): string {
  return given.slice(0, MAX_PASSWORD_CHARS - ALL_KINDS.length) + ALL_KINDS;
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
  const asUsed = isMysql ? mysqlPassword : (given: string) => given;
  const own = localTarget(options, isMysql);
  const ask = (sql: string) => withConnection(own, (connection) => connection.ask(sql, TIMEOUT_MS));
  const accounts = () =>
    ask(
      `SELECT host AS host, ${isMysql ? "''" : "authentication_string"} AS hash FROM mysql.user WHERE user = '${LOGIN}'`,
    );
  const isAccepted = async (target: Pick<ConnectionTarget, "at" | "tls">, given: string) => {
    const { trial } = await tryLogins(
      [{ ...target, user: LOGIN, password: () => asUsed(given), takesKey: isMysql }],
      TIMEOUT_MS,
    );
    return trial === "unknown" ? null : trial === "accepted";
  };
  const hasHash = (found: readonly Row[], given: string) =>
    found.every(({ hash }) => textOf(hash) === nativeHash(given));
  const alteration = (found: readonly Row[], given: string) => {
    const identified = isMysql ? `BY ${quoted(asUsed(given))}` : `BY PASSWORD '${nativeHash(given)}'`;
    return `ALTER USER ${found.map(({ host }) => `${LOGIN}@${quoted(textOf(host))} IDENTIFIED ${identified}`).join(", ")}`;
  };
  const remoteTls = () => tlsIn(optionsOf(passwordFile, LOGIN));
  // Applies a password change again on a replica that has lost it. MariaDB logs an account change before its grant
  // tables are durable, and does not redo the change after a crash.
  const repair = async (primary: Endpoint, given: string) => {
    const { logged } = await withConnection(
      { at: primary, tls: remoteTls, user: LOGIN, password: () => given, takesKey: false },
      (connection) => connection.askOne("SELECT @@global.gtid_binlog_pos AS logged", TIMEOUT_MS),
    );
    const [row] = await ask(`SELECT MASTER_GTID_WAIT(${quoted(textOf(logged))}, ${CATCH_UP_S}) = 0 AS has_all`);
    const found = await accounts();
    if (!isEnabled(row?.["has_all"]) || hasHash(found, given)) return false;
    await ask(`SET STATEMENT sql_log_bin = 0 FOR ${alteration(found, given)}`);
    return true;
  };
  return {
    ...(!isMysql && { repair }),
    isFromSetup: () => passwordFile !== null && blockIn(readIfExists(passwordFile) ?? "", LOGIN_BLOCK).length > 0,
    isStored: (given) => passwordOf(passwordFile, LOGIN) === asUsed(given),
    store: async (given) => {
      const block = {
        title: LOGIN_BLOCK,
        lines: [`[${LOGIN}]`, `password = ${asUsed(given)}`],
        place: "last",
      } as const;
      for (const change of putBlock(passwordFile ?? "", block)) await change.apply();
      if (passwordOf(passwordFile, LOGIN) !== asUsed(given))
        throw new Error(`${passwordFile} has another line for [${LOGIN}] below setup's: remove that`);
    },
    isAcceptedAt: (server, given) => isAccepted({ at: server, tls: remoteTls }, given),
    look: async (given) => {
      if (serverProcesses(dataDirectory).length === 0) return null;
      const [[row], found] = [await ask("SELECT @@global.read_only AS value"), await accounts()];
      const isWritable = !isEnabled(row?.["value"]);
      if (found.length === 0 || user === LOGIN) return { isWritable, hasPassword: null };
      if (!isMysql) return { isWritable, hasPassword: hasHash(found, given) };
      const hasPassword = await isAccepted({ at: own.at }, given);
      if (hasPassword === null) throw new Error(`the server does not let ${LOGIN} try its password`);
      return { isWritable, hasPassword };
    },
    change: async (given) => {
      const sql = alteration(await accounts(), given);
      await withConnection(own, async (connection) => {
        const { value } = await connection.askOne("SELECT @@global.read_only AS value", TIMEOUT_MS);
        // A server that was restarted meanwhile is a replica, and must not write to its binary log.
        if (!isEnabled(value) && connection.id !== null) await connection.ask(sql, TIMEOUT_MS);
      });
    },
    passOn: async () => {
      const outcome = await engine.copyAccounts?.();
      if (outcome?.ok === false) throw new Error(outcome.detail);
    },
    sessions: async () => {
      const rows = await ask(
        `SELECT id AS id, command AS command FROM information_schema.processlist WHERE user = '${LOGIN}' OR ${isAcknowledgerSql("user", LOGIN)}`,
      );
      return rows.map(({ id, command }) => ({ id: Number(id), isStream: textOf(command).startsWith("Binlog Dump") }));
    },
    terminate: (id) => withConnection(own, (connection) => endSession({ connection }, id, TIMEOUT_MS)),
  };
}
