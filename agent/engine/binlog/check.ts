/** The server's part of `rex agent --check`, as far as MariaDB and MySQL share it. Changes nothing. */
import { Deadline } from "../../os/deadline.ts";
import type { EngineCheck } from "../engine.ts";
import { failing, warning, well } from "../check-result.ts";
import type { Ask } from "./conditions/table.ts";
import { checkConditions } from "./conditions/watch.ts";
import { codeOf, type ConnectionTarget, type Row, ServerConnection, textOf } from "./connection/connection.ts";
import { optionsOf } from "./connection/option-file.ts";
import { tlsIn } from "./connection/tls.ts";
import type { CheckTargets, Dialect } from "./dialect.ts";
import type { BinlogOptions } from "./options.ts";
import { checkFilesOutside } from "./rebuild/outside.ts";
import { emptiedTables, MAY_BE_EMPTY, named } from "./rebuild/tables.ts";
import { checkConnections } from "./replication/named-connections.ts";
import { replicaStatus } from "./replication/status.ts";
import { linesOfReplica } from "./replication/tls-clause.ts";
import { readDefaults } from "./server/defaults.ts";
import { isWithoutTables } from "./server/metadata.ts";

export const ANSWER_MS = 3_000;
/** With many tables the server takes long to say what they are like, and the whole check must not time out for that. */
const TABLES_MS = 4_000;
const NO_SUCH_TABLE = 1_146;
const NO_SUCH_DATABASE = 1_049;
/** By `offline_mode` and `require_secure_transport`, whose own lines have the remedy. */
const REFUSED_BY_SETTING = new Set<unknown>([3_032, 3_159]);
const MAX_NAMED = 5;

/** What an engine checks in its own way. */
export interface OwnChecks {
  version: (version: string) => EngineCheck;
  /** The rights that the agent uses. */
  rights: readonly string[];
  /** The rights that the account of replicas needs for a copy, beside `REPLICATION SLAVE`. */
  copyRights: readonly string[];
  /** The statements that create `interrex.service`. */
  serviceTable: readonly string[];
  /** For a data directory that is empty. */
  empty: (options: BinlogOptions, defaults: ReadonlyMap<string, string>) => EngineCheck[];
  running: (server: Checked) => Promise<EngineCheck[]>;
}

export interface Checked {
  ask: Ask;
  options: BinlogOptions;
  targets: CheckTargets;
  /** What the option files say. */
  defaults: ReadonlyMap<string, string>;
  /** The state of its replication; undefined if it has no upstream. */
  replica: Row | undefined;
}

