/**
 * Reads from the system catalogs what a database's functions, views, policies and other objects may do to a session
 * that uses them. Spec: KEEP-3
 */
import type { CatalogPurpose } from "../keeper.ts";
import { asBytes, type PostgresQueries, statement } from "./queries.ts";
import {
  HAS_DATE,
  HAS_RELATIVE_TIME,
  leavesHiddenState,
  STATEFUL_FUNCTIONS,
  findSettingMentions,
  findQuotedNames,
  type SessionEffect,
  classifyMention,
} from "./sql-text.ts";
import {
  mayChangeState,
  STATE_CHANGING_COMMANDS,
  STATE_CHANGING_FUNCTIONS,
  STATE_CHANGING_WORDS,
} from "./state-changes.ts";
import type { WordFilter } from "./words.ts";
import { CannotMove } from "../errors.ts";

const MAX_CATALOG_BYTES = 33_554_432;
const MAX_CATALOG_NAMES = 10_000;
/** How many levels of function calls are followed. Beyond this depth, every session counts as a caller. */
const MAX_DEPTH = 16;
const FRESH_FOR_MS = 1_000;
/** The empty name has no words, so it matches every session. */
const MATCHES_ALL = "";

/**
 * `dates` means that the object has statements with a date literal, which the server keeps prepared. `changes-state`
 * means that it may outdate a snapshot, and is looked for only for a failover.
 */
type CatalogEffect = SessionEffect | "dates" | "changes-state";
/**
 * For these effects, the connector finds the objects through which a statement can cause them. For any other effect,
 * every session is assumed to have caused it if some object has it.
 */
const TRACED = new Set<CatalogEffect>([
  "set-unknown",
  "set-local-unknown",
  "hidden",
  "set-parsing",
  "dates",
  "unsynced",
  "changes-state",
]);

export class Catalog {
  /** The names of the custom settings that any object sets or reads. */
  readonly names = new Set<string>();
  /** For each effect, the names of the objects through which a statement can cause it. */
  readonly entryPoints = new Map<CatalogEffect, string[]>();

  /** Whether a session that has sent these words may have run something with this effect. */
  reaches(words: WordFilter, effect: CatalogEffect): boolean {
    return this.entryPoints.get(effect)?.some((name) => words.mayHave(name)) ?? false;
  }
}

/** Overrides the session's settings for the catalog queries. The overrides end with the transaction. */
const USE_NEUTRAL_SETTINGS = statement(`SELECT pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
  pg_catalog.set_config('statement_timeout', '0', true), pg_catalog.set_config('jit', 'off', true)`);

/**
 * The catalog is read again only if its row versions have changed. That check scans `pg_class` and `pg_trigger`, also
 * for a session that is saved while clients are held. Spec: KEEP-7
 */
const buildVersionQuery = (table: string): string => `(SELECT (count(*), sum(xmin::text::int8))::text FROM ${table})`;
const OWN_OBJECTS = ["proc", "rewrite", "policy", "attrdef", "constraint", "trigger"];
/** Computes a value that changes whenever anything that is read below changes, and is far cheaper to query. */
const STAMP_SQL = `SELECT concat(${[
  ...OWN_OBJECTS.map((kind) => `pg_${kind} WHERE oid >= 16384`),
  "pg_class WHERE oid >= 16384 AND relpersistence <> 't'",
  "pg_type WHERE oid >= 16384 AND typtype = 'd'",
  "pg_event_trigger",
  "pg_db_role_setting",
]
  .map(buildVersionQuery)
  .join()}, (SELECT oid FROM pg_database WHERE datname = current_database()))`;

/** Matches a call of a built-in function that uses the session's state, in a stored expression tree. */
const CALLS = `(SELECT ':funcid (' || string_agg(oid::text, '|') || ') ' FROM pg_proc
  WHERE oid < 16384 AND proname ~ '^(setseed|current_setting|set_config|${STATE_CHANGING_FUNCTIONS})$')`;
const toSetStatements = (list: string): string =>
  `(SELECT string_agg(format('; set local "%s"', split_part(one, '=', 1)), '') FROM unnest(${list}) one)`;
