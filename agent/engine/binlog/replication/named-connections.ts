/**
 * Handles replication connections that the agent does not manage: those created by MariaDB's `CHANGE MASTER 'name' TO`,
 * and MySQL's channels if there are several. The agent never removes one, because it may hold the only copy of its
 * credentials.
 */
import type { Endpoint, ProblemReport } from "#shared/domain/messages.ts";
import { problemReport } from "../../engine.ts";
import { failing, type CheckFinding, passing } from "../../requirements.ts";
import { Refusal } from "../../refusal.ts";
import { type QueryFn, quoteString, type Row, columnText } from "../connection/connection.ts";
import { runQuery, type Control } from "../control.ts";
import { tlsClause, parseReplicaTls } from "./tls-clause.ts";
import { withMariadbColumns, findManagedConnection } from "./status.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

type EngineKind = "mariadb" | "mysql";
export interface ReplicationConnections {
  /** The status row of the connection that the agent manages; undefined if there is none. */
  managed: Row | undefined;
  named: Row[];
}

export async function readReplicationConnections(query: QueryFn, engine: EngineKind): Promise<ReplicationConnections> {
  const rows = (await query(engine === "mariadb" ? "SHOW ALL SLAVES STATUS" : "SHOW REPLICA STATUS")).map(
    withMariadbColumns,
  );
  const managed = findManagedConnection(rows);
  return { managed, named: rows.filter((row) => row !== managed) };
}

/**
 * Whether either thread of a connection is running. A running named connection is dangerous: it can change the data at
 * any time, and the member's position does not include what it has received. Spec: FREEZE-2
 */
export function isConnectionRunning(row: Row): boolean {
  return isReceiving(row) || row["Slave_SQL_Running"] !== "No";
}

/**
 * Stops the I/O threads of all named connections. This is part of freezing a replica for an election, because such a
 * connection could otherwise keep acknowledging the old primary's commits. Spec: FREEZE-2
 */
export async function stopNamedReceivers(control: Control, engine: EngineKind): Promise<void> {
  const { named } = await readReplicationConnections((sql) => runQuery(control, sql), engine);
  for (const row of named.filter(isReceiving)) await runQuery(control, buildStatement("STOP", row, "IO_THREAD"));
}

/** Fails with `named-connection` if a named connection is running. Spec: FREEZE-2 */
export async function assertPromotable(control: Control, engine: EngineKind): Promise<void> {
  const connections = await readReplicationConnections((sql) => runQuery(control, sql), engine);
  if (connections.named.some(isConnectionRunning)) throw namedConnectionRefusal(connections);
}

/**
 * Fails with `named-connection` if named connections prevent the server from following `upstream`. Before that it stops
 * all I/O threads to other servers, so that the server does not keep following an old primary. Spec: FREEZE-2
 */
export async function assertCanRepoint(control: Control, engine: EngineKind, upstream: Endpoint): Promise<void> {
  const connections = await readReplicationConnections((sql) => runQuery(control, sql), engine);
  const { managed, named } = connections;
  const isToUpstream = (row: Row) =>
    row["Master_Host"] === upstream.host && Number(row["Master_Port"]) === upstream.port;
  // On MySQL any named connection is an obstacle, because all channels start together. On MariaDB it is one only if it
  // runs, or points at `upstream`, because a second connection to one server is refused.
  if (!named.some((row) => engine === "mysql" || isConnectionRunning(row) || isToUpstream(row))) return;
  const toOtherServers = [...named, ...(managed ? [managed] : [])].filter(
    (row) => isReceiving(row) && !isToUpstream(row),
  );
  for (const row of toOtherServers) await runQuery(control, buildStatement("STOP", row, "IO_THREAD"));
  throw namedConnectionRefusal(connections);
}