/** Spec: FOUND-5 */
export async function checkServer(
  options: BinlogOptions,
  targets: CheckTargets,
  { dialect, own }: { dialect: Dialect; own: OwnChecks },
): Promise<EngineCheck[]> {
  const read = () => readDefaults(options, new Deadline(ANSWER_MS), dialect.program.name);
  if (isWithoutTables(options.dataDirectory)) return checkEmpty(options, await read(), own);
  const connection = new ServerConnection(targets.own);
  const first: EngineCheck[] = [];
  try {
    const ask = (sql: string) => connection.ask(sql, ANSWER_MS);
    const version = textOf((await connection.askOne("SELECT @@version AS value", ANSWER_MS))["value"]);
    first.push(own.version(version));
    first.push(await checkRights(ask, own.rights));
    const [defaults, replica] = [await read(), await replicaStatus(ask)];
    return [
      ...first,
      ...(await own.running({ ask, options, targets, defaults, replica })),
      ...checkFilesOutside(options, defaults),
      await checkServiceTable(ask, own.serviceTable),
      await checkConnections(ask, dialect.engine),
      ...(await checkConditions(ask, dialect, options)),
      checkTls(replica, version, options),
      await checkReplicator(targets.replicator, own.copyRights),
      await checkTables((sql) => connection.ask(sql, TABLES_MS), dialect.engine).catch(tablesUnknown),
    ];
  } catch (error) {
    // The other queries need that version, and these rights.
    const cause = first.find(({ ok }) => !ok);
    if (cause) return [cause];
    const found = `${options.user} cannot ask the server: ${messageOf(error)}`;
    return [failing("server", found, "start the server, or correct server.user and server.password_file")];
  } finally {
    connection.discard();
  }
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** A server that gets its data from another member. */
function checkEmpty(options: BinlogOptions, defaults: ReadonlyMap<string, string>, own: OwnChecks): EngineCheck[] {
  const { applicationName, dataDirectory } = options;
  const remedy = `when the agent runs: rex datasource ${applicationName} provision`;
  const isEmpty = `${dataDirectory} is empty, and is filled by a copy of another member`;
  return [
    failing("data directory", isEmpty, remedy),
    ...own.empty(options, defaults),
    ...checkFilesOutside(options, defaults),
  ];
}

async function checkServiceTable(ask: Ask, statements: readonly string[]): Promise<EngineCheck> {
  const name = "interrex.service";
  const remedy = `run this on the primary: ${statements.join("; ")}`;
  try {
    const rows = await ask("SELECT id FROM interrex.service");
    return rows.length === 1
      ? well(name, `dataservice ${String(rows[0]?.["id"])}`)
      : failing(name, "it has no row", remedy);
  } catch (error) {
    if (codeOf(error) !== NO_SUCH_TABLE && codeOf(error) !== NO_SUCH_DATABASE) throw error;
    return failing(name, "it is not there, and names the dataservice", remedy);
  }
}

/** Those of `rights` that the account which asks does not have on all databases, neither itself nor by an active role. */
async function lacking(ask: Ask, rights: readonly string[]): Promise<string[]> {
  const own = await ask(
    "SELECT privilege_type AS name FROM information_schema.user_privileges WHERE grantee = CONCAT('''', REPLACE(CURRENT_USER(), '@', '''@'''), '''')",
  );
  const shown = (await ask("SHOW GRANTS")).flatMap(
    (row) => /^GRANT (.+?) ON \*\.\* TO /.exec(textOf(Object.values(row)[0]))?.[1]?.split(/, ?/) ?? [],
  );
  const had = new Set([...own.map((row) => textOf(row["name"])), ...shown]);
  return had.has("ALL PRIVILEGES") ? [] : rights.filter((right) => !had.has(right));
}

/** Gives rights to the account that asks, with the host part that has matched. */
export async function grant(ask: Ask, rights: readonly string[], on = "*.*"): Promise<string> {
  const [row = {}] = await ask(
    `SELECT CONCAT(QUOTE(REGEXP_REPLACE(CURRENT_USER(), '@[^@]*$', '')), '@', QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', -1))) AS account`,
  );
  return `on the primary: GRANT ${rights.join(", ")} ON ${on} TO ${String(row["account"])}`;
}

async function checkRights(ask: Ask, rights: readonly string[]): Promise<EngineCheck> {
  const missing = await lacking(ask, rights);
  if (missing.length === 0) return well("rights of the agent", "all that it needs");
  return failing("rights of the agent", `it lacks ${missing.join(", ")}`, await grant(ask, missing));
}

/**
 * MEMORY tables are among them. A replica that has restarted lacks their rows, and logs that under a GTID of its own when
 * somebody reads such a table. If the agent opened them first without logging that, the next DELETE of a lost row would
 * still end replication.
 */
async function checkTables(ask: Ask, engine: Dialect["engine"]): Promise<EngineCheck> {
  const name = "tables without transactions";
  const rows = await ask(
    `SELECT CONCAT(table_schema, '.', table_name) AS name FROM information_schema.tables
     WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') AND engine <> 'InnoDB'
       AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') LIMIT ${MAX_NAMED}`,
  );
  if (rows.length === 0) return well(name, "none");
  const names = rows.map((row) => String(row["name"]));
  const found = `after a crash, and MEMORY tables after each restart, they can differ on each member: ${names.join(", ")}`;
  const emptied = await emptiedTables(ask, engine, true);
  const refused = `. Backups and copies are refused, as they would lack the rows of ${named(emptied)}, unless a table's comment says '${MAY_BE_EMPTY}'`;
  return warning(name, emptied.length === 0 ? found : found + refused, "ALTER TABLE ... ENGINE=InnoDB");
}

function tablesUnknown(error: unknown): EngineCheck {
  return warning("tables without transactions", `not known: ${messageOf(error)}`);
}

/** A primary forgets how it logged in as a replica, so the file must say that. */
function checkTls(
  replica: Row | undefined,
  version: string,
  { passwordFile, replicationUser }: BinlogOptions,
): EngineCheck {
  const name = "TLS between the servers";
  const lines = linesOfReplica(replica, version);
  const isWritten = tlsIn(optionsOf(passwordFile, replicationUser)) !== null;
  if (isWritten || lines.length === 0) return well(name, isWritten ? "as server.password_file says" : "none");
  const remedy = `write to the group [${replicationUser}] of server.password_file, a line each: ${lines.join(", ")}`;
  return failing(name, "this replica uses it, and would not after a failover", remedy);
}

const REPLICATES = "REPLICATION SLAVE";

async function checkReplicator(target: ConnectionTarget, copyRights: readonly string[]): Promise<EngineCheck> {
  const name = "replication account";
  const connection = new ServerConnection(target);
  const ask = (sql: string) => connection.ask(sql, ANSWER_MS);
  try {
    const missing = await lacking(ask, [REPLICATES, ...copyRights]);
    if (missing.length === 0) return well(name, target.user);
    const remedy = await grant(ask, missing);
    return missing.includes(REPLICATES)
      ? failing(name, `${target.user} may not replicate`, remedy)
      : warning(name, `${target.user} may not copy this server, so no other member can be rebuilt from it`, remedy);
  } catch (error) {
    const found = `${target.user} cannot log in at the server's port: ${messageOf(error)}`;
    if (REFUSED_BY_SETTING.has(codeOf(error))) return failing(name, found);
    return failing(
      name,
      found,
      `write its password to the group [${target.user}] of server.password_file, in quotes; if there is no such account, create it on the primary`,
    );
  } finally {
    connection.discard();
  }
}