/** Returns each object's id, language and source. `$1` is a pattern for all sources that may matter. */
const SOURCES_SQL = `
  SELECT tableoid || ':' || oid, language, ${asBytes("source")} FROM (
    SELECT p.tableoid, p.oid, lanname::text, CASE WHEN prosrc = '' THEN pg_get_functiondef(p.oid)
        ELSE concat(proname, '(); ', pg_get_expr(proargdefaults, 0), '; ', prosrc, ${toSetStatements("proconfig")}) END
      FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.oid >= 16384
    UNION ALL SELECT tableoid, oid, '', pg_get_ruledef(oid) FROM pg_rewrite
      WHERE oid >= 16384 AND concat(ev_qual, ev_action) ~ ${CALLS}
    UNION ALL SELECT tableoid, oid, '', concat(pg_get_expr(polqual, polrelid), '; ', pg_get_expr(polwithcheck, polrelid))
      FROM pg_policy WHERE concat(polqual, polwithcheck) ~ ${CALLS}
    UNION ALL SELECT tableoid, oid, '', pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adbin::text ~ ${CALLS}
    UNION ALL SELECT tableoid, oid, '', pg_get_constraintdef(oid) FROM pg_constraint WHERE conbin::text ~ ${CALLS}
    UNION ALL SELECT tableoid, oid, '', typdefault FROM pg_type WHERE oid >= 16384 AND typdefault IS NOT NULL
    UNION ALL SELECT tableoid, oid, 'trigger', pg_get_triggerdef(oid) FROM pg_trigger
      WHERE position('.' IN tgargs) > 0 OR tgqual::text ~ ${CALLS}
    UNION ALL SELECT tableoid, 0, 'defaults', ${toSetStatements("setconfig")} FROM pg_db_role_setting
    OFFSET 0
  ) AS objects (tableoid, oid, language, source)
  WHERE language NOT IN ('', 'sql', 'plpgsql', 'c', 'internal') OR source ~* $1`;
const MAY_MATTER = [
  String.raw`set_config|current_setting|synchronous_commit|${STATEFUL_FUNCTIONS}|\mload\M`,
  String.raw`\m(set|reset|show)\M\s*((session|local)\M\s*)?([^\s=]*\s?[.%'$&]|/\*|--|"?(seed|time|date|interval|standard|lc_))`,
  String.raw`'(now|today|tomorrow|yesterday)'|\d\d[-/.]\d\d?[-/.]\d`,
].join("|");
const MAY_CHANGE_STATE = String.raw`${MAY_MATTER}|\\[nrtf]|\m(${STATE_CHANGING_COMMANDS}|${STATE_CHANGING_WORDS}|hold|temp|temporary)\M`;
/**
 * Lists the functions in C that statements can call, and that may do anything. The two libraries that are left out only
 * compute values, and are common in the defaults of columns.
 */
const VOLATILE_C_SQL = `
  SELECT p.tableoid || ':' || p.oid FROM pg_proc p JOIN pg_language l ON l.oid = prolang
  WHERE p.oid >= 16384 AND lanname IN ('c', 'internal') AND provolatile = 'v'
    AND 'internal'::regtype <> ALL (proargtypes::oid[]) AND coalesce(probin, '') !~ '\\m(uuid-ossp|pgcrypto)$'`;

/** No replica has the rows of these tables. */
const UNLOGGED_SQL = "SELECT tableoid || ':' || oid FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'";

/**
 * Returns the names of all objects that lead to the objects in `$1`, or to functions whose source has one of the words
 * in `$2`. With CASCADE, any TRUNCATE may fire a trigger for that event.
 */
