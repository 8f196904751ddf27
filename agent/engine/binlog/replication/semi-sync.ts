/**
 * Reads and sets the variables and the status of semi-synchronous replication under either naming scheme, and declares
 * what differs between the engines.
 */
import { getErrorCode, type Row, columnText, UNKNOWN_VARIABLE, type QueryFn } from "../connection/connection.ts";
import type { Control } from "../control.ts";
import type { Metadata } from "../server/metadata.ts";

export interface SemiSyncDialect {
  /** The engine's terms for the two sides, as they appear in variable names and statements. */
  terms: { source: string; replica: string };
  /** The maximum length of a user name. */
  maxUserLength: number;
  /** A query for the `Server_id`, `Host` and `Port` of a primary's replicas. */
  replicasSql: string;
  /**
   * Installs the missing plugins. Returns true if the source's plugin was missing, because streams that are already
   * running will then not acknowledge.
   */
  install: (control: Control) => Promise<boolean>;
  /** Runs `work`, which changes accounts, in a way that also succeeds on a read-only replica. */
  withAccountsWritable: (control: Control, work: () => Promise<void>) => Promise<void>;
  /**
   * Returns the statements that replace `account` with one that may replicate. `definition` is a `CREATE USER`
   * statement.
   */
  buildCreateStatements: (account: string, definition: string) => string[];
  /**
   * The beginning of a statement that changes nothing but is still logged. The caller appends the name of a table that
   * does not exist.
   */
  noOperation: string;
  /**
   * A query for the sessions that copy this server, as for a clone, and may be blocked by waiting commits. Its column
   * `sent` has the bytes that each has sent.
   */
  copiesSql: string;
  /**
   * A query for the `id` of each login that waits for a commit. Null for an engine whose commits hold no lock that a
   * login needs.
   */
  blockedLoginsSql: string | null;
  /**
   * Ends the wait of all commits in progress, without reporting success to their clients. Returns how many sessions
   * were terminated.
   */
  abandonCommits: (control: Pick<Control, "connection" | "deadline" | "withExtraConnection">) => Promise<number>;
  /**
   * Returns whether all commits in progress end within `ms`. Null for an engine whose commits wait for at most one
   * replica.
   */
  haveCommitsEnded: ((control: Control, ms: number) => Promise<boolean>) | null;
  /** Whether a commit has long been waiting for a replica, so that a statement on the binary log may wait with it. */
  isLogLocked?: (query: QueryFn) => Promise<boolean>;
  /** Whether a statement such as `GRANT` keeps the accounts locked while it waits for a replica. */
  areAccountsLocked?: (query: QueryFn) => Promise<boolean>;
  /** Absent for an engine whose commits always wait before other sessions can read them. */
  changeWaitPoint?: (control: Control, showsCommits: boolean) => Promise<void>;
}

/** The variables under MariaDB's names, without `rpl_semi_sync_` and `master_`. */
export type SemiSyncVariable =
  | "enabled"
  | "timeout"
  | "wait_point"
  | "wait_no_slave"
  | "wait_for_slave_count"
  | "slave_enabled";

/** A variable that the server does not have is absent. Booleans are "0" or "1". */
export type SemiSyncVariables = Partial<Record<SemiSyncVariable, { name: string; value: string }>>;

/**
 * Reads the semi-synchronous variables, under whichever names the server uses. MySQL has two pairs of plugins, one with
 * `master` and `slave` in its names, the other with `source` and `replica`. SHOW STATUS tells which are installed. SHOW
 * VARIABLES would too, but it blocks during an account change, which may itself be waiting for a replica.
 */
export async function readSemiSyncVariables(query: QueryFn): Promise<SemiSyncVariables> {
  const [row = {}] = (await runCachedQuery(query)) ?? (await discoverAndQuery(query));
  const entries = Object.entries(row).map(([name, found]) => {
    const value = String(found).replace(/^ON$/, "1").replace(/^OFF$/, "0");
    return [toVariableKey(name), { name, value }];
  });
  return Object.fromEntries(entries) as SemiSyncVariables;
}

