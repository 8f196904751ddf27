/**
 * Finds the collations that indexes use and whose version on this host may differ from the version that the indexes
 * were built with. The same visits to the databases find the installed extensions. Spec: DEFECT-5
 */
import { Deadline } from "../../../os/deadline.ts";
import type { Row } from "../connection/connection.ts";
import type { IndexCollation } from "#shared/domain/messages.ts";
import { MAX_PROFILE } from "#shared/domain/wire/limits.ts";

/**
 * Each database needs its own connection. So one call queries only the least recently visited databases, and uses
 * cached results for the others.
 */
const MAX_VISITS = 20;
const VISITS_TIMEOUT_MS = 1_000;

/** Hash indexes and the pattern operator classes do not sort by their collation. */
const USED_SQL = `
  SELECT c.collprovider = 'd' AS is_default, format('%I.%I', n.nspname, c.collname) AS collation, c.collname::text AS locale,
    c.collversion AS built, CASE WHEN c.collprovider <> 'd' THEN pg_collation_actual_version(c.oid) END AS actual
  FROM pg_collation c JOIN pg_namespace n ON n.oid = c.collnamespace
  WHERE c.oid IN (
    SELECT k.coll FROM pg_index i, unnest(i.indcollation::oid[], i.indclass::oid[]) AS k(coll, class), pg_opclass o, pg_am a
    WHERE o.oid = k.class AND a.oid = o.opcmethod AND a.amname <> 'hash' AND o.opcname !~ '_pattern_ops$')
  ORDER BY 2`;

const VISIT_SQL = `
  SELECT (SELECT coalesce(json_agg(u), '[]') FROM (${USED_SQL}) u) AS used,
    (SELECT coalesce(json_agg(e), '[]') FROM (SELECT extname AS name, extversion AS version FROM pg_extension) e) AS extensions`;

export interface DatabaseCollation {
  name: string;
  isTemplate: boolean;
  /** The database's default collation. */
  defaultCollation: IndexCollation;
}

interface Visit {
  atMs: number;
  /** The rows of USED_SQL, or null if that query has never succeeded in this database. */
  used: Row[] | null;
  extensions?: Row[];
}

export class CollationWatch {
  #visits = new Map<string, Visit>();

  /** The names and versions of the extensions that `read` has found in any database. */
  get extensions(): Row[] {
    return [...this.#visits.values()].flatMap(({ extensions = [] }) => extensions);
  }

  /**
   * Returns the used collations whose version differs or is unknown. `query` runs SQL in one database with a timeout.
   * Never rejects.
   */
  async read(
    all: readonly DatabaseCollation[],
    query: (database: string, sql: string, ms: number) => Promise<Row[]>,
    ms: number,
  ): Promise<IndexCollation[]> {
    const deadline = new Deadline(Math.min(ms, VISITS_TIMEOUT_MS));
    // A session in a template database would block CREATE DATABASE.
    const databases = all.filter(({ isTemplate }) => !isTemplate);
    const visits = new Map(databases.map(({ name }) => [name, this.#visits.get(name) ?? { atMs: 0, used: null }]));
    this.#visits = visits;
    for (const [name, visit] of [...visits].toSorted(([, a], [, b]) => a.atMs - b.atMs).slice(0, MAX_VISITS)) {
      if (deadline.isExpired) break;
      visit.atMs = performance.now();
      const [row] = await query(name, VISIT_SQL, deadline.remainingMs).catch(() => []);
      if (row) Object.assign(visit, row);
    }
    return databases
      .flatMap(({ name, defaultCollation }) => listUsedCollations(defaultCollation, visits.get(name)?.used ?? null))
      .filter(({ built, actual }) => (built ?? "") !== actual)
      .toSorted((a, b) => Number(a.built === null) - Number(b.built === null))
      .slice(0, MAX_PROFILE.collations);
  }
}

/** If the agent cannot query a database, it assumes that the default collation is in use. */
function listUsedCollations(defaultCollation: IndexCollation, used: Row[] | null): IndexCollation[] {
  if (used === null) return [defaultCollation];
  return used.map((row) =>
    row["is_default"] === true
      ? defaultCollation
      : {
          database: defaultCollation.database,
          collation: String(row["collation"]),
          locale: String(row["locale"]),
          built: row["built"] as string | null,
          actual: (row["actual"] ?? "") as string,
        },
  );
}
