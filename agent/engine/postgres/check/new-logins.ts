/** Tries the logins that a failover needs, on new connections. Spec: REACH-4 */
import { problemReport, refusedStreamReport } from "../../engine.ts";
import { withLoginOrigin } from "../../replication-login.ts";
import { explainLoginError } from "./remedies.ts";
import { type ConnectionTarget, getErrorCode, isServerError, ServerConnection } from "../connection/connection.ts";
import type { PostgresOptions } from "../options.ts";
import { diagnoseRefusal } from "../probe/problems.ts";
import type { ReachFinding } from "#shared/domain/messages.ts";

export async function tryOwnLogin(target: ConnectionTarget, dataDirectory: string, ms: number): Promise<ReachFinding> {
  const connection = new ServerConnection(target);
  try {
    const [row] = await connection.queryWithin("SHOW is_superuser", ms);
    if (row?.["is_superuser"] === "on") return { isReached: true };
    return { isReached: true, refusal: problemReport("question-refused", `${target.user} is no superuser`) };
  } catch (error) {
    const refusal = diagnoseRefusal(error, { ...target, hbaFile: null }, dataDirectory);
    // A lack of connections passes, and has a problem of its own.
    return { isReached: refusal !== null, ...(refusal?.code === "login-refused" && { refusal }) };
  } finally {
    connection.logOut();
  }
}

export async function tryReplicaLogin(
  target: ConnectionTarget & { member: string },
  options: PostgresOptions,
  ms: number,
): Promise<ReachFinding> {
  const connection = new ServerConnection(target);
  try {
    await connection.queryWithin("IDENTIFY_SYSTEM", ms);
    return { isReached: true };
  } catch (error) {
    const finding = explainLoginError(error, target, options);
    if (finding.level !== "fail") return { isReached: isServerError(error) };
    const refusal = refusedStreamReport(finding, findCause(getErrorCode(error), finding.found));
    return { isReached: true, refusal: withLoginOrigin(refusal, options) };
  } finally {
    connection.logOut();
  }
}

function findCause(sqlState: string, message: string): Parameters<typeof refusedStreamReport>[1] {
  if (message.includes("pg_hba.conf")) return "rule";
  return /^(?:28|42501)/.test(sqlState) || /password|for role/.test(message) ? "account" : "other";
}
