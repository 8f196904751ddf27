/**
 * The schema of a Durable Object's database, as an ordered list of migrations. A released migration is never edited:
 * every change is a new one. The table `migrations` records which have been applied.
 */
import { dropRowValues, withoutRowValues } from "#shared/domain/row-values.ts";
import { completeState } from "./state-migration.ts";

export interface Migration {
  id: number;
  name: string;
  statements: readonly string[];
  /** A change that SQL cannot express. */
  run?: (sql: SqlStorage) => void;
}

export const MIGRATIONS: readonly Migration[] = [
  {
    id: 1,
    name: "first tables",
    statements: [
      // `generation` identifies the instance that may write. Each start of the object takes the next number.
      "CREATE TABLE meta (id INTEGER PRIMARY KEY CHECK (id = 1), generation INTEGER NOT NULL)",
      "CREATE TABLE state (id INTEGER PRIMARY KEY CHECK (id = 1), body TEXT NOT NULL)",
      // While the cluster is idle, only this row is written. Each response that carries a lease or a command increments
      // `confirmations`, so that it always comes with a write.
      "CREATE TABLE lease (id INTEGER PRIMARY KEY CHECK (id = 1), body TEXT, confirmations INTEGER NOT NULL)",
      "CREATE TABLE reigns (epoch INTEGER PRIMARY KEY, body TEXT NOT NULL)",
      "CREATE TABLE events (id INTEGER PRIMARY KEY, wall_ms INTEGER NOT NULL, body TEXT NOT NULL)",
      "CREATE TABLE operations (op INTEGER PRIMARY KEY, body TEXT NOT NULL)",
      "CREATE TABLE transcript (op INTEGER NOT NULL, line INTEGER NOT NULL, body TEXT NOT NULL, PRIMARY KEY (op, line)) WITHOUT ROWID",
      "CREATE TABLE tokens (id TEXT PRIMARY KEY, kind TEXT NOT NULL, host TEXT, sha256 TEXT NOT NULL, created_wall_ms INTEGER NOT NULL) WITHOUT ROWID",
      "CREATE TABLE timers (name TEXT PRIMARY KEY, due_wall_ms INTEGER NOT NULL) WITHOUT ROWID",
    ],
  },
  {
    id: 2,
    name: "labels of tokens, webhooks",
    statements: [
      "ALTER TABLE tokens ADD COLUMN label TEXT",
      // `events` is a JSON list of event kinds, or null for all. The secret signs messages, so it cannot be stored as a
      // hash.
      "CREATE TABLE webhooks (id TEXT PRIMARY KEY, url TEXT NOT NULL, events TEXT, secret TEXT NOT NULL, created_wall_ms INTEGER NOT NULL) WITHOUT ROWID",
      // The outbox. A row is written together with its event and holds the whole body, so that every attempt sends the
      // same message.
      "CREATE TABLE deliveries (n INTEGER PRIMARY KEY, webhook TEXT NOT NULL, event_id INTEGER NOT NULL, type TEXT NOT NULL, body TEXT NOT NULL, state TEXT NOT NULL, tries INTEGER NOT NULL, created_wall_ms INTEGER NOT NULL, next_try_wall_ms INTEGER, ended_wall_ms INTEGER, last_error TEXT)",
      "CREATE INDEX deliveries_of_webhook ON deliveries (webhook, state, n)",
    ],
  },
  {
    id: 3,
    name: "each creation has a name of its own",
    statements: [
      // `creation` is a random id for each creation of the dataservice. `generation` alone is not unique, because it
      // starts from 1 again when a dataservice is deleted and created again in the same object.
      "ALTER TABLE meta ADD COLUMN creation TEXT NOT NULL DEFAULT ''",
      "UPDATE meta SET creation = hex(randomblob(16))",
    ],
  },
  {
    id: 4,
    name: "templates of webhooks, and those that are disabled",
    statements: [
      "ALTER TABLE webhooks ADD COLUMN template TEXT NOT NULL DEFAULT 'standard'",
      "ALTER TABLE webhooks ADD COLUMN routing_key TEXT",
      // The outage that was reported to the receiver, as JSON.
      "ALTER TABLE webhooks ADD COLUMN outage TEXT",
      "ALTER TABLE webhooks ADD COLUMN disabled_wall_ms INTEGER",
    ],
  },
  {
    id: 5,
    name: "answers to requests with an Idempotency-Key",
    statements: [
      "CREATE TABLE answered_requests (n INTEGER PRIMARY KEY, caller TEXT NOT NULL, key TEXT NOT NULL, fingerprint TEXT NOT NULL, answer TEXT NOT NULL, wall_ms INTEGER NOT NULL, UNIQUE (caller, key))",
    ],
  },
  {
    id: 6,
    name: "ids of messages that differ after a restore",
    // Pending deliveries keep their id, because their receiver may already have them.
    statements: ["ALTER TABLE deliveries ADD COLUMN id_suffix TEXT NOT NULL DEFAULT ''"],
  },
  // This changes no table. It only makes earlier versions refuse this storage. On a copy of the storage, they would
  // make decisions before the members have confirmed that they obey this coordinator.
  { id: 7, name: "the installation in the state", statements: [] },
  // Version 0.3.0 would ignore what later versions add to the state, so it must refuse this storage.
  {
    id: 8,
    name: "the state of version 0.4.0, the problems that are raised, and rotations",
    statements: [
      "CREATE TABLE problems (id INTEGER PRIMARY KEY CHECK (id = 1), body TEXT NOT NULL)",
      "CREATE TABLE keyring (id INTEGER PRIMARY KEY CHECK (id = 1), body TEXT NOT NULL)",
      "ALTER TABLE tokens ADD COLUMN expires_wall_ms INTEGER",
      "ALTER TABLE tokens ADD COLUMN replaces TEXT",
      "ALTER TABLE tokens ADD COLUMN seed TEXT",
    ],
  },
  // Version 0.4.0 would ignore what later versions add to the state, so it must refuse this storage.
  {
    id: 9,
    name: "the state of version 0.5.0, and the hosts' silences",
    statements: ["CREATE TABLE silences (host TEXT PRIMARY KEY, body TEXT NOT NULL) WITHOUT ROWID"],
  },
  {
    id: 10,
    name: "incidents, and the samples of a week",
    statements: [
      "CREATE TABLE incidents (id INTEGER PRIMARY KEY, event_id INTEGER NOT NULL, body TEXT NOT NULL)",
      "CREATE TABLE unobserved (n INTEGER PRIMARY KEY, from_wall_ms INTEGER NOT NULL, to_wall_ms INTEGER NOT NULL)",
      "CREATE TABLE samples (slot INTEGER PRIMARY KEY, body TEXT NOT NULL)",
    ],
  },
  // Version 0.5.0 would ignore what later versions add to the state, so it must refuse this storage.
  { id: 11, name: "the state of version 0.6.0", statements: ["DROP TABLE timers"] },
  // Version 0.6.0 would ignore what later versions add to the state, so it must refuse this storage.
  { id: 12, name: "the state of version 0.7.0", statements: [] },
  // Version 0.7.0 would promote a member that lacks commits, and ignore the default durability.
  { id: 13, name: "the state of version 0.8.0", statements: [] },
  { id: 14, name: "no values of users' rows", statements: [], run: removeRowValues },
  { id: 15, name: "every field of the state", statements: [], run: completeState },
];

