/** Gathers the facts about a PostgreSQL server: by querying it or, while it is down, from its files. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { ServerConnection, type Row } from "../../../engine/postgres/connection/connection.ts";
import { parseConninfo } from "../../../engine/postgres/connection/conninfo-params.ts";
import { sessionOptions } from "../../../engine/postgres/connection/session-settings.ts";
import { findRunningPostmaster, readLockFileSocket } from "../../../engine/postgres/host/postmaster.ts";
import {
  findSettingValue,
  readSettingsFiles,
  type SettingsFile,
} from "../../../engine/postgres/files/setting-files.ts";
import { isTimeout } from "../../../os/deadline.ts";
import { findOwnerAccount, inferReplicationUser } from "../accounts.ts";
import type { Host } from "../host.ts";
import type { SystemAccount, LocalServer, ServerFacts, ReplicationStream } from "../server.ts";
import { hostPath } from "../../../os/file-changes.ts";

const QUERY_TIMEOUT_MS = 5_000;

export async function gatherPostgresFacts(host: Host, server: LocalServer): Promise<ServerFacts> {
  const account = await findOwnerAccount(host, server.dataDirectory);
  const inFiles = readFactsFromFiles(host, server, account);
  if (server.mainProcess === null) return inFiles;
  const socket = readLockFileSocket(server.dataDirectory) ?? inFiles;
  // If the server refuses the login, only postmaster.pid shows its role.
  const role = findRunningPostmaster(server.dataDirectory)?.status === "standby" ? "replica" : "primary";
  try {
    const [row = {}] = await connectionTo({ ...socket, account }).queryOnce(FACTS_SQL, QUERY_TIMEOUT_MS);
    return { ...inFiles, ...socket, ...parseFactsRow(host, row, { server, account }) };
  } catch (error) {
    return {
      ...inFiles,
      ...socket,
      role,
      queryError: error instanceof Error ? error.message : String(error),
      hasTimedOut: isTimeout(error),
    };
  }
}

/** Connects as the server's own system account if `pg_hba.conf` requires that. The caller must close the connection. */
export function connectionTo({
  socketDirectory,
  port,
  account,
}: Pick<ServerFacts, "socketDirectory" | "port" | "account">): ServerConnection {
  return new ServerConnection({
    host: socketDirectory,
    port,
    user: account.name,
    database: "postgres",
    passwordFile: null,
    applicationName: "rex agent setup",
    account: process.getuid?.() === account.uid ? null : { uid: account.uid, isRequired: false },
    options: () => sessionOptions(null),
  });
}

const FACTS_SQL = `
  SELECT current_setting('config_file') AS config_file, current_setting('hba_file') AS hba_file,
    current_setting('listen_addresses') AS listen_addresses, current_setting('primary_conninfo') AS primary_conninfo,
    pg_is_in_recovery() AS in_recovery,
    (SELECT coalesce(json_agg(json_build_object('role', usename, 'address', host(client_addr), 'port', client_port)), '[]')
      FROM pg_stat_replication WHERE state = 'streaming') AS replicas,
    (SELECT coalesce(json_agg(rolname), '[]') FROM pg_roles WHERE rolreplication AND rolcanlogin AND NOT rolsuper) AS roles,
    (SELECT coalesce(json_agg(name), '[]') FROM (SELECT unnest(user_name) AS name FROM pg_hba_file_rules
      WHERE 'replication' = ANY (database) AND type LIKE 'host%' AND auth_method <> 'reject'
        AND coalesce(address, '') NOT IN ('127.0.0.1', '::1', 'localhost')) rules) AS remote,
    EXISTS (SELECT FROM pg_hba_file_rules WHERE 'replication' = ANY (database) AND type LIKE 'host%'
      AND auth_method IN ('scram-sha-256', 'md5', 'password')) AS asks_password`;

function parseFactsRow(
  host: Host,
  row: Row,
  { server, account }: { server: LocalServer; account: SystemAccount },
): Partial<ServerFacts> {
  const configFile = String(row["config_file"]);
  const replicas = row["replicas"] as ReplicationStream[];
  const roles = row["roles"] as string[];
  return {
    configFile: configFile === join(server.dataDirectory, "postgresql.conf") ? null : configFile,
    listenAddresses: String(row["listen_addresses"]),
    role: row["in_recovery"] === true ? "replica" : "primary",
    replicas,
    ...inferReplicationLogin(host, { conninfo: String(row["primary_conninfo"]), replicas, roles, home: account.home }),
    rules: {
      file: String(row["hba_file"]),
      roles: row["remote"] as string[],
      askPassword: row["asks_password"] === true,
    },
  };
}

function readFactsFromFiles(host: Host, server: LocalServer, account: SystemAccount): ServerFacts {
  const { dataDirectory, starter } = server;
  const packaged =
    starter.kind === "debian" ? `/etc/postgresql/${starter.version}/${starter.cluster}/postgresql.conf` : null;
  const own = join(dataDirectory, "postgresql.conf");
  const file = packaged ?? own;
  const files: SettingsFile[] = [
    ...readSettingsFiles(hostPath(host, file)),
    ...readSettingsFiles(hostPath(host, join(dataDirectory, "postgresql.auto.conf"))),
  ];
  const setting = (name: string, fallback: string): string => findSettingValue(files, name) ?? fallback;
  const [socketDirectory = ""] = setting("unix_socket_directories", "/var/run/postgresql").split(",");
  return {
    port: Number(setting("port", "5432")),
    socketDirectory: socketDirectory.trim(),
    configFile: packaged,
    listenAddresses: setting("listen_addresses", "localhost"),
    account,
    role: "down",
    replicas: [],
    ...inferReplicationLogin(host, {
      conninfo: setting("primary_conninfo", ""),
      replicas: [],
      roles: [],
      home: account.home,
    }),
    rules: null,
    unfit: [],
    queryError: null,
  };
}

/**
 * Infers how the server logs in to a primary, from its `primary_conninfo`, its replicas, and the roles that may
 * replicate.
 */
function inferReplicationLogin(
  host: Host,
  {
    conninfo,
    replicas,
    roles,
    home,
  }: { conninfo: string; replicas: ReplicationStream[]; roles: string[]; home: string | null },
): Pick<ServerFacts, "upstream" | "replicationUser" | "passwordFile"> {
  const params = parseConninfo(conninfo);
  const upstream = params.get("host");
  const usual = home === null ? null : join(home, ".pgpass");
  return {
    upstream: upstream === undefined ? null : { host: upstream, port: Number(params.get("port") ?? 5432) },
    replicationUser: inferReplicationUser({ own: params.get("user"), setting: "primary_conninfo", replicas, roles }),
    passwordFile: params.get("passfile") ?? (usual !== null && existsSync(hostPath(host, usual)) ? usual : null),
  };
}
