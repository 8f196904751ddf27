/** Gathers the facts about a MariaDB or MySQL server: by querying it or, while it is down, from its option files. */
import { existsSync } from "node:fs";
import { basename, dirname, resolve } from "node:path";
import { listListeningSockets } from "../../../os/sockets.ts";
import { isEnabled, quoteString, type Row, columnText } from "../../../engine/binlog/connection/connection.ts";
import { readAccountOptions as optionsOfAccount } from "../../../engine/binlog/connection/option-file.ts";
import { selectTlsOptions } from "../../../engine/binlog/connection/tls.ts";
import { DEFAULT_SOCKET_NAME } from "../../../engine/binlog/options.ts";
import { findCommonAccount } from "../../../engine/binlog/replication/acknowledgers.ts";
import { replicaStatus } from "../../../engine/binlog/replication/status.ts";
import { isTimeout } from "../../../os/deadline.ts";
import { findOwnerAccount, inferReplicationUser } from "../accounts.ts";
import { passwordsFile, type Host } from "../host.ts";
import type { LocalServer, ServerFacts, ReplicationStream } from "../server.ts";
import { queryAsAdmin, queryGlobalVariables } from "./administrator.ts";
import type { SetupDialect } from "./dialect.ts";
import { findDefaultsFile, readServerOptions, type ServerOptions } from "./find.ts";
import { findBinlogBlockers, unsupported, missingTlsTasks } from "./requirements.ts";

export async function gatherBinlogFacts(dialect: SetupDialect, host: Host, server: LocalServer): Promise<ServerFacts> {
  const options = await readServerOptions(dialect, host, server);
  const socket = findSocket(server, options);
  const passwords = passwordsFile(host);
  const inFiles: ServerFacts = {
    port: Number(options.get("port") ?? 3306),
    socketDirectory: dirname(socket),
    ...(basename(socket) !== DEFAULT_SOCKET_NAME && { socketName: basename(socket) }),
    configFile: findDefaultsFile(dialect, host, server),
    account: await findOwnerAccount(host, server.dataDirectory),
    role: "down",
    upstream: null,
    replicas: [],
    replicationUser: null,
    passwordFile: existsSync(passwords) ? passwords : null,
    listenAddresses: options.get("bind-address") ?? "*",
    rules: null,
    unfit: [],
    queryError: null,
  };
  if (server.mainProcess === null) return inFiles;
  try {
    return { ...inFiles, ...(await queryFacts(dialect, host, inFiles)) };
  } catch (error) {
    // It is unknown whether the server accepts writes, so assume the worse case, that it does.
    return {
      ...inFiles,
      role: "primary",
      queryError: error instanceof Error ? error.message : String(error),
      hasTimedOut: isTimeout(error),
    };
  }
}

/**
 * Prefers the socket on which the running server really listens, because the option files may have changed since its
 * start. MySQL's second socket, for the X protocol, is ignored.
 */
function findSocket({ mainProcess, dataDirectory }: LocalServer, options: ServerOptions): string {
  const named = options.get("socket") ?? `/run/mysqld/${DEFAULT_SOCKET_NAME}`;
  const listening = mainProcess === null ? [] : listListeningSockets(mainProcess);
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

async function queryFacts(dialect: SetupDialect, host: Host, facts: ServerFacts): Promise<Partial<ServerFacts>> {
  const variables = await queryGlobalVariables(facts);
  const running = {
    port: Number(variables["port"]),
    listenAddresses: variables["bind_address"] || "*",
    role: isEnabled(variables["read_only"]) ? "replica" : "primary",
  } as const;
  // Stop here if the server is unsupported, because it may not understand the queries below.
  const refusal = unsupported(dialect, variables);
  if (refusal !== null) return { ...running, unfit: [refusal] };
  const replica = await replicaStatus((sql) => queryAsAdmin(facts, sql));
  const accounts = (await queryAsAdmin(facts, ROLES_SQL)).map(({ name }) => columnText(name).replaceAll("'", ""));
  const toCommonAccount = (name: string) => findCommonAccount(name, accounts);
  const replicas = (await queryAsAdmin(facts, REPLICAS_SQL)).map((row) => parseStream(row, toCommonAccount));
  const roles = [...new Set(accounts.map(toCommonAccount))];
  const own = toCommonAccount(columnText(replica?.["Master_User"])) || undefined;
  const replicationUser = inferReplicationUser({ own, setting: "replication settings", replicas, roles });
  const user = replicationUser?.name ?? "";
  const { table, needsTls } = dialect.accounts;
  const tlsOnlyAccounts = await queryAsAdmin(
    facts,
    `SELECT 1 FROM ${table} WHERE user = ${quoteString(user)} AND ${needsTls}`,
  );
  const hasTls = selectTlsOptions(optionsOfAccount(facts.passwordFile, user)) !== null;
  const tls = hasTls
    ? []
    : missingTlsTasks(host, user, {
        replica,
        version: variables["version"] ?? "",
        isRequired: tlsOnlyAccounts.length > 0,
      });
  return {
    ...running,
    upstream: replica ? { host: columnText(replica["Master_Host"]), port: Number(replica["Master_Port"]) } : null,
    replicas,
    replicationUser,
    unfit: [...findBinlogBlockers(dialect, facts, { variables, replica }), ...tls],
  };
}

/** Converts a row of the process list, whose `host` column has the form `address:port`. */
function parseStream({ user, host }: Row, toCommonAccount: (name: string) => string): ReplicationStream {
  const [, address = null, port = "0"] = /^(.*):(\d+)$/.exec(columnText(host)) ?? [];
  return { role: toCommonAccount(columnText(user)), address, port: Number(port) };
}
