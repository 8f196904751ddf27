/** Explains why the server does not answer the agent, and suggests a remedy. */
import { dirname, join } from "node:path";
import { UNANSWERED } from "#shared/domain/host-check.ts";
import { OutOfTime } from "../../../os/deadline.ts";
import {
  causedBy,
  type Declared,
  failing,
  lineOf,
  messageOf,
  SERVER_TIMED_OUT,
  type EngineCheck,
} from "../../requirements.ts";
import { codeOf } from "../connection/connection.ts";
import { packagedCluster } from "../files/packaging.ts";
import { lockFileSocket, postmasterSeen } from "../host/postmaster.ts";
import type { PostgresOptions } from "../options.ts";
import { ownRule } from "./hba.ts";
import { TRANSACTION_TIMEOUT } from "./settings.ts";

export const SERVER_ANSWERS: Declared = {
  code: "server-answers",
  line: "server answers",
  must: "the server runs, and lets the agent in over its Unix socket",
  sameAs: UNANSWERED,
};

const OTHER_USER = "set server.user to a superuser of this server";
const TIMED_OUT_AT_LOGIN = "25P04";
const REMEDIES: Record<string, string> = {
  EACCES: "run the agent as root or as the server's account",
  "53300": "end some sessions, or raise max_connections",
  "3D000": "set server.database to one that exists",
  "57P03": "wait until it has started, and check again",
  "42501": OTHER_USER,
  [TIMED_OUT_AT_LOGIN]: "raise that setting in the server's files, and reload the server",
};

export async function unanswered(error: unknown, options: PostgresOptions): Promise<EngineCheck> {
  const { socketDirectory, port, dataDirectory } = options;
  const [code, message, socket] = [codeOf(error), messageOf(error), `${socketDirectory} port ${port}`];
  const row = code === TIMED_OUT_AT_LOGIN ? TRANSACTION_TIMEOUT : SERVER_ANSWERS;
  const say = (remedy: string, found = `${socket}: ${[code, message].join(" ").trim()}`) =>
    lineOf(row, causedBy(error, failing(found, remedy)));
  const [postmaster, cluster] = [postmasterSeen(dataDirectory), packagedCluster(dataDirectory)];
  if (postmaster === null) {
    const start = cluster
      ? `pg_ctlcluster ${cluster.version} ${cluster.name} start`
      : `pg_ctl -D ${dataDirectory} start, as the server's account`;
    return say(`${start}, or let its agent do so`, `${socket}: the server is down`);
  }
  if (code === "ENOENT" || code === "ECONNREFUSED") {
    const real = lockFileSocket(dataDirectory);
    if (real === null) return say("set server.port and server.socket_directory to those of the running server");
    return say(`set port = ${real.port} and socket_directory = "${real.socketDirectory}" in [server]`);
  }
  if (error instanceof OutOfTime) return say(SERVER_TIMED_OUT.remedy, SERVER_TIMED_OUT.found);
  // A missing password is reported by the client library, so the error has no SQLSTATE.
  const isLogin = code.startsWith("28") || (code === "" && /password/i.test(message));
  if (!isLogin) return say(REMEDIES[code] ?? "see the server's error log, and check again");
  if (message.includes("does not exist")) return say(OTHER_USER);
  const rules = join(cluster ? dirname(cluster.configFile) : dataDirectory, "pg_hba.conf");
  return say(`${await ownRule(options, rules)}; then kill -HUP ${postmaster.pid}`);
}
