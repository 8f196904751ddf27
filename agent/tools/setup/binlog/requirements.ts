/** Explains why a MariaDB or MySQL server cannot be taken over as it is, with the commands and options that fix it. */
import { ENGINES } from "#shared/domain/engines.ts";
import { readPassword } from "../../../engine/binlog/connection/option-file.ts";
import { isEnabled, type Row } from "../../../engine/binlog/connection/connection.ts";
import { loggingSettings, listRequiredSettings } from "../../../engine/binlog/settings.ts";
import { formatReplicaTlsLines } from "../../../engine/binlog/replication/tls-clause.ts";
import { evaluateVariables } from "../../../engine/binlog/support.ts";
import { timeoutError } from "../changes.ts";
import { passwordsFile, type Host } from "../host.ts";
import type { FoundServer, ServerFacts } from "../server.ts";
import { isEmptyDirectory } from "../unit-files.ts";
import { formatClientCommand } from "./administrator.ts";
import type { SetupDialect, GlobalVariables } from "./dialect.ts";
import { isLoopbackAddress } from "../../../os/networks.ts";
import { type Task, unfitError } from "../tasks.ts";
import { type EngineCheck, formatFinding } from "../../../engine/requirements.ts";

/** Returns why this server cannot be managed whatever its settings, or null if it is supported. */
export function unsupported(dialect: SetupDialect, variables: GlobalVariables): Task | null {
  const { level, found, remedy } = evaluateVariables(dialect.checks.needs, variables);
  if (level !== "fail") return null;
  return { why: remedy === undefined ? found : `version: ${found}: ${remedy}`, lines: [] };
}

/** Lists what the operator must change first. `replica` is the server's row of SHOW REPLICA STATUS. */
export function findBinlogBlockers(
  dialect: SetupDialect,
  facts: ServerFacts,
  { variables, replica }: { variables: GlobalVariables; replica: Row | undefined },
): Task[] {
  const formatCommand = (sql: string): string => formatClientCommand(dialect, facts, sql);
  const receiving = replica?.["Slave_IO_Running"] === "No" ? undefined : replica;
  const tasks = [
    ...liveChangeTasks(dialect, { variables, replica }, formatCommand),
    ...restartTasks(dialect, variables),
  ];
  if (receiving && !isEnabled(variables["read_only"])) {
    const why = `It replicates from ${String(receiving["Master_Host"])} and accepts writes, like a second primary. If no application writes on it, run`;
    tasks.push({ why, lines: [formatCommand("SET GLOBAL read_only = 1")] });
  }
  return [...tasks, ...dialect.findBlockers({ variables, replica: receiving }, formatCommand)];
}

/**
 * Lists the required settings that can be changed at runtime, in a form that suits both SET GLOBAL and option files.
 * With `current`, only those whose value is wrong are listed.
 */
export function liveSettings({ engine }: SetupDialect, current?: GlobalVariables): { name: string; line: string }[] {
  return listRequiredSettings(engine)
    .filter(({ name, setup, isBroken }) => setup === "live" && (!current || isBroken(current[name] ?? "", current)))
    .map(({ name, wanted }) => ({ name, line: `${name} = ${/^\d/.test(wanted) ? wanted : `'${wanted}'`}` }));
}

/** Returns the settings that are wrong and can be changed at runtime, and the statements that change them. */
export function liveChanges(
  dialect: SetupDialect,
  { variables, replica }: { variables: GlobalVariables; replica: Row | undefined },
): { names: string[]; statements: string[] } {
  const wrong = liveSettings(dialect, variables);
  const names = wrong.map(({ name }) => name);
  const set = `SET GLOBAL ${wrong.map(({ line }) => line).join(", ")}`;
  const mustPause =
    replica?.["Slave_SQL_Running"] === "Yes" && names.some((name) => dialect.notWhileApplying.includes(name));
  const statements = mustPause ? ["STOP REPLICA SQL_THREAD", set, "START REPLICA SQL_THREAD"] : [set];
  return { names, statements: names.length === 0 ? [] : statements };
}

function liveChangeTasks(
  dialect: SetupDialect,
  server: { variables: GlobalVariables; replica: Row | undefined },
  formatCommand: (sql: string) => string,
): Task[] {
  const { names, statements } = liveChanges(dialect, server);
  if (names.length === 0) return [];
  const found = names.map((name) => `${name} is ${server.variables[name]}`).join(", ");
  const why = `${found}. A failover needs other values. This interrupts nobody, and Interrex keeps them at later starts`;
  return [{ why, lines: [formatCommand(statements.join("; "))] }];
}

function restartTasks({ engine, program }: SetupDialect, variables: GlobalVariables): Task[] {
  const missing = loggingSettings(engine).filter(({ name }) => !isEnabled(variables[name]));
  if (missing.length === 0) return [];
  const why = `${missing.map(({ name }) => name).join(" and ")} must be on. Write this to an option file, then restart the server`;
  return [{ why, lines: [`[${program}]`, ...missing.map(({ name, wanted }) => `${name} = ${wanted}`)] }];
}

