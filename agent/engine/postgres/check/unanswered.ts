/** Why the server does not answer the agent, and the remedy. */
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { OutOfTime } from "../../../os/deadline.ts";
import type { EngineCheck } from "../../engine.ts";
import { failing } from "../../check-result.ts";
import { codeOf } from "../connection/connection.ts";
import type { PostgresOptions } from "../options.ts";
import { packagedCluster } from "../files/packaging.ts";
import { postmasterSeen } from "../host/postmaster.ts";
import { ownRule } from "./hba.ts";

const OTHER_USER = "set server.user to a superuser of this server";

export async function unanswered(error: unknown, options: PostgresOptions): Promise<EngineCheck> {
  const { socketDirectory, port, dataDirectory } = options;
  const postmaster = postmasterSeen(dataDirectory)?.pid ?? null;
  const name = "server answers";
  const socket = `${socketDirectory} port ${port}`;
  if (postmaster === null)
    return failing(name, `${socket}: the server is down`, `${startOf(dataDirectory)}, or let its agent do so`);
  const words = error instanceof Error ? error.message : String(error);
  const found = `${socket}: ${[codeOf(error), words].join(" ").trim()}`;
  switch (codeOf(error)) {
    case "ENOENT":
    case "ECONNREFUSED":
      return failing(name, found, elsewhere(dataDirectory));
    case "EACCES":
      return failing(name, found, "run the agent as root or as the server's account");
    case "53300":
      return failing(name, found, "end some sessions, or raise max_connections");
    case "3D000":
      return failing(name, found, "set server.database to one that exists");
    case "25P04":
      return failing("transaction_timeout", found, "raise that setting in the server's files, and reload the server");
    case "57P03":
      return failing(name, found, "wait until it has started, and check again");
    case "42501":
      return failing(name, found, OTHER_USER);
    default:
      break;
  }
  if (error instanceof OutOfTime)
    return failing(
      name,
      "the connection timed out",
      "check again; if it stays so, see whether the server is overloaded, or hangs",
    );
  // A missing password is an error of the driver, which has no code.
  const isLogin = codeOf(error).startsWith("28") || (codeOf(error) === "" && /password/i.test(words));
  if (!isLogin) return failing(name, found, "see the server's error log, and check again");
  return failing(name, found, words.includes("does not exist") ? OTHER_USER : await letIn(options, postmaster));
}

function startOf(dataDirectory: string): string {
  const cluster = packagedCluster(dataDirectory);
  if (cluster) return `pg_ctlcluster ${cluster.version} ${cluster.name} start`;
  return `pg_ctl -D ${dataDirectory} start, as the server's account`;
}

/** The fourth and fifth line of the server's own lock file name its port and directory. */
function elsewhere(dataDirectory: string): string {
  const remedy = "set server.port and server.socket_directory to those of the running server";
  try {
    const [, , , port = "", directory = ""] = readFileSync(join(dataDirectory, "postmaster.pid"), "utf8").split("\n");
    return directory === "" ? remedy : `set port = ${port} and socket_directory = "${directory}" in [server]`;
  } catch {
    return remedy;
  }
}

async function letIn(options: PostgresOptions, postmaster: number): Promise<string> {
  const { dataDirectory } = options;
  const cluster = packagedCluster(dataDirectory);
  const rules = join(cluster ? dirname(cluster.configFile) : dataDirectory, "pg_hba.conf");
  return `${await ownRule(options, rules)}; then kill -HUP ${postmaster}`;
}
