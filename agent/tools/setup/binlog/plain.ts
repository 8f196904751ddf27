/**
 * Lets a MariaDB or MySQL server keep its role after its agent is removed, and verifies that a replica still
 * replicates. Spec: FOUND-12
 */
import { join } from "node:path";
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { Host } from "../host.ts";
import type { FoundServer, ServerFacts } from "../server.ts";
import { isEnabled, quoteString, columnText, type Row } from "../../../engine/binlog/connection/connection.ts";
import { isAcknowledgerSql } from "../../../engine/binlog/replication/acknowledgers.ts";
import { readSemiSyncVariables, setSemiSyncVariables } from "../../../engine/binlog/replication/semi-sync.ts";
import { getChannelName, forChannel, replicaStatus } from "../../../engine/binlog/replication/status.ts";
import { UPSTREAM_CA_FILE } from "../../../engine/binlog/replication/tls-clause.ts";
import { queryAsAdmin, queryGlobalVariables } from "./administrator.ts";
import type { SetupDialect } from "./dialect.ts";
import { ManagedOptionFile } from "../../../engine/binlog/config/own-options.ts";
import { deleteFile, hostPath, SetupError, type Change } from "../../../os/file-changes.ts";
import { NOT_REPLICATING } from "../tasks.ts";
import { isLoginRefused } from "../../../engine/binlog/replication/login.ts";

const POLL_INTERVAL_MS = 200;
const REPLICATION_TIMEOUT_MS = 30_000;

/** The name sorts after the files of the package and of `--join`, so it overrides them. */
const ROLE_FILE = { file: "zy-replication-role.cnf", title: "the role of this server" };

export function deleteRoleFile(host: Host, facts: ServerFacts): Change[] {
  return new ManagedOptionFile(host, facts.configFile, ROLE_FILE).delete();
}

/**
 * Writes the server's current role to an option file, because the operator's own files still describe its role before
 * Interrex. A replica's current `server_id` is written too, because the operator's files often give several members the
 * same ID.
 */
export async function writeRoleFile(dialect: SetupDialect, host: Host, facts: ServerFacts): Promise<Change[]> {
  const isReachable = facts.role !== "down" && facts.queryError === null;
  const isPrimary = isReachable && facts.role === "primary";
  const settings = isPrimary
    ? ["read_only = 0", ...(dialect.engine === "mysql" ? ["super_read_only = 0"] : [])]
    : ["read_only = 1", "event_scheduler = OFF"];
  if (isReachable && !isPrimary) settings.push(`server_id = ${(await queryGlobalVariables(facts))["server_id"]}`);
  const file = new ManagedOptionFile(host, facts.configFile, ROLE_FILE);
  const role = isPrimary ? "the primary" : "a replica";
  const header = `# Written by \`rex agent remove\`: this server is ${role}. Change that here when you promote a replica.`;
  return file.put([header, `[${dialect.program}]`, ...settings], {
    what: `write ${file.path}: it starts as ${role}`,
    details: settings,
  });
}

/**
 * Plans the return to plain replication. Apply the changes only after the agent has exited. `isLast` means that no
 * other agent needs the database `interrex`.
 */
export async function restorePlainReplication(
  dialect: SetupDialect,
  host: Host,
  { server, facts }: FoundServer,
  isLast: boolean,
): Promise<Change[]> {
  if (facts.role === "down" || facts.queryError !== null) return [];
  const replica = facts.role === "replica" ? await replicaStatus((sql) => queryAsAdmin(facts, sql)) : undefined;
  const change = (what: string, apply: () => Promise<unknown>): Change => ({
    what,
    details: [],
    apply: async () => void (await apply()),
  });
  return [
    change("switch semi-synchronous replication off", () =>
      setSemiSyncVariables((sql) => queryAsAdmin(facts, sql), { enabled: "0" }),
    ),
    ...(replica
      ? [change("see that it replicates as a plain replica", () => switchToPlainReplica(dialect, host, facts, replica))]
      : []),
    ...deleteFile(hostPath(host, join(server.dataDirectory, UPSTREAM_CA_FILE))),
    change("drop the members' own accounts, which only agents use", () => dropAccounts(facts)),
    ...(isLast && facts.role === "primary"
      ? [change("drop the database interrex", () => queryAsAdmin(facts, "DROP DATABASE IF EXISTS interrex"))]
      : []),
  ];
}