/** Cuts the stored messages of servers, and every sentence that was made of one. Spec: DATA-1 */
function removeRowValues(sql: SqlStorage): void {
  const inAnyText = (_: string, value: unknown) => (typeof value === "string" ? withoutRowValues(value) : value);
  const places = [
    ["state", "id", "body"],
    ["problems", "id", "body"],
    ["events", "id", "body"],
    ["incidents", "id", "body"],
    ["operations", "op", "body"],
    ["transcript", "op || '/' || line", "body"],
    ["deliveries", "n", "body"],
    ["webhooks", "id", "outage"],
    ["answered_requests", "n", "answer"],
  ];
  for (const [table, key, column] of places) {
    const rows = sql.exec<{ key: string; text: string }>(
      `SELECT ${key} AS key, ${column} AS text FROM ${table} WHERE text IS NOT NULL`,
    );
    for (const row of rows.toArray()) {
      // The state also has the operator's own texts, such as the servers' settings.
      const cut = JSON.stringify(JSON.parse(row.text), table === "state" ? dropRowValues : inAnyText);
      if (cut !== row.text) sql.exec(`UPDATE ${table} SET ${column} = ? WHERE ${key} = ?`, cut, row.key);
    }
  }
}

/** Whether this object has tables. This only reads, because a write would make the platform persist the object. */
export function isSetUp(sql: SqlStorage): boolean {
  return sql.exec("SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'migrations'").toArray().length > 0;
}

/**
 * Applies the missing migrations in order, and returns how many there were. Call it in a transaction. It throws if the
 * storage is newer than this code, because old code must not write into tables that it does not know.
 */
export function migrate(sql: SqlStorage, migrations: readonly Migration[], wallMs: number): number {
  sql.exec(
    "CREATE TABLE IF NOT EXISTS migrations (id INTEGER PRIMARY KEY, name TEXT NOT NULL, applied_wall_ms INTEGER NOT NULL)",
  );
  const { applied } = sql.exec<{ applied: number }>("SELECT coalesce(max(id), 0) AS applied FROM migrations").one();
  const known = migrations.at(-1)?.id ?? 0;
  if (applied > known)
    throw new Error(`storage is at migration ${applied}, this code knows ${known}: deploy the newer Worker`);
  const missing = migrations.filter((migration) => migration.id > applied);
  for (const { id, name, statements, run } of missing) {
    for (const statement of statements) sql.exec(statement);
    run?.(sql);
    sql.exec("INSERT INTO migrations (id, name, applied_wall_ms) VALUES (?, ?, ?)", id, name, wallMs);
  }
  return missing.length;
}
