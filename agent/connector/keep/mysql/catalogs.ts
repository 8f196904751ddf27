/**
 * Reads the stored programs that an account can see. They are read once per switch, and again only after DDL that may
 * have changed them. Spec: KEEP-7
 */
import { SharedQueryCache } from "../shared-query-cache.ts";
import { type MysqlQueries, quoteIdentifier, type TextRow } from "./queries.ts";
import { stripCommentsAndStrings } from "./sql-text.ts";
import { type StoredProgram, StoredCode } from "./stored-code.ts";

const NOT_SYSTEM_SCHEMA = "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";
/**
 * MariaDB opens every table to list triggers and sequences. For an account that sees more databases than this, only the
 * current database is searched.
 */
const MAX_DATABASES = 32;
/** How long results are cached. This is longer than a switch takes. */
const CACHE_TTL_MS = 300_000;
/**
 * How long the server's counters of DDL statements are cached, which is about as long as clients wait during a switch.
 * Programs created within this time may be missed. Spec: KEEP-7
 */
const DDL_COUNTERS_TTL_MS = 5_000;

const CREATED = ["procedure", "function", "trigger", "view", "sequence", "package", "package_body"];
const COUNTERS = [...CREATED.map((kind) => `create_${kind}`), "rename_table", "alter_table", "grant"];
const DDL_COUNTERS_SQL = `SHOW GLOBAL STATUS WHERE variable_name IN (${COUNTERS.map((name) => `'Com_${name}'`).join()})`;

/** The part of the catalog that does not depend on the session's current database. */
interface AccountOverview {
  routines: StoredProgram[];
  hasManyDatabases: boolean;
}

/** Each connector has one instance. */
export class MysqlCatalogs {
  readonly #ddlCounters = new SharedQueryCache<TextRow[]>(DDL_COUNTERS_TTL_MS);
  readonly #overviews = new SharedQueryCache<AccountOverview>(CACHE_TTL_MS);
  readonly #code = new SharedQueryCache<StoredCode>(CACHE_TTL_MS);

  /** Returns the stored code for a session. The row holds its DATABASE(), CURRENT_ROLE() and CURRENT_USER(). */
  async get(queries: MysqlQueries, [database, ...account]: TextRow): Promise<StoredCode> {
    const { member } = queries;
    const ddlCounters = await this.#ddlCounters.get(member, () => queries.rows("SHOW STATUS", DDL_COUNTERS_SQL));
    const key = JSON.stringify([member, account, ddlCounters]);
    const overview = await this.#overviews.get(key, () => queryOverview(queries));
    return this.#code.get(overview.hasManyDatabases ? key + JSON.stringify(database) : key, () =>
      queryStoredCode(queries, overview),
    );
  }

  /** Clears the caches. The DDL counters restart from zero with the server, so old values cannot be trusted. */
  clear(): void {
    for (const cache of [this.#ddlCounters, this.#overviews, this.#code]) cache.clear();
  }
}

const from = (table: string, column: string): string => `FROM information_schema.${table} WHERE ${column}_schema`;

async function queryOverview(queries: MysqlQueries): Promise<AccountOverview> {
  const [databases, routines] = await queries.query("the list of stored programs", [
    `SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name ${NOT_SYSTEM_SCHEMA}`,
    `SELECT routine_name, routine_type, routine_definition ${from("routines", "routine")} ${NOT_SYSTEM_SCHEMA}`,
  ]);
  return { routines: parsePrograms(routines?.rows), hasManyDatabases: Number(databases?.rows[0]?.[0]) > MAX_DATABASES };
}

async function queryStoredCode(
  queries: MysqlQueries,
  { routines, hasManyDatabases }: AccountOverview,
): Promise<StoredCode> {
  const schemaFilter = hasManyDatabases ? "= DATABASE()" : NOT_SYSTEM_SCHEMA;
  const [triggers, views, sequences] = await queries.query("the list of stored programs", [
    `SELECT event_object_table, 'TRIGGER', action_statement ${from("triggers", "event_object")} ${schemaFilter}`,
    `SELECT table_name, 'VIEW', view_definition ${from("views", "table")} ${schemaFilter}`,
    ...(queries.dialect.isMariadb
      ? [`SELECT table_schema, table_name ${from("tables", "table")} ${schemaFilter} AND table_type = 'SEQUENCE'`]
      : []),
  ]);
  const readableViews = parsePrograms(views?.rows).filter(({ code }) => code !== null);
  const isComplete =
    !hasManyDatabases && readableViews.length === views?.rows.length && (await seesAllTriggers(queries));
  return new StoredCode(
    [...routines, ...parsePrograms(triggers?.rows), ...readableViews],
    sequences?.rows.map((row) => row.map((name) => quoteIdentifier(name ?? "")).join(".")) ?? [],
    isComplete,
  );
}

/** A table's triggers are listed only with the privilege TRIGGER, so every grant that allows writes must include it. */
async function seesAllTriggers(queries: MysqlQueries): Promise<boolean> {
  const [grants] = await queries.tryQuery(["SHOW GRANTS"]);
  if (!grants || grants.error) return false;
  const granted = grants.rows.map(([text]) => /^GRANT (.*?) ON (\S+)/.exec(text ?? "") ?? []);
  const allowing = (privileges: RegExp): string[] =>
    granted.filter(([, list = ""]) => privileges.test(list)).map(([, , object = ""]) => object);
  const shown = allowing(/\b(?:TRIGGER|ALL PRIVILEGES)\b/);
  const isShown = (object: string): boolean =>
    [object, object.replace(/\.`[^`]*`$/, ".*"), "*.*"].some((scope) => shown.includes(scope));
  return allowing(/\b(?:INSERT|UPDATE|DELETE)\b/).every(isShown);
}

function parsePrograms(rows: TextRow[] = []): StoredProgram[] {
  return rows.map(([name, kind, text]) => ({
    name: name ?? "",
    kind: kind ?? "",
    code: text ? stripCommentsAndStrings(text) : null,
  }));
}
