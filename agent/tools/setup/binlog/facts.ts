/** Gathers the facts about a MariaDB or MySQL server: by querying it or, while it is down, from its option files. */
import { existsSync } from "node:fs";
import { basename, dirname, resolve } from "node:path";
import { listeningSocketsOf } from "../../../os/sockets.ts";
import { isEnabled, quoted, type Row, textOf } from "../../../engine/binlog/connection/connection.ts";
import { optionsOf as optionsOfAccount } from "../../../engine/binlog/connection/option-file.ts";
import { tlsIn } from "../../../engine/binlog/connection/tls.ts";
import { USUAL_SOCKET } from "../../../engine/binlog/options.ts";
import { commonAccountOf } from "../../../engine/binlog/replication/acknowledgers.ts";
import { replicaStatus } from "../../../engine/binlog/replication/status.ts";
import { isTimeout } from "../../../os/deadline.ts";
import { accountOf, accountOfReplicas } from "../accounts.ts";
import { passwordsFile, type Host } from "../host.ts";
import type { LocalServer, ServerFacts, Stream } from "../server.ts";
import { ask, variablesOf } from "./administrator.ts";
import type { SetupDialect } from "./dialect.ts";
import { defaultsFileOf, optionsOf, type Options } from "./find.ts";
import { unfitness, unsupported, withoutTls } from "./requirements.ts";

export async function factsOf(dialect: SetupDialect, host: Host, server: LocalServer): Promise<ServerFacts> {
  const options = await optionsOf(dialect, host, server);
  const socket = socketOf(server, options);
  const passwords = passwordsFile(host);
  const inFiles: ServerFacts = {
    port: Number(options.get("port") ?? 3306),
    socketDirectory: dirname(socket),
    ...(basename(socket) !== USUAL_SOCKET && { socketName: basename(socket) }),
    configFile: defaultsFileOf(dialect, host, server),
    account: await accountOf(host, server.dataDirectory),
    role: "down",
    upstream: null,
    replicas: [],
    replicationUser: null,
    passwordFile: existsSync(passwords) ? passwords : null,
    listenAddresses: options.get("bind-address") ?? "*",
    rules: null,
    unfit: [],
    trouble: null,
  };
  if (server.mainProcess === null) return inFiles;
  try {
    return { ...inFiles, ...(await asked(dialect, host, inFiles)) };
  } catch (error) {
    // It is unknown whether the server accepts writes, so assume the worse case, that it does.
    return {
      ...inFiles,
      role: "primary",
      trouble: error instanceof Error ? error.message : String(error),
      hasTimedOut: isTimeout(error),
    };
  }
}

/**
 * Prefers the socket on which the running server really listens, because the option files may have changed since its
 * start. MySQL's second socket, for the X protocol, is ignored.
 */
function socketOf({ mainProcess, dataDirectory }: LocalServer, options: Options): string {
  const named = options.get("socket") ?? `/run/mysqld/${USUAL_SOCKET}`;
  const listening = mainProcess === null ? [] : listeningSocketsOf(mainProcess);
  const classic = listening.filter((path) => path !== options.get("mysqlx-socket") && basename(path) !== "mysqlx.sock");
  return resolve(dataDirectory, classic.includes(named) ? named : (classic[0] ?? named));
}

const REPLICAS_SQL =
  "SELECT user AS user, host AS host FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'";

/** Lists the accounts that may replicate and are not administrators. */
const ROLES_SQL = `
  SELECT DISTINCT SUBSTRING_INDEX(grantee, '@', 1) AS name FROM information_schema.user_privileges
  WHERE privilege_type = 'REPLICATION SLAVE' AND grantee NOT IN
    (SELECT grantee FROM information_schema.user_privileges WHERE privilege_type = 'SUPER')`;

async function asked(dialect: SetupDialect, host: Host, facts: ServerFacts): Promise<Partial<ServerFacts>> {
  const variables = await variablesOf(facts);
  const running = {
    port: Number(variables["port"]),
    listenAddresses: variables["bind_address"] || "*",
    role: isEnabled(variables["read_only"]) ? "replica" : "primary",
  } as const;
  // An unsupported server may not understand the following statements.
  const refusal = unsupported(dialect, variables);
  if (refusal !== null) return { ...running, unfit: [refusal] };
  const replica = await replicaStatus((sql) => ask(facts, sql));
  const accounts = (await ask(facts, ROLES_SQL)).map(({ name }) => textOf(name).replaceAll("'", ""));
  const common = (name: string) => commonAccountOf(name, accounts);
  const replicas = (await ask(facts, REPLICAS_SQL)).map((row) => streamOf(row, common));
  const roles = [...new Set(accounts.map(common))];
  const own = common(textOf(replica?.["Master_User"])) || undefined;
  const replicationUser = accountOfReplicas({ own, setting: "replication settings", replicas, roles });
  const user = replicationUser?.name ?? "";
  const { table, needsTls } = dialect.accounts;
  const bound = await ask(facts, `SELECT 1 FROM ${table} WHERE user = ${quoted(user)} AND ${needsTls}`);
  const hasTls = tlsIn(optionsOfAccount(facts.passwordFile, user)) !== null;
  const tls = hasTls
    ? []
    : withoutTls(host, user, { replica, version: variables["version"] ?? "", isRequired: bound.length > 0 });
  return {
    ...running,
    upstream: replica ? { host: textOf(replica["Master_Host"]), port: Number(replica["Master_Port"]) } : null,
    replicas,
    replicationUser,
    unfit: [...unfitness(dialect, facts, { variables, replica }), ...tls],
  };
}

/** Converts a row of the process list, whose `host` column has the form `address:port`. */
function streamOf({ user, host }: Row, common: (name: string) => string): Stream {
  const [, address = null, port = "0"] = /^(.*):(\d+)$/.exec(textOf(host)) ?? [];
  return { role: common(textOf(user)), address, port: Number(port) };
}
