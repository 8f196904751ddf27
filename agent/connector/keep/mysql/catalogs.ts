/**
 * Reads the stored programs that an account can see. They are read once per switch, and again only after DDL that may
 * have changed them. Spec: KEEP-7
 */
import { SharedAnswers } from "../shared-answers.ts";
import { type Questions, quoted, type Row } from "./questions.ts";
import { codeOf } from "./sql-text.ts";
import { type Program, StoredCode } from "./stored-code.ts";

const NOT_THE_SERVERS = "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";
/**
 * MariaDB opens every table to list triggers and sequences. For an account that sees more databases than this, only the
 * current database is searched.
 */
const MAX_DATABASES = 32;
/** How long results are cached. This is longer than a switch takes. */
const KEPT_MS = 300_000;
/**
 * How long the DDL counters are cached, which is about as long as clients are held. Programs created within this time
 * may be missed.
 */
const STAMP_MS = 5_000;

const CREATED = ["procedure", "function", "trigger", "view", "sequence", "package", "package_body"];
const COUNTERS = [...CREATED.map((kind) => `create_${kind}`), "rename_table", "alter_table", "grant"];
const STAMP_SQL = `SHOW GLOBAL STATUS WHERE variable_name IN (${COUNTERS.map((name) => `'Com_${name}'`).join()})`;

/** The part of the catalog that does not depend on the session's current database. */
interface Overview {
  routines: Program[];
  hasManyDatabases: boolean;
}

/** Each connector has one instance. */
export class Catalogs {
  readonly #stamps = new SharedAnswers<Row[]>(STAMP_MS);
  readonly #overviews = new SharedAnswers<Overview>(KEPT_MS);
  readonly #code = new SharedAnswers<StoredCode>(KEPT_MS);

  /** Returns the stored code for a session. The row holds its DATABASE(), CURRENT_ROLE() and CURRENT_USER(). */
  async get(questions: Questions, [database, ...account]: Row): Promise<StoredCode> {
    const { member } = questions;
    const stamp = await this.#stamps.get(member, () => questions.rows("SHOW STATUS", STAMP_SQL));
    const key = JSON.stringify([member, account, stamp]);
    const overview = await this.#overviews.get(key, () => askOverview(questions));
    return this.#code.get(overview.hasManyDatabases ? key + JSON.stringify(database) : key, () =>
      askCode(questions, overview),
    );
  }

  /** Clears the caches. The DDL counters restart from zero with the server, so old values cannot be trusted. */
  clear(): void {
    for (const answers of [this.#stamps, this.#overviews, this.#code]) answers.clear();
  }
}

const from = (table: string, column: string): string => `FROM information_schema.${table} WHERE ${column}_schema`;

async function askOverview(questions: Questions): Promise<Overview> {
  const [databases, routines] = await questions.ask("the list of stored programs", [
    `SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name ${NOT_THE_SERVERS}`,
    `SELECT routine_name, routine_type, routine_definition ${from("routines", "routine")} ${NOT_THE_SERVERS}`,
  ]);
  return { routines: programsIn(routines?.rows), hasManyDatabases: Number(databases?.rows[0]?.[0]) > MAX_DATABASES };
}

async function askCode(questions: Questions, { routines, hasManyDatabases }: Overview): Promise<StoredCode> {
  const near = hasManyDatabases ? "= DATABASE()" : NOT_THE_SERVERS;
  const [triggers, views, sequences] = await questions.ask("the list of stored programs", [
    `SELECT event_object_table, 'TRIGGER', action_statement ${from("triggers", "event_object")} ${near}`,
    `SELECT table_name, 'VIEW', view_definition ${from("views", "table")} ${near} AND view_definition <> ''`,
    ...(questions.dialect.isMariadb
      ? [`SELECT table_schema, table_name ${from("tables", "table")} ${near} AND table_type = 'SEQUENCE'`]
      : []),
  ]);
  return new StoredCode(
    [...routines, ...programsIn(triggers?.rows), ...programsIn(views?.rows)],
    sequences?.rows.map((row) => row.map((name) => quoted(name ?? "")).join(".")) ?? [],
  );
}

function programsIn(rows: Row[] = []): Program[] {
  return rows.map(([name, kind, text]) => ({ name: name ?? "", kind: kind ?? "", code: text ? codeOf(text) : null }));
}
