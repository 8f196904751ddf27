/** Reads the tables of a dataservice into a `Copy`, in full or incrementally, and writes a `Copy` into them. */
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import type { Copy } from "#shared/protocol/copies.ts";
import { migrate, MIGRATIONS } from "./migrations.ts";

export const NEWEST_MIGRATION = MIGRATIONS.at(-1)?.id ?? 0;

/** While the cluster is idle, only the lease changes. It is copied to the standby only once in this many renewals. */
const LEASE_EXTENSIONS_PER_COPY = 32;

/**
 * The fields of a cursor, which is the string that identifies the state at which a copy was taken. The first three
 * identify a history: if one of them differs, the next copy must be a full one.
 */
const CURSOR_FIELDS = [
  "creation",
  "generation",
  "installation",
  "version",
  "lease",
  "event",
  "op",
  "answer",
  "ended",
] as const;
type CursorFields = Record<(typeof CURSOR_FIELDS)[number], number | string>;

/**
 * The tables to copy. A table that keeps growing is copied incrementally: the condition `changed` selects the rows that
 * may have changed, with the cursor fields in `by` as its parameters. A table with null is always copied in full.
 */
const TABLES: Record<string, { key: string; changed: string; by: (keyof CursorFields)[] } | null> = {
  state: null,
  lease: null,
  reigns: null,
  tokens: null,
  keyring: null,
  webhooks: null,
  problems: null,
  silences: null,
  unobserved: null,
  incidents: { key: "id", changed: "event_id >= ?", by: ["event"] },
  events: { key: "id", changed: "id > ?", by: ["event"] },
  operations: { key: "op", changed: "op >= ?", by: ["op"] },
  transcript: { key: "op", changed: "op >= ?", by: ["op"] },
  deliveries: { key: "n", changed: "event_id > ? OR ended_wall_ms >= ?", by: ["event", "ended"] },
  answered_requests: { key: "n", changed: "wall_ms >= ?", by: ["answer"] },
};

/** Returns a cursor that identifies what is stored now. */
export function computeCursor(sql: SqlStorage, { durable, lease }: ClusterState): string {
  const stored = sql
    .exec<Pick<CursorFields, "creation" | "generation" | "event" | "answer" | "ended">>(
      `SELECT creation, generation, (SELECT coalesce(max(id), 0) FROM events) AS event,
        (SELECT coalesce(max(wall_ms), 0) FROM answered_requests) AS answer,
        (SELECT coalesce(max(ended_wall_ms), 0) FROM deliveries) AS ended FROM meta`,
    )
    .one();
  const fields: CursorFields = {
    ...stored,
    installation: durable.installation.number,
    version: durable.version,
    lease: Math.floor((lease?.serial ?? 0) / LEASE_EXTENSIONS_PER_COPY),
    // The oldest operation whose rows may still change. A configuration change can still be running after later
    // operations have begun.
    op: Math.min(
      durable.operation?.op ?? durable.op,
      durable.config?.change?.op ?? Infinity,
      durable.upgrade?.operation?.op ?? Infinity,
    ),
  };
  return CURSOR_FIELDS.map((name) => fields[name]).join("_");
}

function isSameHistory(requested: string, cursor: string): boolean {
  return requested.startsWith(`${cursor.split("_", 3).join("_")}_`);
}

/**
 * Returns the id of the last event in the copy that `requested` identifies. Returns null if that copy is from another
 * history than the current `cursor`, for example from before a restart or a takeover.
 */
export function parseCursorEvent(requested: string, cursor: string): number | null {
  return isSameHistory(requested, cursor) ? Number(requested.split("_")[CURSOR_FIELDS.indexOf("event")]) : null;
}

/**
 * Returns the rows that have changed since the copy that `requested` identifies. Returns all rows if that copy is from
 * another history, for example from before a restart or a takeover.
 */
export function readTables(
  sql: SqlStorage,
  state: ClusterState,
  requested: string,
): Pick<Copy, "since" | "cursor" | "tables"> {
  const cursor = computeCursor(sql, state);
  const since = isSameHistory(requested, cursor) ? requested : "";
  const getField = (name: keyof CursorFields): number => Number(since.split("_")[CURSOR_FIELDS.indexOf(name)]);
  const tables: Copy["tables"] = {};
  for (const [name, growing] of since === cursor ? [] : Object.entries(TABLES)) {
    const part = since === "" ? null : growing;
    const found = sql.exec(`SELECT * FROM ${name} WHERE ${part?.changed ?? "true"}`, ...(part?.by.map(getField) ?? []));
    const rows = [...found.raw<(string | number | null)[]>()];
    tables[name] = { columns: found.columnNames, rows, kept: part ? listKeyRanges(sql, name, part.key) : [] };
  }
  return { since, cursor, tables };
}

function listKeyRanges(sql: SqlStorage, table: string, key: string): [number, number][] {
  const ranges: [number, number][] = [];
  for (const [value] of sql.exec(`SELECT DISTINCT ${key} FROM ${table} ORDER BY 1`).raw<[number]>()) {
    const last = ranges.at(-1);
    if (last?.[1] === value - 1) last[1] = value;
    else ranges.push([value, value]);
  }
  return ranges;
}

/**
 * Writes a copy into the tables. Call this in a transaction. For a full copy, the tables are first recreated with the
 * schema of the version that made it, and are migrated afterwards.
 */
export function writeTables(sql: SqlStorage, copy: Copy, now: { generation: number; wallMs: number }): void {
  if (copy.since === "") {
    for (const name of [...Object.keys(TABLES), "meta", "timers", "samples", "migrations"])
      sql.exec(`DROP TABLE IF EXISTS ${name}`);
    migrate(sql, MIGRATIONS.slice(0, copy.migration), now.wallMs);
    sql.exec("INSERT INTO meta (id, generation, creation) VALUES (1, ?, ?)", now.generation, copy.creation);
  }
  for (const [name, { columns, rows, kept }] of Object.entries(copy.tables)) {
    if (!Object.hasOwn(TABLES, name)) throw new Error("it has an unknown table");
    const key = TABLES[name]?.key;
    if (key === undefined) sql.exec(`DELETE FROM ${name}`);
    else deleteOutsideRanges(sql, name, key, kept);
    const insert = `INSERT OR REPLACE INTO ${name} (${columns.join()}) VALUES (${columns.map(() => "?").join()})`;
    for (const row of rows) sql.exec(insert, ...row);
  }
  migrate(sql, MIGRATIONS, now.wallMs);
}

function deleteOutsideRanges(sql: SqlStorage, table: string, key: string, kept: [number, number][]): void {
  let after = -1;
  for (const [first, last] of kept) {
    sql.exec(`DELETE FROM ${table} WHERE ${key} > ? AND ${key} < ?`, after, first);
    after = last;
  }
  sql.exec(`DELETE FROM ${table} WHERE ${key} > ?`, after);
}