const ENTRY_POINTS_SQL = `
  WITH RECURSIVE reached (class, id) AS (
    SELECT split_part(one, ':', 1)::oid, split_part(one, ':', 2)::oid FROM unnest(string_to_array($1, ' ')) one
    UNION SELECT tableoid, oid FROM pg_proc WHERE oid >= 16384 AND $2 <> '' AND EXISTS (
      SELECT FROM regexp_split_to_table(lower(prosrc COLLATE "C"), '[^a-z0-9_]+') word WHERE word = ANY (string_to_array($2, ' ')))
    UNION SELECT next.* FROM reached, LATERAL (
      SELECT classid, objid FROM pg_depend WHERE refclassid = class AND refobjid = id AND deptype = 'n'
        AND (classid <> 'pg_constraint'::regclass OR class <> 'pg_class'::regclass)
      UNION ALL SELECT refclassid, refobjid FROM pg_depend WHERE classid = class AND objid = id AND deptype IN ('a', 'i')
      UNION ALL SELECT class, inhparent FROM pg_inherits WHERE class = 'pg_class'::regclass AND inhrelid = id
      UNION ALL SELECT class, confrelid FROM pg_constraint WHERE class = 'pg_class'::regclass AND conrelid = id
        AND (confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd'))
    ) next)
  SELECT DISTINCT ${asBytes("name")} FROM reached, LATERAL (
    SELECT proname FROM pg_proc WHERE class = tableoid AND oid = id
    UNION ALL SELECT relname FROM pg_class WHERE class = tableoid AND oid = id
    UNION ALL SELECT typname FROM pg_type WHERE class = tableoid AND oid = id
    UNION ALL SELECT 'truncate' FROM pg_trigger WHERE class = tableoid AND oid = id AND tgtype & 32 <> 0
    UNION ALL SELECT '${MATCHES_ALL}' WHERE class IN ('pg_operator'::regclass, 'pg_cast'::regclass, 'pg_event_trigger'::regclass)
  ) AS names (name)`;

async function readCatalog(queries: PostgresQueries, purpose: CatalogPurpose): Promise<Catalog> {
  const catalog = new Catalog();
  const isForFailover = purpose === "failover";
  const [, rows = [], inC = [], unlogged = []] = await queries.queryRows(
    USE_NEUTRAL_SETTINGS,
    statement(SOURCES_SQL, isForFailover ? MAY_CHANGE_STATE : MAY_MATTER),
    ...(isForFailover ? [statement(VOLATILE_C_SQL), statement(UNLOGGED_SQL)] : []),
  );
  const objects = new Map<CatalogEffect, string[]>(inC.length > 0 ? [["changes-state", inC.flat()]] : []);
  if (unlogged.length > 0) objects.set("unsynced", unlogged.flat());
  for (const [object = "", language = "", text = ""] of rows) {
    const { names, effects } = analyzeSource(text, language);
    if (isForFailover && mayOutdateSnapshot(text, language)) effects.add("changes-state");
    for (const name of names) catalog.names.add(name);
    for (const effect of effects) {
      if (!objects.has(effect)) objects.set(effect, []);
      objects.get(effect)?.push(object);
    }
  }
  if (catalog.names.size > MAX_CATALOG_NAMES) throw new CannotMove("too-large");
  for (const [effect, found] of objects)
    catalog.entryPoints.set(effect, TRACED.has(effect) ? await findEntryPoints(queries, found) : [MATCHES_ALL]);
  return catalog;
}

function analyzeSource(text: string, language: string): { names: string[]; effects: Set<CatalogEffect> } {
  const mentions = findSettingMentions(text);
  const names = mentions.flatMap(({ name }) => (typeof name === "string" && name.includes(".") ? name : []));
  if (language === "defaults") return { names, effects: new Set() };
  if (language === "trigger" || mentions.some(({ name }) => typeof name !== "string"))
    names.push(...findQuotedNames(text));
  const effects = new Set<CatalogEffect>(mentions.flatMap((mention) => classifyMention(mention) ?? []));
  const hasGlobals = language.startsWith("plpython")
    ? /\b(?:[GS]D|global)\b/.test(text)
    : /^pl(?!pgsql$)/.test(language);
  if (hasGlobals || leavesHiddenState(text) || (language === "plpgsql" && HAS_RELATIVE_TIME.test(text)))
    effects.add("hidden");
  if (language === "plpgsql" && HAS_DATE.test(text)) effects.add("dates");
  return { names, effects };
}

