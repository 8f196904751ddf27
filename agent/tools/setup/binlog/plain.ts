/**
 * Lets a MariaDB or MySQL server keep its role after its agent is removed, and verifies that a replica still
 * replicates. Spec: FOUND-12
 */
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { Host } from "../host.ts";
import type { FoundServer, ServerFacts } from "../server.ts";
import { isEnabled, quoted, textOf, type Row } from "../../../engine/binlog/connection/connection.ts";
import { isAcknowledgerSql } from "../../../engine/binlog/replication/acknowledgers.ts";
import { readVariables, setVariables } from "../../../engine/binlog/replication/semi-sync.ts";
import { channelOf, forChannel, replicaStatus } from "../../../engine/binlog/replication/status.ts";
import { ask, variablesOf } from "./administrator.ts";
import type { SetupDialect } from "./dialect.ts";
import { OwnOptions } from "../../../engine/binlog/config/own-options.ts";
import { SetupError, type Change } from "../../../os/file-changes.ts";

const LOOK_EVERY_MS = 200;
const STREAM_MS = 30_000;

/** The name sorts after the files of the package and of `--join`, so it overrides them. */
const ROLE = { file: "zy-replication-role.cnf", title: "the role of this server" };

export function forgetRole(host: Host, facts: ServerFacts): Change[] {
  return new OwnOptions(host, facts.configFile, ROLE).delete();
}

/**
 * Writes the server's current role to an option file, because the operator's own files still describe its role before
 * Interrex. Members often have the same `server_id` in those files, so a replica keeps the ID with which it now
 * replicates.
 */
export async function keepRole(dialect: SetupDialect, host: Host, facts: ServerFacts): Promise<Change[]> {
  const isAsked = facts.role !== "down" && facts.trouble === null;
  const isPrimary = isAsked && facts.role === "primary";
  const settings = isPrimary
    ? ["read_only = 0", ...(dialect.engine === "mysql" ? ["super_read_only = 0"] : [])]
    : ["read_only = 1", "event_scheduler = OFF"];
  if (isAsked && !isPrimary) settings.push(`server_id = ${(await variablesOf(facts))["server_id"]}`);
  const file = new OwnOptions(host, facts.configFile, ROLE);
  const role = isPrimary ? "the primary" : "a replica";
  const head = `# Written by \`rex agent remove\`: this server is ${role}. Change that here when you promote a replica.`;
  return file.put([head, `[${dialect.program}]`, ...settings], {
    what: `write ${file.path}: it starts as ${role}`,
    details: settings,
  });
}

/**
 * Plans the return to plain replication. Apply the changes only after the agent has exited. `isLast` means that no
 * other agent needs the database `interrex`.
 */
export async function leavePlain(dialect: SetupDialect, { facts }: FoundServer, isLast: boolean): Promise<Change[]> {
  if (facts.role === "down" || facts.trouble !== null) return [];
  const replica = facts.role === "replica" ? await replicaStatus((sql) => ask(facts, sql)) : undefined;
  const change = (what: string, apply: () => Promise<unknown>): Change => ({
    what,
    details: [],
    apply: async () => void (await apply()),
  });
  return [
    change("switch semi-synchronous replication off", () => setVariables((sql) => ask(facts, sql), { enabled: "0" })),
    ...(replica
      ? [change("see that it replicates as a plain replica", () => streamPlainly(dialect, facts, replica))]
      : []),
    change("drop the members' own accounts, which only agents use", () => dropAccounts(facts)),
    ...(isLast && facts.role === "primary"
      ? [change("drop the database interrex", () => ask(facts, "DROP DATABASE IF EXISTS interrex"))]
      : []),
  ];
}

/**
 * Switches a replica to asynchronous replication with the common account. A member's own account has the same password,
 * but is needed only for its place in a sync set.
 */
async function streamPlainly({ engine }: SetupDialect, facts: ServerFacts, replica: Row): Promise<void> {
  const query = (sql: string) => ask(facts, sql);
  const isRunning = (row: Row | undefined) => row?.["Slave_IO_Running"] === "Yes" && row["Slave_SQL_Running"] === "Yes";
  const common = facts.replicationUser?.name ?? textOf(replica["Master_User"]);
  const acknowledges = (await readVariables(query)).slave_enabled?.value === "1";
  if (acknowledges || common !== textOf(replica["Master_User"])) {
    const channel = engine === "mysql" && channelOf(replica) !== "" ? ` ${forChannel(replica)}` : "";
    const login = engine === "mysql" ? "REPLICATION SOURCE TO SOURCE_USER" : "MASTER TO master_user";
    await query("STOP REPLICA");
    try {
      await setVariables(query, { slave_enabled: "0" });
      await query(`CHANGE ${login} = ${quoted(common)}${channel}`);
    } finally {
      if (replica["Slave_IO_Running"] !== "No") await query("START REPLICA");
    }
  }
  if (!isRunning(replica)) return;
  const patience = { everyMs: LOOK_EVERY_MS, deadline: new Deadline(STREAM_MS) };
  if (!(await until(patience, async () => isRunning(await replicaStatus(query)))))
    throw new SetupError(["the server has not begun to replicate again: SHOW REPLICA STATUS says why"]);
}

/**
 * Drops the members' own accounts on this server only, because each server has its own. An account that a replica still
 * uses is kept.
 */
async function dropAccounts(facts: ServerFacts): Promise<void> {
  if (facts.replicationUser === null) return;
  const own = isAcknowledgerSql("user", facts.replicationUser.name);
  const sessions = await ask(facts, "SELECT user AS user FROM information_schema.processlist");
  const inUse = new Set(sessions.map(({ user }) => textOf(user)));
  const rows = await ask(facts, `SELECT user AS user, host AS host FROM mysql.user WHERE ${own}`);
  const drops = rows
    .filter(({ user }) => !inUse.has(textOf(user)))
    .map(({ user, host }) => `DROP USER IF EXISTS ${quoted(textOf(user))}@${quoted(textOf(host))}`);
  if (drops.length === 0) return;
  const isLocked = isEnabled((await variablesOf(facts))["super_read_only"]);
  try {
    await ask(facts, ...(isLocked ? ["SET GLOBAL super_read_only = 0"] : []), "SET SESSION sql_log_bin = 0", ...drops);
  } finally {
    if (isLocked) await ask(facts, "SET GLOBAL super_read_only = 1");
  }
}
