/**
 * Handles replication connections that the agent does not manage: those created by MariaDB's `CHANGE MASTER 'name' TO`,
 * and MySQL's channels if there are several. The agent never removes one, because it may hold the only copy of its
 * credentials.
 */
import { type Endpoint, MAX_TROUBLES, type ProblemReport } from "#shared/domain/messages.ts";
import { problemReport } from "../../engine.ts";
import { failing, type Verdict, well } from "../../requirements.ts";
import { Refusal } from "../../refusal.ts";
import { quoted, type Row, textOf } from "../connection/connection.ts";
import { ask, type Control } from "../control.ts";
import { tlsClause, tlsOfReplica } from "./tls-clause.ts";
import { withMariadbColumns, steeredAmong } from "./status.ts";

type Engine = "mariadb" | "mysql";
type Ask = (sql: string) => Promise<Row[]>;

export interface Connections {
  /** The status row of the connection that the agent manages; undefined if there is none. */
  steered: Row | undefined;
  named: Row[];
}

export async function connectionsOf(say: Ask, engine: Engine): Promise<Connections> {
  const rows = (await say(engine === "mariadb" ? "SHOW ALL SLAVES STATUS" : "SHOW REPLICA STATUS")).map(
    withMariadbColumns,
  );
  const steered = steeredAmong(rows);
  return { steered, named: rows.filter((row) => row !== steered) };
}

/**
 * Whether either thread of a connection is running. No position includes what a named connection has received, and it
 * can change the data at any time.
 */
export function isRunning(row: Row): boolean {
  return isReceiving(row) || row["Slave_SQL_Running"] !== "No";
}

/**
 * Part of a freeze, because a named connection could otherwise keep acknowledging the old primary's commits.
 * Spec: FREEZE-2
 */
export async function stopNamedReceivers(control: Control, engine: Engine): Promise<void> {
  const { named } = await connectionsOf((sql) => ask(control, sql), engine);
  for (const row of named.filter(isReceiving)) await ask(control, statement("STOP", row, "IO_THREAD"));
}

/** Fails with `named-connection` if a named connection is running. Spec: FREEZE-2 */
export async function assertPromotable(control: Control, engine: Engine): Promise<void> {
  const connections = await connectionsOf((sql) => ask(control, sql), engine);
  if (connections.named.some(isRunning)) throw refusalOf(connections);
}

/**
 * Fails with `named-connection` if named connections prevent the server from following `upstream`. Before that it stops
 * all I/O threads to other servers, so that the server does not keep following an old primary. Spec: FREEZE-2
 */
export async function assertSteerable(control: Control, engine: Engine, upstream: Endpoint): Promise<void> {
  const connections = await connectionsOf((sql) => ask(control, sql), engine);
  const { steered, named } = connections;
  const isToUpstream = (row: Row) =>
    row["Master_Host"] === upstream.host && Number(row["Master_Port"]) === upstream.port;
  // MySQL starts all channels together. MariaDB refuses a second connection to one server.
  if (!named.some((row) => engine === "mysql" || isRunning(row) || isToUpstream(row))) return;
  const astray = [...named, ...(steered ? [steered] : [])].filter((row) => isReceiving(row) && !isToUpstream(row));
  for (const row of astray) await ask(control, statement("STOP", row, "IO_THREAD"));
  throw refusalOf(connections);
}

/** Reports named connections. The remedy only removes them, and the agent does the rest. */
export function namedTroubles(connections: Connections, member: string): ProblemReport[] {
  if (connections.named.length === 0) return [];
  const remedy = `Run \`${removal(connections).join("; ")}\` on ${member}. If it is a replica and FAILED, run \`datasource ${member} recover\`.`;
  return [
    { ...problemReport("named-connection", described(connections)), remedy: remedy.slice(0, MAX_TROUBLES.detail) },
  ];
}

/**
 * Reports a primary that replicates from an outside source. The agent repoints that connection when the server becomes
 * a replica.
 */
export function outsideTroubles({ steered }: Connections): ProblemReport[] {
  if (steered === undefined || !isReceiving(steered)) return [];
  return [problemReport("outside-source", `${textOf(steered["Master_Host"])}:${Number(steered["Master_Port"])}`)];
}

/** The check of `rex agent --check`, which setup runs too. */
export async function checkConnections(say: Ask, engine: Engine): Promise<Verdict> {
  const connections = await connectionsOf(say, engine);
  const { steered, named } = connections;
  const [only] = named;
  if (only === undefined) return well("one at most");
  const found = described(connections);
  if (steered !== undefined || named.length > 1)
    return failing(
      found,
      `remove all but the one to the primary, by their statements: ${removal(connections).join("; ")}`,
    );
  const statements = [...removal(connections), unnamed(only, engine), "START REPLICA"];
  return failing(found, `run this on it, with the account's password: ${statements.join("; ")}`);
}

/** Builds the statement that recreates the connection without a name. */
function unnamed(row: Row, engine: Engine): string {
  const word = engine === "mariadb" ? "master" : "source";
  const values = {
    host: quoted(textOf(row["Master_Host"])),
    port: Number(row["Master_Port"]),
    user: quoted(textOf(row["Master_User"])),
    password: "'PASSWORD'",
    ...(Number(row["SQL_Delay"]) > 0 && { delay: Number(row["SQL_Delay"]) }),
  };
  const settings = Object.entries(values).map(([name, value]) => `${word}_${name}=${value}`);
  const tls = tlsClause(tlsOfReplica(row)).replaceAll(", master_ssl", `, ${word}_ssl`);
  return engine === "mariadb"
    ? `CHANGE MASTER TO ${settings.join(", ")}, master_use_gtid=slave_pos${tls}`
    : `CHANGE REPLICATION SOURCE TO ${settings.join(", ")}, source_auto_position=1, get_source_public_key=1${tls}`;
}

function refusalOf(connections: Connections): Refusal {
  return new Refusal(
    "named-connection",
    `${described(connections)}: run this on it: ${removal(connections).join("; ")}`,
  );
}

function described({ named }: Connections): string {
  const each = named.map((row) => `${nameOf(row)} from ${textOf(row["Master_Host"])}:${Number(row["Master_Port"])}`);
  return `it has named replication connections, which a failover cannot redirect (${each.join(", ")})`;
}

function removal({ named }: Connections): string[] {
  return named.flatMap((row) => [statement("STOP", row), statement("RESET", row, "ALL")]);
}

function statement(verb: string, row: Row, what = ""): string {
  const words = "Channel_Name" in row ? [what, "FOR CHANNEL", nameOf(row)] : [nameOf(row), what];
  return [verb, "REPLICA", ...words].filter(Boolean).join(" ");
}

function nameOf(row: Row): string {
  return quoted(textOf(row["Channel_Name"] ?? row["Connection_name"]));
}

function isReceiving(row: Row): boolean {
  return row["Slave_IO_Running"] !== "No";
}
