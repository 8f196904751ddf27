/** Explains why the server does not answer the agent, and suggests a remedy. */
import { dirname, join } from "node:path";
import { NO_RESPONSE_CODES } from "#shared/domain/host-check.ts";
import { OutOfTime } from "../../../os/deadline.ts";
import {
  causedBy,
  type RequirementInfo,
  failing,
  toEngineCheck,
  getErrorMessage,
  SERVER_TIMED_OUT,
  type EngineCheck,
} from "../../requirements.ts";
import { getErrorCode } from "../connection/connection.ts";
import { findPackagedCluster } from "../files/packaging.ts";
import { readLockFileSocket, tryFindPostmaster } from "../host/postmaster.ts";
import type { PostgresOptions } from "../options.ts";
import { suggestAgentRule } from "./hba.ts";
import { TRANSACTION_TIMEOUT } from "./settings.ts";

export const SERVER_ANSWERS: RequirementInfo = {
  code: "server-answers",
  line: "server answers",
  must: "the server runs, and lets the agent in over its Unix socket",
  sameAs: NO_RESPONSE_CODES,
};

const USE_SUPERUSER = "set server.user to a superuser of this server";
const TIMED_OUT_AT_LOGIN = "25P04";
const REMEDIES: Record<string, string> = {
  EACCES: "run the agent as root or as the server's account",
  "53300": "end some sessions, or raise max_connections",
  "3D000": "set server.database to one that exists",
  "57P03": "wait until it has started, and check again",
  "42501": USE_SUPERUSER,
  [TIMED_OUT_AT_LOGIN]: "raise that setting in the server's files, and reload the server",
};

export async function explainConnectionError(error: unknown, options: PostgresOptions): Promise<EngineCheck> {
  const { socketDirectory, port, dataDirectory } = options;
  const [code, message, socket] = [getErrorCode(error), getErrorMessage(error), `${socketDirectory} port ${port}`];
  const requirement = code === TIMED_OUT_AT_LOGIN ? TRANSACTION_TIMEOUT : SERVER_ANSWERS;
  const fail = (remedy: string, found = `${socket}: ${[code, message].join(" ").trim()}`) =>
    toEngineCheck(requirement, causedBy(error, failing(found, remedy)));
  const [postmaster, cluster] = [tryFindPostmaster(dataDirectory), findPackagedCluster(dataDirectory)];
  if (postmaster === null) {
    const start = cluster
      ? `pg_ctlcluster ${cluster.version} ${cluster.name} start`
      : `pg_ctl -D ${dataDirectory} start, as the server's account`;
    return fail(`${start}, or let its agent do so`, `${socket}: the server is down`);
  }
  if (code === "ENOENT" || code === "ECONNREFUSED") {
    const real = readLockFileSocket(dataDirectory);
    if (real === null) return fail("set server.port and server.socket_directory to those of the running server");
    return fail(`set port = ${real.port} and socket_directory = "${real.socketDirectory}" in [server]`);
  }
  if (error instanceof OutOfTime) return fail(SERVER_TIMED_OUT.remedy, SERVER_TIMED_OUT.found);
  // A missing password is reported by the client library, so the error has no SQLSTATE.
  const isLogin = code.startsWith("28") || (code === "" && /password/i.test(message));
  if (!isLogin) return fail(REMEDIES[code] ?? "see the server's error log, and check again");
  if (message.includes("does not exist"))
    return fail(`if that role was renamed, give it its old name; or ${USE_SUPERUSER}`);
  const hbaFile = join(cluster ? dirname(cluster.configFile) : dataDirectory, "pg_hba.conf");
  return fail(`${await suggestAgentRule(options, hbaFile)}; then kill -HUP ${postmaster.pid}`);
}