/**
 * Switches a replica to asynchronous replication, and to the replication account that all members share. Under Interrex
 * a replica may log in with an account of its own, which has the same password. That account serves only to identify
 * the replicas that must acknowledge commits.
 */
async function switchToPlainReplica(
  { engine }: SetupDialect,
  host: Host,
  facts: ServerFacts,
  replica: Row,
): Promise<void> {
  const query = (sql: string) => queryAsAdmin(facts, sql);
  const isRunning = (row: Row | undefined) => row?.["Slave_IO_Running"] === "Yes" && row["Slave_SQL_Running"] === "Yes";
  const common = facts.replicationUser?.name ?? columnText(replica["Master_User"]);
  const acknowledges = (await readSemiSyncVariables(query)).slave_enabled?.value === "1";
  // Without an agent, nobody would update that file, and the primary's next certificate would stop replication.
  const hasAgentCa = columnText(replica["Master_SSL_CA_File"]).endsWith(`/${UPSTREAM_CA_FILE}`);
  if (acknowledges || hasAgentCa || common !== columnText(replica["Master_User"])) {
    const channel = engine === "mysql" && getChannelName(replica) !== "" ? ` ${forChannel(replica)}` : "";
    const [statement, prefix] = engine === "mysql" ? ["REPLICATION SOURCE", "SOURCE"] : ["MASTER", "master"];
    const options = `${prefix}_user = ${quoteString(common)}${hasAgentCa ? `, ${prefix}_ssl_ca = ''` : ""}`;
    await query("STOP REPLICA");
    try {
      await setSemiSyncVariables(query, { slave_enabled: "0" });
      await query(`CHANGE ${statement} TO ${options}${channel}`);
    } finally {
      if (replica["Slave_IO_Running"] !== "No") await query("START REPLICA");
    }
  }
  if (!isRunning(replica)) return host.writeError(NOT_REPLICATING);
  const pollOptions = { everyMs: POLL_INTERVAL_MS, deadline: new Deadline(REPLICATION_TIMEOUT_MS) };
  const row = await until(pollOptions, async () => {
    const status = await replicaStatus(query);
    // A removed member's stream lasts only until it logs in again.
    return status && (isRunning(status) || isLoginRefused(status)) && status;
  });
  if (!row) throw new SetupError(["the server has not begun to replicate again: SHOW REPLICA STATUS says why"]);
  if (!isRunning(row)) host.writeError(NOT_REPLICATING);
}

/**
 * Drops the replication accounts that Interrex has created for individual members, except those that a replica still
 * uses. The statements are not replicated, because each server has its own set of these accounts.
 */
async function dropAccounts(facts: ServerFacts): Promise<void> {
  if (facts.replicationUser === null) return;
  const own = isAcknowledgerSql("user", facts.replicationUser.name);
  const sessions = await queryAsAdmin(facts, "SELECT user AS user FROM information_schema.processlist");
  const inUse = new Set(sessions.map(({ user }) => columnText(user)));
  const rows = await queryAsAdmin(facts, `SELECT user AS user, host AS host FROM mysql.user WHERE ${own}`);
  const drops = rows
    .filter(({ user }) => !inUse.has(columnText(user)))
    .map(({ user, host }) => `DROP USER IF EXISTS ${quoteString(columnText(user))}@${quoteString(columnText(host))}`);
  if (drops.length === 0) return;
  const isSuperReadOnly = isEnabled((await queryGlobalVariables(facts))["super_read_only"]);
  try {
    await queryAsAdmin(
      facts,
      ...(isSuperReadOnly ? ["SET GLOBAL super_read_only = 0"] : []),
      "SET SESSION sql_log_bin = 0",
      ...drops,
    );
  } finally {
    if (isSuperReadOnly) await queryAsAdmin(facts, "SET GLOBAL super_read_only = 1");
  }
}