/** Reports named connections. The remedy only removes them, and the agent does the rest. */
export function findNamedConnectionProblems(connections: ReplicationConnections, member: string): ProblemReport[] {
  if (connections.named.length === 0) return [];
  const remedy = `Run \`${buildRemovalStatements(connections).join("; ")}\` on ${member}. If it is a replica and FAILED, run \`datasource ${member} recover\`.`;
  return [
    {
      ...problemReport("named-connection", describeNamed(connections)),
      remedy: remedy.slice(0, MAX_HEALTH_REPORT.detail),
    },
  ];
}

/**
 * Reports a primary that replicates from an outside source. The agent repoints that connection when the server becomes
 * a replica.
 */
export function findOutsideSourceProblems({ managed }: ReplicationConnections): ProblemReport[] {
  if (managed === undefined || !isReceiving(managed)) return [];
  return [problemReport("outside-source", `${columnText(managed["Master_Host"])}:${Number(managed["Master_Port"])}`)];
}

/**
 * Fails if the server has named connections, and prints the statements that remove or replace them. `rex agent --check`
 * and setup run this.
 */
export async function checkConnections(query: QueryFn, engine: EngineKind): Promise<CheckFinding> {
  const connections = await readReplicationConnections(query, engine);
  const { managed, named } = connections;
  const [only] = named;
  if (only === undefined) return passing("one at most");
  const found = describeNamed(connections);
  if (managed !== undefined || named.length > 1)
    return failing(
      found,
      `remove all but the one to the primary, by their statements: ${buildRemovalStatements(connections).join("; ")}`,
    );
  const statements = [...buildRemovalStatements(connections), buildUnnamedStatement(only, engine), "START REPLICA"];
  return failing(found, `run this on it, with the account's password: ${statements.join("; ")}`);
}

/** Builds the statement that recreates the connection without a name. */
function buildUnnamedStatement(row: Row, engine: EngineKind): string {
  const prefix = engine === "mariadb" ? "master" : "source";
  const values = {
    host: quoteString(columnText(row["Master_Host"])),
    port: Number(row["Master_Port"]),
    user: quoteString(columnText(row["Master_User"])),
    password: "'PASSWORD'",
    ...(Number(row["SQL_Delay"]) > 0 && { delay: Number(row["SQL_Delay"]) }),
  };
  const settings = Object.entries(values).map(([name, value]) => `${prefix}_${name}=${value}`);
  const tls = tlsClause(parseReplicaTls(row)).replaceAll(", master_ssl", `, ${prefix}_ssl`);
  return engine === "mariadb"
    ? `CHANGE MASTER TO ${settings.join(", ")}, master_use_gtid=slave_pos${tls}`
    : `CHANGE REPLICATION SOURCE TO ${settings.join(", ")}, source_auto_position=1, get_source_public_key=1${tls}`;
}

function namedConnectionRefusal(connections: ReplicationConnections): Refusal {
  return new Refusal(
    "named-connection",
    `${describeNamed(connections)}: run this on it: ${buildRemovalStatements(connections).join("; ")}`,
  );
}

function describeNamed({ named }: ReplicationConnections): string {
  const each = named.map(
    (row) => `${quoteConnectionName(row)} from ${columnText(row["Master_Host"])}:${Number(row["Master_Port"])}`,
  );
  return `it has named replication connections, which a failover cannot redirect (${each.join(", ")})`;
}

function buildRemovalStatements({ named }: ReplicationConnections): string[] {
  return named.flatMap((row) => [buildStatement("STOP", row), buildStatement("RESET", row, "ALL")]);
}

function buildStatement(verb: string, row: Row, clause = ""): string {
  const parts =
    "Channel_Name" in row ? [clause, "FOR CHANNEL", quoteConnectionName(row)] : [quoteConnectionName(row), clause];
  return [verb, "REPLICA", ...parts].filter(Boolean).join(" ");
}

function quoteConnectionName(row: Row): string {
  return quoteString(columnText(row["Channel_Name"] ?? row["Connection_name"]));
}

function isReceiving(row: Row): boolean {
  return row["Slave_IO_Running"] !== "No";
}