/**
 * The last query that found the variables of both the primary's and the replica's plugin. It is tried before looking up
 * the plugins again with SHOW STATUS, which costs ten times as much on MySQL.
 */
let bothSidesSql: string | null = null;

async function runCachedQuery(query: QueryFn): Promise<Row[] | null> {
  try {
    return bothSidesSql === null ? null : await query(bothSidesSql);
  } catch (error) {
    if (getErrorCode(error) !== UNKNOWN_VARIABLE) throw error;
    bothSidesSql = null;
    return null;
  }
}

async function discoverAndQuery(query: QueryFn): Promise<Row[]> {
  const sides = (await query("SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%\\_status'")).map(
    (row) => columnText(row["Variable_name"]).toLowerCase().split("_")[3] ?? "",
  );
  const columns = sides.flatMap((side) => COLUMNS[side] ?? []);
  const sql = `SELECT ${columns.join(", ")}`;
  if (columns.length === 2) bothSidesSql = sql;
  return columns.length === 0 ? [] : query(sql);
}

function column(name: string): string {
  return `@@global.rpl_semi_sync_${name} AS rpl_semi_sync_${name}`;
}

/** MariaDB has no variable for the replica count, and skips the versioned comment. */
function primaryColumns(side: string, other: string): string {
  const both = ["enabled", "timeout", "wait_point", `wait_no_${other}`].map((name) => column(`${side}_${name}`));
  return `${both.join(", ")} /*!80000 , ${column(`${side}_wait_for_${other}_count`)} */`;
}

const COLUMNS: Readonly<Record<string, string>> = {
  master: primaryColumns("master", "slave"),
  source: primaryColumns("source", "replica"),
  slave: column("slave_enabled"),
  replica: column("replica_enabled"),
};

/** Sets the variables that exist and differ, in the order of `wanted`. Returns the previous values. */
export async function setSemiSyncVariables(
  query: QueryFn,
  wanted: Partial<Record<SemiSyncVariable, string>>,
): Promise<SemiSyncVariables> {
  const found = await readSemiSyncVariables(query);
  for (const [key, value] of Object.entries(wanted)) {
    const variable = found[key as SemiSyncVariable];
    if (variable && variable.value !== value) await query(`SET GLOBAL ${variable.name} = ${value}`);
  }
  return found;
}

/** Ten years. After this timeout the server would fall back to asynchronous replication. */
const ENDLESS_MS = 315_360_000_000;

/** Returns the values with which every commit waits until `k` replicas have it. */
export function semiSyncValuesFor(
  k: number,
  { changeWaitPoint, haveCommitsEnded }: SemiSyncDialect,
  { showsCommits }: Pick<Metadata, "showsCommits">,
): Partial<Record<SemiSyncVariable, string>> {
  return {
    wait_point: changeWaitPoint && showsCommits ? "AFTER_COMMIT" : "AFTER_SYNC",
    timeout: String(ENDLESS_MS),
    wait_no_slave: "1",
    ...(haveCommitsEnded && { wait_for_slave_count: String(k) }),
    enabled: "1",
  };
}

/** The status variables of the primary's side, such as `status`, `clients` and `wait_sessions`. */
export type SemiSyncStatus = Readonly<Record<string, string>>;

export async function readSemiSyncStatus(query: QueryFn): Promise<SemiSyncStatus> {
  const rows = await query("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync%'");
  return Object.fromEntries(
    rows.map((row) => [toVariableKey(columnText(row["Variable_name"])), columnText(row["Value"])]),
  );
}

/** Whether commits wait, and fewer than `k` replicas are connected. */
export function isStarved(status: SemiSyncStatus, k: number): boolean {
  return Number(status["wait_sessions"]) > 0 && Number(status["clients"]) < k;
}

function toVariableKey(name: string): string {
  return name.replace(/^rpl_semi_sync_(?:master_|source_)?/i, "").replace("replica", "slave");
}
