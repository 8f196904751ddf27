/** Plans the changes that a MariaDB or MySQL server needs so that any member can replicate from any other. */
import { ENGINES } from "#shared/domain/engines.ts";
import { buildStreamName } from "#shared/domain/host-replacement.ts";
import { putBlock } from "../../../os/file-blocks.ts";
import { restartOrAsk, timeoutError } from "../changes.ts";
import { passwordsFile, type Host } from "../host.ts";
import type { Arranged, Arrangement, FoundServer, ListenLine, ServerFacts, Software } from "../server.ts";
import { isEmptyDirectory } from "../unit-files.ts";
import { isEnabled } from "../../../engine/binlog/connection/connection.ts";
import { replicaServerId } from "../../../engine/binlog/replication/server-id.ts";
import { replicaStatus } from "../../../engine/binlog/replication/status.ts";
import { loggingSettings } from "../../../engine/binlog/settings.ts";
import { makeAccount } from "./account.ts";
import { queryAsAdmin, queryGlobalVariables } from "./administrator.ts";
import type { SetupDialect, GlobalVariables } from "./dialect.ts";
import { ManagedOptionFile } from "../../../engine/binlog/config/own-options.ts";
import { listensOnlyLocally, liveChanges, liveSettings, unsupported } from "./requirements.ts";
import { LOGIN_BLOCK } from "../../../engine/replication-login.ts";
import { SetupError, type Change } from "../../../os/file-changes.ts";
import { isLoopbackAddress } from "../../../os/networks.ts";
import { readInstalledVersion, readServerOptions } from "./find.ts";
import { formatTasks } from "../tasks.ts";
import { chooseListening, chooseNetworks } from "../listening.ts";

/** The accounts that the servers and their packages create. */
const BUILT_IN_ACCOUNTS =
  "'', 'root', 'mysql', 'mariadb.sys', 'PUBLIC', 'mysql.sys', 'mysql.session', 'mysql.infoschema', 'debian-sys-maint'";

const USAGE_SQL = (accounts: string): string => `
  SELECT (SELECT COUNT(*) FROM information_schema.processlist WHERE id <> CONNECTION_ID() AND user NOT IN ('system user', 'event_scheduler')
      AND NOT (user = 'root' AND host = 'localhost')) AS sessions,
    (SELECT COUNT(*) FROM ${accounts} WHERE user NOT IN (${BUILT_IN_ACCOUNTS}) AND user NOT LIKE 'interrex%') AS accounts,
    (SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name NOT IN ('mysql', 'sys', 'test', 'information_schema', 'performance_schema'))
      + (SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'test') AS objects`;

type ServerUsage = Record<"sessions" | "accounts" | "objects", number>;

/**
 * Counts the sessions, accounts and objects beyond those of a fresh installation. Returns null if the server is down.
 */
export async function queryUsage(dialect: SetupDialect, { server, facts }: FoundServer): Promise<ServerUsage | null> {
  if (facts.role === "down") return null;
  if (facts.hasTimedOut) throw timeoutError(server.name);
  if (facts.queryError !== null)
    throw new SetupError([
      `${ENGINES[dialect.engine].title} does not let root in: ${facts.queryError}`,
      "Write its password to /etc/interrex/passwords, mode 600: the lines [root] and password = PASSWORD",
    ]);
  const [{ sessions, accounts, objects } = {}] = await queryAsAdmin(facts, USAGE_SQL(dialect.accounts.table));
  return { sessions: Number(sessions), accounts: Number(accounts), objects: Number(objects) };
}

export async function isUnused(dialect: SetupDialect, host: Host, found: FoundServer): Promise<boolean> {
  if (isEmptyDirectory(host, found.server.dataDirectory)) return true;
  const usage = await queryUsage(dialect, found);
  return usage !== null && Object.values(usage).every((count) => count === 0);
}

export async function arrange(
  dialect: SetupDialect,
  host: Host,
  found: FoundServer,
  wanted: Arrangement,
): Promise<Arranged> {
  const { server, facts } = found;
  const { member, streamTag, isCopied } = wanted;
  const usage = await queryUsage(dialect, found);
  const variables = usage === null ? null : await queryGlobalVariables(facts);
  assertSupported(dialect, variables, isCopied);
  const own = await dialect.arrange(host, { facts, variables }, wanted);
  const missing = loggingSettings(dialect.engine).filter(({ name }) => !isEnabled(variables?.[name]));
  const lines = [
    ...missing.map(({ name, wanted: value }) => `${name} = ${value}`),
    ...(isCopied || !isEnabled(variables?.["log_bin"])
      ? [`server_id = ${computeServerId(dialect, member, streamTag)}`]
      : []),
    ...(listensOnlyLocally(facts) ? [await buildListenLine(dialect, host, found, wanted.address)] : []),
    ...own.afterRestart,
  ];
  const changes = writeOptions(dialect, openOptionFile(dialect, host, facts), lines, own.others);
  const restart =
    isCopied || lines.length === 0 ? { changes: [], tasks: [] } : restartOrAsk(host, server, usage?.sessions === 0);
  if (restart.tasks.length > 0) return { changes, tasks: restart.tasks, options: {}, awaitsRestart: true };
  if (variables !== null && !isCopied && lines.length === 0)
    changes.push(...(await planLiveChanges(dialect, facts, variables)));
  const login = await arrangeLogin(dialect, host, found, wanted);
  return {
    changes: [...changes, ...restart.changes, ...own.changes, ...login.changes],
    tasks: own.tasks,
    options: { rebuild: "clone", ...login.options },
  };
}

