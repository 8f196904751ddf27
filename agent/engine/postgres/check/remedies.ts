/**
 * Builds the remedies that the checks print: commands that change a setting or admit a replica, ready to paste into
 * psql.
 */
import { join } from "node:path";
import { causedBy, failing, getErrorMessage, type CheckFinding, warning } from "../../requirements.ts";
import { getErrorCode } from "../connection/connection.ts";
import { getServerHome, PASSWORDS_FILE } from "../connection/upstream-login.ts";
import { MEMBER_FILE, SETTINGS_FILE } from "../files/configuration.ts";
import type { PostgresOptions } from "../options.ts";
import { withDnsHint } from "../../reach.ts";

interface LoginAttempt {
  member: string;
  host: string;
  port: number;
  user: string;
  /** `replication` for a replication connection. */
  database: string;
  /** The file that the password was looked up in. */
  passwordFile: string | null;
}

export const RELOAD_SQL = "SELECT pg_reload_conf();";

/**
 * Turns a failed connection to another member into a check result with a remedy. A rejected login is a failure. An
 * unreachable server is only a warning, because it does not show whether the login would work.
 */
export function explainLoginError(error: unknown, attempt: LoginAttempt, options: PostgresOptions): CheckFinding {
  const { member, host, port, user, database } = attempt;
  const home = getServerHome(options.runAs) ?? "~";
  // The remedy must not name the password file that the agent writes for itself. Operators should not edit that file,
  // and any password file of theirs overrides it.
  const used = attempt.passwordFile?.endsWith(PASSWORDS_FILE) === true ? null : attempt.passwordFile;
  const passwordFile = options.passwordFile ?? used;
  const message = getErrorMessage(error);
  const refusal = (remedy: string) => failing(message, remedy);
  const role = `CREATE ROLE ${user} LOGIN REPLICATION PASSWORD '...';`;
  const passwordLine = `${host}:${port}:${database}:${user}:PASSWORD`;
  switch (getErrorCode(error)) {
    case "28000": {
      if (message.includes("does not exist")) return refusal(`on the primary: ${role}`);
      if (/certificate/i.test(message)) return refusal(suggestCertificate(user, home));
      const clientAddress = /\bhost "([^"]+)"/.exec(message)?.[1] ?? "THIS_HOST";
      return refusal(`add to pg_hba.conf on ${member}: ${formatHbaLine(database, user, clientAddress)}; ${RELOAD_SQL}`);
    }
    case "28P01":
      return refusal(`correct the line ${passwordLine} in ${passwordFile ?? join(home, ".pgpass")}`);
    case "42501":
      return refusal(`on the primary: ALTER ROLE ${user} REPLICATION;`);
    case "53300":
      return refusal(
        `end unused connections to ${member}, or raise ${database === "replication" ? "max_wal_senders" : "max_connections"} on every member, the replicas first`,
      );
    case "ECONNREFUSED":
      return warning(
        message,
        `start the server of ${member}, and see that its listen_addresses are not localhost alone`,
      );
    default:
      break;
  }
  if (/password/.test(message)) {
    const file =
      passwordFile === null ? "name a server.password_file with the line" : `add to ${passwordFile} the line`;
    return refusal(`${file} ${passwordLine}`);
  }
  const remedy = withDnsHint(host, `see that ${member} runs, and that no firewall keeps this host from port ${port}`);
  return causedBy(error, warning(message, remedy));
}

/**
 * Tells the operator where to put a client certificate. The first primary has no `primary_conninfo` that could name
 * one, so this suggests the default location, where both libpq and the agent look.
 */
function suggestCertificate(user: string, home: string): string {
  const [certificate, key] = ["postgresql.crt", "postgresql.key"].map((file) => join(home, ".postgresql", file));
  return `put a client certificate for ${user} in ${certificate} and its key in ${key} (mode 600, the server's account), or name them by sslcert and sslkey in a replica's primary_conninfo`;
}

export function formatHbaLine(database: string, user: string, address: string): string {
  return `host ${database} ${user} ${address}/${address.includes(":") ? 128 : 32} scram-sha-256`;
}

/** Returns the commands for a setting that takes effect on reload. */
export function setWithReload(name: string, value: string): string {
  return `ALTER SYSTEM SET ${name} = '${value}'; ${RELOAD_SQL}`;
}

/** Returns the command for a setting that takes effect only on restart. */
export function setWithRestart(name: string, value: string): string {
  return `ALTER SYSTEM SET ${name} = '${value}'; then restart the server`;
}

/**
 * Tells the operator how to remove a setting. `sources` has the `file:line` of each setting, if known. It matters
 * because ALTER SYSTEM RESET removes only what ALTER SYSTEM has set.
 */
export function suggestRemoval(name: string, sources: Readonly<Record<string, string>> | undefined): string {
  if (!sources) return `remove ${name} from the server's configuration files, also from postgresql.auto.conf`;
  const [, file, line] = /^(.*):(\d+)$/.exec(sources[name] ?? "") ?? [];
  if (file === undefined) return "take it off the server's command line";
  const isAltered = [SETTINGS_FILE, MEMBER_FILE].some((each) => file.endsWith(`/${each}`));
  return isAltered ? `ALTER SYSTEM RESET ${name}` : `delete line ${line} of ${file}`;
}
