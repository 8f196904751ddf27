/** The variables and the status of semi-synchronous replication, whatever a server calls them, and what differs by engine. */
import { codeOf, type Row, textOf, UNKNOWN_VARIABLE, type Ask } from "../connection/connection.ts";
import type { Control } from "../control.ts";

export interface SemiSync {
  /** Whether a commit waits before or after other sessions can read it. */
  point: "AFTER_SYNC" | "AFTER_COMMIT";
  /** What the manual of the engine calls the two sides. */
  words: { source: string; replica: string };
  /** How many characters the name of an account may have. */
  longestUser: number;
  /** Asks a primary for the `Server_id`, `Host` and `Port` of its replicas. */
  replicas: string;
  /** Installs what is missing for it. True if the primary's side was: streams that run already will not acknowledge. */
  install: (control: Control) => Promise<boolean>;
  /** Runs `work`, which changes accounts, also on a replica. */
  unlocked: (control: Control, work: () => Promise<void>) => Promise<void>;
  /** The statements that replace `account` by one that may replicate. `definition` is a `CREATE USER`. */
  creation: (account: string, definition: string) => string[];
  /** Before the name of a table that does not exist: a statement that changes nothing, and is logged all the same. */
  noOperation: string;
  /** Asks for the sessions of copies that may be waiting for commits, with the bytes that each has `sent`. */
  copies: string;
  /** Asks for the `id` of each login that waits for a commit. Null where a commit holds no lock that a login needs. */
  blockedLogins: string | null;
  /** Ends the wait of the commits under way, and tells none of their clients success. Returns how many sessions were terminated. */
  abandonCommits: (
    control: Pick<Control, "connection" | "deadline" | "apart">,
    onUnacknowledged: () => void,
  ) => Promise<number>;
  /** Whether all commits that are under way end within `ms`. Null where a commit waits for one replica at most. */
  haveCommitsEnded: ((control: Control, ms: number) => Promise<boolean>) | null;
}

/** In MariaDB's words, without `rpl_semi_sync_` and `master_`. */
export type Variable =
  | "enabled"
  | "timeout"
  | "wait_point"
  | "wait_no_slave"
  | "wait_for_slave_count"
  | "slave_enabled";

/** One that the server does not have is missing. A switch is "0" or "1". */
export type Variables = Partial<Record<Variable, { name: string; value: string }>>;

/**
 * MySQL has two pairs of plugins: one speaks of masters and slaves, the other of sources and replicas. The status tells which are
 * there. `SHOW VARIABLES` would too, but it waits while an account is being changed, and that may be waiting for a replica.
 */
export async function readVariables(ask: Ask): Promise<Variables> {
  const [row = {}] = (await askAsBefore(ask)) ?? (await askAfterStatus(ask));
  const entries = Object.entries(row).map(([name, found]) => {
    const value = String(found).replace(/^ON$/, "1").replace(/^OFF$/, "0");
    return [keyOf(name), { name, value }];
  });
  return Object.fromEntries(entries) as Variables;
}

/** The last query that found both sides. It is tried first, because the status costs MySQL ten times as much. */
let bothSidesSql: string | null = null;

async function askAsBefore(ask: Ask): Promise<Row[] | null> {
  try {
    return bothSidesSql === null ? null : await ask(bothSidesSql);
  } catch (error) {
    if (codeOf(error) !== UNKNOWN_VARIABLE) throw error;
    bothSidesSql = null;
    return null;
  }
}

async function askAfterStatus(ask: Ask): Promise<Row[]> {
  const sides = (await ask("SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%\\_status'")).map(
    (row) => textOf(row["Variable_name"]).toLowerCase().split("_")[3] ?? "",
  );
  const columns = sides.flatMap((side) => COLUMNS[side] ?? []);
  const sql = `SELECT ${columns.join(", ")}`;
  if (columns.length === 2) bothSidesSql = sql;
  return columns.length === 0 ? [] : ask(sql);
}

function column(name: string): string {
  return `@@global.rpl_semi_sync_${name} AS rpl_semi_sync_${name}`;
}

/** MariaDB has no count, and skips the comment. */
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

/** Sets those that the server has and that differ, in this order. Returns what they were. */
export async function setVariables(ask: Ask, wanted: Partial<Record<Variable, string>>): Promise<Variables> {
  const found = await readVariables(ask);
  for (const [key, value] of Object.entries(wanted)) {
    const variable = found[key as Variable];
    if (variable && variable.value !== value) await ask(`SET GLOBAL ${variable.name} = ${value}`);
  }
  return found;
}

/** Ten years, in ms: after that time the server would continue without a replica. */
const ENDLESS_MS = 315_360_000_000;

/** With these, every commit waits until `k` replicas have it. */
export function waitingFor(k: number, { point, haveCommitsEnded }: SemiSync): Partial<Record<Variable, string>> {
  return {
    wait_point: point,
    timeout: String(ENDLESS_MS),
    wait_no_slave: "1",
    ...(haveCommitsEnded && { wait_for_slave_count: String(k) }),
    enabled: "1",
  };
}

/** The status variables of the primary's side, such as `status`, `clients` and `wait_sessions`. */
export type Status = Readonly<Record<string, string>>;

export async function readStatus(ask: Ask): Promise<Status> {
  const rows = await ask("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync%'");
  return Object.fromEntries(rows.map((row) => [keyOf(textOf(row["Variable_name"])), textOf(row["Value"])]));
}

/** Whether commits wait, and fewer than `k` replicas are connected. */
export function isStarved(status: Status, k: number): boolean {
  return Number(status["wait_sessions"]) > 0 && Number(status["clients"]) < k;
}

function keyOf(name: string): string {
  return name.replace(/^rpl_semi_sync_(?:master_|source_)?/i, "").replace("replica", "slave");
}
