/** Tries the logins that a failover needs, on new connections. Spec: REACH-4 */
import type { ProblemReport, ReachFinding } from "#shared/domain/messages.ts";
import { problemReport, refusedStreamReport } from "../../engine.ts";
import { withLoginOrigin } from "../../replication-login.ts";
import { getErrorMessage } from "../../requirements.ts";
import { buildGrantRemedy, findMissingPrivileges, REPLICATION_PRIVILEGE } from "../check.ts";
import {
  type ConnectionTarget,
  getErrorCode,
  isServerError,
  type QueryFn,
  ServerConnection,
} from "../connection/connection.ts";
import type { BinlogOptions } from "../options.ts";
import { PLUGIN_NOT_LOADED } from "../replication/login.ts";

/**
 * These errors pass, or have a problem of their own: too many connections, a shutdown, a killed session, a lock, a
 * timeout and `offline_mode`.
 */
const PASSING_ERRORS = new Set<unknown>([1_040, 1_203, 1_053, 1_317, 1_927, 1_205, 1_969, 3_024, 3_032]);

/** `inspect` runs in the same session, and its errors are no refusal. */
export function tryOwnLogin(
  target: ConnectionTarget,
  rights: readonly string[],
  ms: number,
  inspect: (query: QueryFn) => Promise<void>,
): Promise<ReachFinding> {
  const findFault = async (query: QueryFn): Promise<ProblemReport | null> => {
    const missing = await findMissingPrivileges(query, rights);
    await inspect(query).catch(() => {});
    return missing.length === 0
      ? null
      : problemReport("question-refused", `${target.user} lacks ${missing.join(", ")}`);
  };
  return tryLogin(target, ms, findFault, (message) => problemReport("login-refused", message));
}

export function tryReplicaLogin(target: ConnectionTarget, options: BinlogOptions, ms: number): Promise<ReachFinding> {
  const report = (found: string, remedy: string) =>
    withLoginOrigin(refusedStreamReport({ found, remedy }, "account"), options);
  const findFault = async (query: QueryFn): Promise<ProblemReport | null> => {
    const missing = await findMissingPrivileges(query, [REPLICATION_PRIVILEGE]);
    if (missing.length === 0) return null;
    return report(`${target.user} may not replicate`, await buildGrantRemedy(query, missing));
  };
  const remedy = `see on the primary that the account ${target.user} exists, is not locked or at its connection limit, and has the password that ${options.passwordFile ?? "server.password_file"} on ${options.applicationName} has`;
  return tryLogin(target, ms, findFault, (found) => report(found, remedy));
}

async function tryLogin(
  target: ConnectionTarget,
  ms: number,
  findFault: (query: QueryFn) => Promise<ProblemReport | null>,
  describeRefusal: (message: string) => ProblemReport,
): Promise<ReachFinding> {
  using connection = new ServerConnection(target);
  try {
    const refusal = await findFault((sql) => connection.query(sql, ms));
    return { isReached: true, ...(refusal && { refusal }) };
  } catch (error) {
    const hint =
      getErrorCode(error) === PLUGIN_NOT_LOADED ? " (MySQL also says so of an account that does not exist)" : "";
    const message = getErrorMessage(error) + hint;
    const isFileUnreadable = (error as NodeJS.ErrnoException).syscall === "open";
    const isRefused = isServerError(error)
      ? !PASSING_ERRORS.has(getErrorCode(error))
      : isFileUnreadable || /certificate/i.test(message);
    return isRefused ? { isReached: true, refusal: describeRefusal(message) } : { isReached: isServerError(error) };
  }
}