/** Whether the server listens only on local addresses. */
export function listensOnlyLocally({ listenAddresses }: ServerFacts): boolean {
  return listenAddresses.split(",").every((address) => isLoopbackAddress(address.trim()));
}

/**
 * Asks the operator for TLS options if replicas use TLS. `isRequired` says whether the replication account requires it.
 */
export function missingTlsTasks(
  host: Host,
  user: string,
  { replica, version, isRequired }: { replica: Row | undefined; version: string; isRequired: boolean },
): Task[] {
  const lines = formatReplicaTlsLines(replica, version);
  if (lines.length === 0 && !isRequired) return [];
  const why = `Replicas log in with TLS. After a failover this server must do so, too: add this to ${passwordsFile(host)}`;
  const usual = ["ssl-ca = /etc/mysql/tls/ca.pem", "ssl-verify-server-cert = 1"];
  return [{ why, lines: [`[${user}]`, ...(lines.length > 0 ? lines : usual)] }];
}

/** Throws a SetupError that lists all problems at once. An empty data directory always passes. */
export function assertManageable(
  dialect: SetupDialect,
  host: Host,
  found: FoundServer,
  checks: readonly EngineCheck[],
): void {
  const { server, facts } = found;
  if (isEmptyDirectory(host, server.dataDirectory)) return;
  if (facts.hasTimedOut) throw timeoutError(server.name);
  const tasks =
    facts.role === "down"
      ? [serverDownTask(found)]
      : facts.queryError === null
        ? listBlockers(dialect, host, found, checks)
        : [...facts.unfit, rootLoginTask(host, facts)];
  if (tasks.length > 0) throw unfitError(`${ENGINES[dialect.engine].title} ${server.name}`, tasks);
}

function serverDownTask({ server: { starter } }: FoundServer): Task {
  const why = "It is down, so setup cannot inspect it. Start it first";
  return { why, lines: starter.kind === "nobody" ? [] : [`systemctl start ${starter.unit}`] };
}

function rootLoginTask(host: Host, { queryError }: ServerFacts): Task {
  const why = `It does not let root in over its Unix socket (${queryError}). If root has a password there, write it to ${passwordsFile(host)}, for root alone (mode 600)`;
  return { why, lines: ["[root]", "password = PASSWORD"] };
}

function listBlockers(dialect: SetupDialect, host: Host, found: FoundServer, checks: readonly EngineCheck[]): Task[] {
  const { facts } = found;
  // The agent's `version` check fails if the server lacks a statement that the agent needs. Setup does not test that
  // itself, so it is not in `facts.unfit`.
  const isStatementMissing = ({ code, ok }: EngineCheck) => code === "version" && !ok && facts.unfit.length === 0;
  const failed = checks.filter(
    (check) => (check.setup === "stops" && check.level !== "ok") || isStatementMissing(check),
  );
  // Setup has reached the server over its socket. If the agent's check could not, the cause is a problem that
  // `facts.unfit` already lists, so that failure is left out.
  const others = facts.unfit.length > 0 ? failed.filter(({ code }) => code !== "server-answers") : failed;
  return [
    ...facts.unfit,
    ...others.map((check) => ({ why: `${check.name}: ${formatFinding(check)}`, lines: [] })),
    ...replicationLoginTasks(dialect, host, found, checks),
  ];
}

/**
 * Checks the replication account. After a failover, replicas must be able to log in to this server, and this server to
 * another.
 */
function replicationLoginTasks(
  dialect: SetupDialect,
  host: Host,
  { facts }: FoundServer,
  checks: readonly EngineCheck[],
): Task[] {
  const check = checks.find(({ code }) => code === "replication-account");
  if (check === undefined || check.ok) return [];
  const user = facts.replicationUser?.name;
  if (user === undefined) {
    const why = "It has no account for replication alone. Create one on the primary, with a password of your own";
    return [
      {
        why,
        lines: [
          "CREATE USER replicator@'%' IDENTIFIED BY 'PASSWORD';",
          `GRANT ${["REPLICATION SLAVE", ...dialect.checks.copyRights].join(", ")} ON *.* TO replicator@'%';`,
        ],
      },
    ];
  }
  if (facts.passwordFile === null || readPassword(facts.passwordFile, user) === "") {
    const why = `When another host is the primary, this server logs in there as ${user}. Write the password to ${passwordsFile(host)}, for root alone (mode 600)`;
    return [{ why, lines: [`[${user}]`, "password = PASSWORD"] }];
  }
  if (listensOnlyLocally(facts)) {
    const why = `The other hosts cannot reach it: it listens on ${facts.listenAddresses} alone. Write this to an option file, then restart the server`;
    return [{ why, lines: [`[${dialect.program}]`, "bind-address = 0.0.0.0"] }];
  }
  // Report the failed check only if no other problem is listed. Such a problem, for example missing TLS options, may
  // have caused the failure.
  return facts.unfit.length > 0 ? [] : [{ why: `replication account: ${formatFinding(check)}`, lines: [] }];
}
