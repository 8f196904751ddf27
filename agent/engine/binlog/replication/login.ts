/**
 * Chooses the account and password with which a replica logs in to its upstream. A working login is never replaced by
 * an untested one.
 */
import { withTimeout } from "../../../os/deadline.ts";
import {
  getErrorCode,
  type ConnectionTarget,
  isEnabled,
  isServerError,
  type Row,
  ServerConnection,
  columnText,
} from "../connection/connection.ts";
import { findCommonAccount } from "./acknowledgers.ts";

/** This is short, because a failover may be waiting for the test login. */
const LOGIN_TIMEOUT_MS = 1_000;
/**
 * MySQL can return this error for an account that does not exist. It pretends that the account has an authentication
 * plugin chosen at random, which may not be loaded.
 */
export const PLUGIN_NOT_LOADED = 1_524;
/** No account is for this host, or this one does not exist, has another password, or is locked (MariaDB's number, and MySQL's). */
const LOGIN_REFUSED = new Set<unknown>([1_130, 1_045, 1_698, 4_151, 3_118, PLUGIN_NOT_LOADED]);

/** An account, its password from the password file, and the result of a test login at the upstream. */
export interface Login {
  user: string;
  password: string;
  /**
   * `unknown` means that the upstream is unreachable, or requires an authentication method that only a server supports.
   */
  trial: "accepted" | "refused" | "unknown";
}

/** Tries each target in turn. Returns the first login that is accepted, or else the last. Rejects if the password file cannot be read. */
export async function tryLogins(
  [target, ...others]: [ConnectionTarget, ...ConnectionTarget[]],
  timeoutMs = LOGIN_TIMEOUT_MS,
): Promise<Login> {
  const login = await tryLogin(target, timeoutMs);
  const [next, ...rest] = others;
  return login.trial === "accepted" || next === undefined ? login : tryLogins([next, ...rest], timeoutMs);
}

async function tryLogin(target: ConnectionTarget, timeoutMs: number): Promise<Login> {
  using connection = new ServerConnection(target);
  try {
    await withTimeout(connection.connect(), timeoutMs, "the upstream");
    return { user: target.user, password: connection.password, trial: "accepted" };
  } catch (error) {
    const trial = LOGIN_REFUSED.has(getErrorCode(error)) ? "refused" : "unknown";
    return { user: target.user, password: target.password(), trial };
  }
}

/** Whether the upstream has refused the replica's current login. `status` is the row of `SHOW REPLICA STATUS`. */
export function isLoginRefused(status: Row): boolean {
  return LOGIN_REFUSED.has(Number(status["Last_IO_Errno"]));
}

/**
 * Chooses the credentials that replace a replica's current ones. A null password means that the replica keeps its
 * password. Spec: LOGIN-2
 */
export function chooseCredentials(login: Login, status: Row | undefined): { user: string; password: string | null } {
  const user = columnText(status?.["Master_User"]);
  if (status === undefined || user === "" || login.trial === "accepted") return login;
  if (login.trial === "unknown" && isLoginRefused(status)) return login;
  // The new login was not accepted, so the replica keeps its password. If it used its member's own account, it falls
  // back to the common one, which has the same password. Only a member that acknowledges commits may use its own
  // account.
  return { user: findCommonAccount(user, [login.user]), password: null };
}

export interface UpstreamStatus {
  value: "writable" | "read-only" | "no-answer";
  /** The error that occurred instead of a result, for display. */
  detail?: string;
}

/** The SQLSTATE of a server that is shutting down. */
const SHUTDOWN_SQLSTATE = /^08S01$/;

/**
 * Queries whether the upstream is writable, and closes the connection. Never rejects. A server that refuses the agent
 * is alive and may accept writes from others, so it counts as `writable`. Spec: UPSTREAM-1
 */
export async function queryUpstreamStatus(connection: ServerConnection, deadlineMs: number): Promise<UpstreamStatus> {
  try {
    const row = await connection.queryOne("SELECT @@global.read_only AS value", deadlineMs);
    return { value: isEnabled(row["value"]) ? "read-only" : "writable" };
  } catch (error) {
    const detail = error instanceof Error ? error.message : String(error);
    const refuses = isServerError(error) && !SHUTDOWN_SQLSTATE.test((error as { sqlState?: string }).sqlState ?? "");
    // A server that presents a certificate, even a wrong one, is alive. So is a server that demands another way of
    // logging in.
    const isAlive = refuses || /certificate|does not support secure connection|authentication/i.test(detail);
    return isAlive
      ? { value: "writable", detail: `it is running, but could not be queried: ${detail}` }
      : { value: "no-answer", detail };
  } finally {
    connection.discard();
  }
}
