/** What a MariaDB server says of itself or, while it is down, what its option files say. */
import { existsSync } from "node:fs";
import { basename, dirname } from "node:path";
import { listeningSocketOf } from "../../../os/sockets.ts";
import { isEnabled, quoted, type Row, ServerConnection, textOf } from "../../binlog/connection/connection.ts";
import { optionsOf as optionsOfAccount, passwordOf } from "../../binlog/connection/option-file.ts";
import { tlsIn } from "../../binlog/connection/tls.ts";
import { socketPathOf } from "../../binlog/options.ts";
import { commonAccountOf } from "../../binlog/replication/acknowledgers.ts";
import { accountOf, accountOfReplicas } from "../../../setup/accounts.ts";
import { passwordsFile, type Host } from "../../../setup/host.ts";
import type { LocalServer, ServerFacts, Stream } from "../../../setup/server.ts";
import { defaultsFileOf, optionsOf, type Options } from "./find.ts";
import { unfitness, withoutTls } from "./requirements.ts";

const QUESTION_MS = 5_000;
const USUAL_SOCKET = "/run/mysqld/mysqld.sock";

export async function factsOf(host: Host, server: LocalServer): Promise<ServerFacts> {
  const options = await optionsOf(host, server);
  const listening = server.mainProcess === null ? null : listeningSocketOf(server.mainProcess);
  const socket = listening ?? options.get("socket") ?? USUAL_SOCKET;
  const inFiles = await factsInFiles(host, server, { options, socket });
  if (server.mainProcess === null) return inFiles;
  const connection = connectionTo(socket, inFiles.passwordFile);
  try {
    const asked = await ask(host, connection, inFiles.passwordFile);
    return { ...inFiles, ...asked, unfit: [...inFiles.unfit, ...asked.unfit] };
  } catch (error) {
    // Whether it accepts writes is unknown, and the worse case counts.
    return { ...inFiles, role: "primary", trouble: error instanceof Error ? error.message : String(error) };
  } finally {
    connection.discard();
  }
}

/** The account that Debian's package lets in by its Unix account, without a password. */
export const ADMINISTRATOR = "root";

/** The caller must close the connection. */
export function connectionTo(socketPath: string, passwordFile: string | null): ServerConnection {
  return new ServerConnection({
    at: { socketPath },
    user: ADMINISTRATOR,
    password: () => passwordOf(passwordFile, ADMINISTRATOR),
  });
}

async function factsInFiles(
  host: Host,
  server: LocalServer,
  { options, socket }: { options: Options; socket: string },
): Promise<ServerFacts> {
  const { dataDirectory } = server;
  const passwords = passwordsFile(host);
  return {
    port: Number(options.get("port") ?? 3306),
    socketDirectory: dirname(socket),
    configFile: defaultsFileOf(host, server),
    account: await accountOf(host, dataDirectory),
    role: "down",
    upstream: null,
    replicas: [],
    replicationUser: null,
    passwordFile: existsSync(passwords) ? passwords : null,
    listenAddresses: options.get("bind-address") ?? "*",
    rules: null,
    unfit: otherSocket(socket),
    trouble: null,
  };
}

/** The agent looks for the socket under Debian's name. */
function otherSocket(socket: string): ServerFacts["unfit"] {
  const wanted = socketPathOf({ socketDirectory: dirname(socket) });
  if (basename(socket) === basename(wanted)) return [];
  const why = `Its Unix socket is ${socket}, and the agent needs one called ${basename(wanted)}. Write this to its option files in place of the old name, then restart the server`;
  return [{ why, lines: ["[mariadbd]", `socket = ${wanted}`, "[client]", `socket = ${wanted}`] }];
}

const FACTS_SQL = `
  SELECT @@global.read_only AS read_only, @@global.port AS port, @@version AS version,
    COALESCE(@@global.bind_address, '*') AS bind_address, @@global.log_bin AS log_bin,
    @@global.log_slave_updates AS log_slave_updates, @@global.binlog_format AS binlog_format,
    @@global.gtid_strict_mode AS gtid_strict_mode, @@global.sync_binlog AS sync_binlog,
    @@global.innodb_flush_log_at_trx_commit AS innodb_flush_log_at_trx_commit,
    @@global.skip_name_resolve AS skip_name_resolve, @@global.max_connect_errors AS max_connect_errors,
    (SELECT variable_value FROM information_schema.global_variables WHERE variable_name = 'WSREP_ON') AS wsrep_on`;

const REPLICAS_SQL = "SELECT user, host FROM information_schema.processlist WHERE command = 'Binlog Dump'";

/** Accounts that may replicate, and are no administrator's. */
const ROLES_SQL = `
  SELECT DISTINCT SUBSTRING_INDEX(grantee, '@', 1) AS name FROM information_schema.user_privileges
  WHERE privilege_type = 'REPLICATION SLAVE' AND grantee NOT IN
    (SELECT grantee FROM information_schema.user_privileges WHERE privilege_type = 'SUPER')`;

/** A row if the account may log in with TLS alone. */
const TLS_SQL = (user: string) =>
  `SELECT user FROM mysql.global_priv WHERE user = ${quoted(user)} AND JSON_VALUE(priv, '$.ssl_type') > 0 LIMIT 1`;

async function ask(
  host: Host,
  connection: ServerConnection,
  passwordFile: string | null,
): Promise<Partial<ServerFacts> & Pick<ServerFacts, "unfit">> {
  const facts = await connection.askOne(FACTS_SQL, QUESTION_MS);
  const [slave] = await connection.ask("SHOW SLAVE STATUS", QUESTION_MS);
  const accounts = (await connection.ask(ROLES_SQL, QUESTION_MS)).map(({ name }) => textOf(name).replaceAll("'", ""));
  const common = (name: string) => commonAccountOf(name, accounts);
  const replicas = (await connection.ask(REPLICAS_SQL, QUESTION_MS)).map((row) => streamOf(row, common));
  const roles = [...new Set(accounts.map(common))];
  const own = common(textOf(slave?.["Master_User"])) || undefined;
  const replicationUser = accountOfReplicas({ own, setting: "CHANGE MASTER", replicas, roles });
  const user = replicationUser?.name ?? "";
  const [bound] = await connection.ask(TLS_SQL(user), QUESTION_MS);
  const hasTls = tlsIn(optionsOfAccount(passwordFile, user)) !== null;
  const tls = hasTls
    ? []
    : withoutTls(host, user, { slave, version: textOf(facts["version"]), isRequired: bound !== undefined });
  return {
    port: Number(facts["port"]),
    listenAddresses: textOf(facts["bind_address"]),
    role: isEnabled(facts["read_only"]) ? "replica" : "primary",
    upstream: slave ? { host: textOf(slave["Master_Host"]), port: Number(slave["Master_Port"]) } : null,
    replicas,
    replicationUser,
    unfit: [...unfitness(facts, slave), ...tls],
  };
}

/** `host` is an address and a port. */
function streamOf({ user, host }: Row, common: (name: string) => string): Stream {
  const [, address = null, port = "0"] = /^(.*):(\d+)$/.exec(textOf(host)) ?? [];
  return { role: common(textOf(user)), address, port: Number(port) };
}