/** Spec: KEEP-8 */
function mayOutdateSnapshot(text: string, language: string): boolean {
  if (language === "defaults") return false;
  if (!["", "trigger", "sql", "plpgsql", "c", "internal"].includes(language)) return true;
  // Even a SET LOCAL creates a custom setting for good.
  const sets = findSettingMentions(text).some(
    ({ use, name }) => use === "set" || (use === "set-local" && (typeof name !== "string" || name.includes("."))),
  );
  // The definitions of triggers, rules and some functions begin with CREATE, and a trigger's ends with EXECUTE.
  return sets || mayChangeState(text.replace(/^CREATE /, "").replace(/ EXECUTE FUNCTION /, " "));
}

/**
 * Lists the names through which a statement can reach these objects. `pg_depend` does not cover function bodies, so
 * those are searched for the names, level by level.
 */
async function findEntryPoints(queries: PostgresQueries, objects: string[]): Promise<string[]> {
  const names = new Set<string>();
  for (let depth = 0, words = ""; depth < MAX_DEPTH; depth += 1) {
    const [, rows = []] = await queries.queryRows(
      USE_NEUTRAL_SETTINGS,
      statement(ENTRY_POINTS_SQL, objects.join(" "), words),
    );
    const added = rows.map(([name = ""]) => name).filter((name) => !names.has(name));
    if (added.length === 0) return [...names];
    for (const name of added) names.add(name);
    const longestWords = added.map((name) => name.split(/\W/).reduce((a, b) => (b.length > a.length ? b : a)));
    if (longestWords.includes(MATCHES_ALL)) break;
    words = longestWords.join(" ").toLowerCase();
  }
  return [MATCHES_ALL];
}

interface CatalogRead {
  beganMs: number;
  /** Null while the read is in progress. */
  endedMs: number | null;
  result: Promise<{ stamp: string; catalog: Catalog }>;
}

/** Caches each database's catalog, so that one session reads it for all sessions that move at the same time. */
export class PostgresCatalogs {
  readonly #purpose: CatalogPurpose;
  readonly #latest = new Map<string, CatalogRead>();
  readonly #complete = new Map<string, Catalog>();

  constructor(purpose: CatalogPurpose) {
    this.#purpose = purpose;
  }

  /** Returns the catalog as it was when it was last read, however long ago that is. */
  peek(database: string): Catalog | undefined {
    return this.#complete.get(database);
  }

  /**
   * Returns the catalog as of some time after `sinceMs`, by `performance.now()`. It then covers everything that a
   * session idle since that time has used.
   */
  async get(database: string, queries: PostgresQueries, sinceMs: number): Promise<Catalog> {
    for (;;) {
      const latest = this.#latest.get(database);
      const isFresh = latest && performance.now() - (latest.endedMs ?? Infinity) < FRESH_FOR_MS;
      // The session that was reading the catalog may have ended. In that case the next session reads it.
      const known = await latest?.result.catch(() => undefined);
      if (known && isFresh && latest.beganMs > sinceMs) return known.catalog;
      if (this.#latest.get(database) !== latest) continue;
      const beganMs = performance.now();
      const read: CatalogRead = { beganMs, endedMs: null, result: refreshCatalog(queries, this.#purpose, known) };
      this.#latest.set(database, read);
      const { catalog } = await read.result.finally(() => (read.endedMs = performance.now()));
      this.#complete.set(database, catalog);
      return catalog;
    }
  }
}

async function refreshCatalog(
  session: PostgresQueries,
  purpose: CatalogPurpose,
  known?: Awaited<CatalogRead["result"]>,
): CatalogRead["result"] {
  const queries = session.withLimit(MAX_CATALOG_BYTES);
  const [, rows] = await queries.queryRows(USE_NEUTRAL_SETTINGS, statement(STAMP_SQL));
  const stamp = rows?.[0]?.[0] ?? "";
  return stamp === known?.stamp ? known : { stamp, catalog: await readCatalog(queries, purpose) };
}
