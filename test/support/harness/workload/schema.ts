/**
 * The schema of the production-like workload: 2 GB of rows, and 10,000 tables in many schemas, whose triggers share a
 * function.
 */
import type { EngineName } from "#shared/domain/position.ts";

export const TENANTS = 25;
export const TABLES = 400;
/** Each row is about 1 kB. */
export const ROWS = 2_000_000;
const NUMBERS = 100_000;
/** Room for 1,000 idle sessions, the busy ones and the agents. */
const MAX_CONNECTIONS = 1_200;

const range = (length: number): number[] => Array.from({ length }, (_, index) => index);
const DIGITS = `(${range(10)
  .map((digit) => `SELECT ${digit} AS d`)
  .join(" UNION ALL ")})`;

const COMMON = [
  "CREATE TABLE numbers (n int PRIMARY KEY)",
  `INSERT INTO numbers SELECT ${range(5)
    .map((place) => `p${place}.d * ${10 ** place}`)
    .join(" + ")}
    FROM ${range(5)
      .map((place) => `${DIGITS} p${place}`)
      .join()}`,
  ...["orders", "staging", "documents"].map(
    (name) => `CREATE TABLE ${name} (id int PRIMARY KEY, version int, body varchar(1400))`,
  ),
  ...range(ROWS / NUMBERS).map(
    (part) => `INSERT INTO orders SELECT ${part * NUMBERS} + n, 0, repeat(md5(concat(n)), 30) FROM numbers ORDER BY n`,
  ),
];

function tenants(trigger: (schema: string, table: string) => string): string[] {
  return range(TENANTS).flatMap((tenant) =>
    [`CREATE SCHEMA tenant${tenant}`].concat(
      range(TABLES).flatMap((table) => [
        `CREATE TABLE tenant${tenant}.t${table} (id int PRIMARY KEY, author varchar(64))`,
        trigger(`tenant${tenant}`, `t${table}`),
      ]),
    ),
  );
}

const POSTGRES = [
  ...COMMON,
  "CREATE INDEX ON documents USING gin (to_tsvector('simple', body))",
  `CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    NEW.author := current_setting('app.author', true); PERFORM set_config('app.' || TG_TABLE_NAME, 'changed', true); RETURN NEW; END $$`,
  ...tenants(
    (schema, table) =>
      `CREATE TRIGGER stamp BEFORE INSERT ON ${schema}.${table} FOR EACH ROW EXECUTE FUNCTION public.stamp()`,
  ),
  "VACUUM (FREEZE, ANALYZE)",
];

const BINLOG = [
  ...COMMON,
  "CREATE FULLTEXT INDEX words ON documents (body)",
  "CREATE FUNCTION author() RETURNS varchar(64) DETERMINISTIC RETURN 'app'",
  ...tenants(
    (schema, table) =>
      `CREATE TRIGGER ${schema}.stamp_${table} BEFORE INSERT ON ${schema}.${table} FOR EACH ROW SET NEW.author = app.author()`,
  ),
];

export const SCHEMA: Record<EngineName, string[]> = { postgres: POSTGRES, mariadb: BINLOG, mysql: BINLOG };

/** Settings for a cache that holds 1 GB of dirty pages, and a log that is large enough not to force a flush of them. */
export const SETTINGS: Record<EngineName, string[]> = {
  postgres: ["shared_buffers = 1536MB", "max_wal_size = 4GB", "wal_level = logical", "wal_compression = lz4"],
  mariadb: ["innodb-buffer-pool-size = 1536M", "innodb-log-file-size = 512M"],
  mysql: [
    "innodb-buffer-pool-size = 1536M",
    "innodb-redo-log-capacity = 512M",
    "innodb-max-dirty-pages-pct-lwm = 0",
    "innodb-idle-flush-pct = 0",
  ],
};

/**
 * These apply to empty servers too. MySQL needs the Performance Schema, from which the connector reads the state of a
 * kept session.
 */
export function sessionSettings(engine: EngineName): string[] {
  return [`max_connections = ${MAX_CONNECTIONS}`, ...(engine === "mysql" ? ["performance-schema = 1"] : [])];
}