/**
 * The server ID is derived from the member's name. On MariaDB a replacement host also includes its tag (`streamTag`),
 * so that its ID differs from the old host's. The old host may still be replicating, and of two replicas with one ID,
 * MariaDB disconnects the older. On MySQL both hosts get the same ID, whose acknowledgements MySQL counts only once.
 */
function computeServerId({ engine }: SetupDialect, member: string, streamTag: string | undefined): number {
  return replicaServerId(1, engine === "mariadb" ? buildStreamName(member, streamTag) : member);
}

/** MariaDB takes a list of addresses only from 10.11 on. */
async function buildListenLine(
  dialect: SetupDialect,
  host: Host,
  { server }: FoundServer,
  address: string,
): Promise<string> {
  const takesList =
    dialect.engine === "mysql" || !/^10\.(?:\d|10)\./.test(await readInstalledVersion(dialect, host, server));
  return `bind-address = ${(takesList && (await chooseListening(host, address))?.replace("localhost", "127.0.0.1")) || "0.0.0.0"}`;
}

export function locateListenLine(dialect: SetupDialect, host: Host, { facts }: FoundServer): ListenLine | null {
  const file = openOptionFile(dialect, host, facts);
  const line = file.settings.findLast((each) => each.startsWith("bind-address"));
  const replace = (next: string) =>
    putOptions(
      dialect,
      file,
      file.settings.map((each) => (each === line ? next : each)),
    );
  return line === undefined ? null : { path: file.path, line, replace };
}

function openOptionFile(dialect: SetupDialect, host: Host, facts: ServerFacts): ManagedOptionFile {
  return new ManagedOptionFile(host, facts.configFile, { file: dialect.replicationFile, title: "replication" });
}

function writeOptions(dialect: SetupDialect, file: ManagedOptionFile, lines: string[], others: string[]): Change[] {
  const live = liveSettings(dialect).map(({ line }) => line);
  // Keep the lines that an interrupted setup has written. They may be in effect by now, and so no longer appear to be
  // missing.
  return putOptions(dialect, file, [...new Set([...file.settings, ...lines, ...live, ...others])]);
}

function putOptions(dialect: SetupDialect, file: ManagedOptionFile, settings: string[]): Change[] {
  const header = "# Written by `rex agent setup --join`. Replication needs it, also without Interrex.";
  return file.put([header, `[${dialect.program}]`, ...settings], { what: `write ${file.path}`, details: settings });
}

/** The running server may still have the lost options, so the other option files show what is missing. Spec: FOUND-15 */
export async function repairOptions(
  dialect: SetupDialect,
  ...[host, { server, facts }, { table, view }]: Parameters<Software["repairFiles"]>
): Promise<Change[]> {
  const file = openOptionFile(dialect, host, facts);
  if (file.settings.length > 0) return [];
  const options = await readServerOptions(dialect, host, server);
  const own = await dialect.arrange(host, { facts, variables: null }, { isPrimary: false, isCopied: false });
  // MySQL logs by default, and naming its binary log would start another one.
  const logging = dialect.engine === "mysql" ? [] : loggingSettings(dialect.engine);
  const isLocal = listensOnlyLocally({ ...facts, listenAddresses: options.get("bind-address") ?? "*" });
  const lines = [
    ...logging
      .filter(({ name }) => !options.has(name.replaceAll("_", "-")))
      .map(({ name, wanted }) => `${name} = ${wanted}`),
    ...(view && !options.has("server-id")
      ? [`server_id = ${computeServerId(dialect, view.host, view.streamTag)}`]
      : []),
    ...(isLocal && !isLoopbackAddress(String(table["host"]))
      ? [await buildListenLine(dialect, host, { server, facts }, String(table["host"]))]
      : []),
    ...own.afterRestart,
  ];
  return writeOptions(dialect, file, lines, own.others);
}

async function planLiveChanges(
  dialect: SetupDialect,
  facts: ServerFacts,
  variables: GlobalVariables,
): Promise<Change[]> {
  const { statements } = liveChanges(dialect, {
    variables,
    replica: await replicaStatus((sql) => queryAsAdmin(facts, sql)),
  });
  if (statements.length === 0) return [];
  const apply = async (): Promise<void> => void (await queryAsAdmin(facts, ...statements));
  return [{ what: "give the running server these settings: no session is interrupted", details: [], apply }];
}

function assertSupported(dialect: SetupDialect, variables: GlobalVariables | null, isCopied: boolean): void {
  const { title } = ENGINES[dialect.engine];
  if (variables === null && !isCopied)
    throw new SetupError([`${title} is down: start it, then run this command again`]);
  const refusal = variables && unsupported(dialect, variables);
  if (refusal) throw new SetupError([`${title} cannot be taken over. Nothing was changed.`, ...formatTasks([refusal])]);
}

export function storePassword({ file, name, password }: Parameters<Software["storePassword"]>[2]): Change[] {
  const lines = [`[${name}]`, `password = ${password}`];
  return putBlock(file, { title: LOGIN_BLOCK, lines, place: "last", isSecret: true }, { uid: 0, gid: 0, mode: 0o600 });
}

async function arrangeLogin(
  dialect: SetupDialect,
  host: Host,
  { facts }: FoundServer,
  { login, isPrimary, allow, address }: Arrangement,
): Promise<Omit<Arranged, "tasks">> {
  if (login === null) return { changes: [], options: {} };
  const [name, password] = [login.name, dialect.derivePassword(login.password)];
  return {
    changes: [
      ...storePassword({ file: passwordsFile(host), name, password }),
      ...(isPrimary
        ? await makeAccount(dialect, facts, { name, password, allow: chooseNetworks(host, allow, address) })
        : []),
    ],
    options: { replicationUser: name, passwordFile: passwordsFile(host) },
  };
}
