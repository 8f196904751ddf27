/**
 * The run's database: every kind of table that an engine has. A write counts as present where a table or view shows its `id`, with
 * that id's MD5 as its `body`. Tables that are read through a view call their key `n`. Those named `brief_*` may lose their rows.
 */
import type { EngineName } from "#shared/domain/position.ts";

type Write = (id: number) => string[];

interface Database {
  schema: string;
  /** These take turns. */
  writes: Write[];
  /** DDL, of which one follows `WRITES_BETWEEN_DDL` other writes. */
  changes: Write[];
  /** The server does not make these durable, so they are done between episodes. */
  atRest: Write[];
}

/** On every database host, for tablespaces. */
export const OUTSIDE = "/srv/outside";
const WRITES_BETWEEN_DDL = 40;
const COLUMNS = "id int NOT NULL, body varchar(32) NOT NULL";
const KEYED = `${COLUMNS}, PRIMARY KEY (id)`;
/** Longer than a page. */
const LONG = 600;

export const insert = (table: string, id: number): string => `INSERT INTO ${table} VALUES (${id}, md5('${id}'))`;
const into =
  (table: string): Write =>
  (id) => [insert(table, id)];
const after =
  (statement: string, table: string): Write =>
  (id) => [statement, insert(table, id)];
const made =
  (options: string): Write =>
  (id) => [`CREATE TABLE made_${id} (${KEYED}) ${options}`, insert(`made_${id}`, id)];

const ON_ALL: Write[] = [
  ...["parts", "keyless", "watched"].map(into),
  (id) => [`INSERT INTO long_values VALUES (${id}, repeat(md5('${id}'), ${LONG}))`],
  (id) => [`INSERT INTO numbered (n) VALUES (${id})`],
  (id) => [`INSERT INTO indexed (id, body) VALUES (${id}, md5('${id}'))`],
  (id) => [`CALL revise(${id})`],
];

/** A row is inserted with a wrong value, and mended. Another comes and goes. */
const REVISE = `INSERT INTO revised VALUES (k, 'draft'), (-k, 'draft');
  UPDATE revised SET body = digest_of(k) WHERE id = k; DELETE FROM revised WHERE id = -k;`;

const COMMON = `CREATE TABLE t (id int PRIMARY KEY);
CREATE TABLE keyless (${COLUMNS});
CREATE TABLE revised (${KEYED});
CREATE TABLE watched (n int PRIMARY KEY, note varchar(32));
CREATE TABLE audit (n int PRIMARY KEY, note varchar(32), FOREIGN KEY (n) REFERENCES watched (n));
CREATE VIEW audited AS SELECT n AS id, audit.note AS body FROM watched JOIN audit USING (n);
CREATE VIEW whole_values AS SELECT n AS id, digest_of(n) AS body FROM long_values WHERE value = repeat(digest_of(n), ${LONG});`;

const POSTGRES: Database = {
  schema: `CREATE TABLESPACE outside OWNER app LOCATION '${OUTSIDE}';
SET ROLE app;
CREATE FUNCTION digest_of(k int) RETURNS text IMMUTABLE RETURN md5(k::text);
CREATE TABLE long_values (n int PRIMARY KEY, value text STORAGE EXTERNAL) TABLESPACE outside;
${COMMON}
CREATE TABLE "Bestellungen für Köln" (${KEYED}) TABLESPACE outside;
CREATE TABLE moving (${KEYED});
CREATE TABLE heir (extra int DEFAULT 7) INHERITS (keyless);
CREATE UNLOGGED TABLE brief_unlogged (${KEYED});
CREATE TABLE parts (${KEYED}) PARTITION BY HASH (id);
CREATE TABLE part_0 PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE part_1 PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 1) TABLESPACE outside;
CREATE TYPE mood AS ENUM ('calm', 'cross');
CREATE TABLE indexed (${KEYED}, mood mood DEFAULT 'calm', words tsvector GENERATED ALWAYS AS (to_tsvector('simple', body)) STORED,
  place point GENERATED ALWAYS AS (point(id, id)) STORED);
CREATE INDEX ON indexed USING gin (words); CREATE INDEX ON indexed USING gist (place); CREATE INDEX ON indexed USING spgist (place);
CREATE INDEX ON indexed USING brin (id); CREATE INDEX ON indexed USING hash (body) TABLESPACE outside;
CREATE TABLE numbered (number bigserial PRIMARY KEY, n int);
CREATE VIEW below_sequence AS SELECT n AS id FROM numbered WHERE number <= (SELECT last_value FROM numbered_number_seq);
CREATE TABLE objects (n int PRIMARY KEY, object oid);
CREATE VIEW whole_objects AS SELECT n AS id FROM objects WHERE lo_get(object) = repeat(digest_of(n), ${LONG})::bytea;
CREATE MATERIALIZED VIEW summary AS SELECT count(*) FROM t;
CREATE PROCEDURE revise(k int) LANGUAGE plpgsql AS $$ BEGIN ${REVISE} END $$;
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO audit VALUES (NEW.n, NEW.note); RETURN NULL; END $$;
CREATE TRIGGER audit AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION audit();
CREATE VIEW definitions AS SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'public'::regnamespace
  UNION ALL SELECT pg_get_triggerdef(oid) FROM pg_trigger UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = 'public';`,
  writes: [
    ...ON_ALL,
    ...['"Bestellungen für Köln"', "moving", "heir"].map(into),
    (id) => [insert("brief_unlogged", id), insert("moving", id)],
    (id) => [`INSERT INTO objects VALUES (${id}, lo_from_bytea(0, repeat(md5('${id}'), ${LONG})::bytea))`],
  ],
  changes: [
    made("TABLESPACE outside"),
    after("ALTER TABLE moving SET TABLESPACE outside", "moving"),
    after("VACUUM FULL revised", "revised"),
    after("ALTER TABLE moving SET TABLESPACE pg_default", "moving"),
    after("REFRESH MATERIALIZED VIEW summary", "moving"),
  ],
  atRest: [],
};

const MAY_BE_EMPTY = "COMMENT 'interrex: may be empty'";

/** `encrypted`: the option of a table. */
function binlogSchema(encrypted: string): string {
  return `USE app;
CREATE FUNCTION digest_of(k int) RETURNS char(32) DETERMINISTIC RETURN md5(k);
CREATE TABLE long_values (n int PRIMARY KEY, value longtext) ${encrypted};
${COMMON}
CREATE TABLE secret (${KEYED}) ${encrypted};
CREATE TABLE \`Bestellungen für Köln\` (${KEYED}) ROW_FORMAT = REDUNDANT;
CREATE TABLE compressed (${KEYED}) ROW_FORMAT = COMPRESSED KEY_BLOCK_SIZE = 4;
CREATE TABLE parts (${KEYED}) PARTITION BY HASH (id) PARTITIONS 2;
CREATE TABLE indexed (${KEYED}, doubled bigint AS (2 * id) VIRTUAL, place point NOT NULL DEFAULT (point(1, 2)),
  document json DEFAULT ('{"a": 1}'), KEY (doubled), FULLTEXT (body), SPATIAL (place));
CREATE TABLE brief_memory (${KEYED}) ENGINE = MEMORY ${MAY_BE_EMPTY};
CREATE TABLE brief_blackhole (${KEYED}) ENGINE = BLACKHOLE;
CREATE PROCEDURE revise(k int) BEGIN START TRANSACTION; ${REVISE} COMMIT; END;
CREATE TRIGGER audit AFTER INSERT ON watched FOR EACH ROW INSERT INTO audit VALUES (NEW.n, NEW.note);
CREATE EVENT yearly ON SCHEDULE EVERY 1 YEAR STARTS NOW() + INTERVAL 1 YEAR DO DELETE FROM keyless;
CREATE VIEW definitions AS SELECT routine_definition AS text FROM information_schema.routines WHERE routine_schema = 'app'
  UNION ALL SELECT action_statement FROM information_schema.triggers WHERE trigger_schema = 'app'
  UNION ALL SELECT event_definition FROM information_schema.events WHERE event_schema = 'app';`;
}

const ON_BINLOG = [...ON_ALL, ...["secret", "`Bestellungen für Köln`", "compressed"].map(into)];

const MARIADB: Database = {
  schema: `${binlogSchema("ENCRYPTED = YES")}
CREATE TABLE packed (${KEYED}) PAGE_COMPRESSED = 1;
CREATE TABLE elsewhere (${KEYED}) DATA DIRECTORY = '${OUTSIDE}';
CREATE TABLE versioned (${KEYED}) WITH SYSTEM VERSIONING;
CREATE VIEW versions AS SELECT id AS n, body, row_start, row_end FROM versioned FOR SYSTEM_TIME ALL;
CREATE SEQUENCE numbers CACHE 5;
CREATE TABLE numbered (number bigint PRIMARY KEY DEFAULT (NEXT VALUE FOR numbers), n int);
CREATE VIEW below_sequence AS SELECT n AS id FROM numbered WHERE number < (SELECT next_not_cached_value FROM numbers);
CREATE TABLE of_myisam (${KEYED}) ENGINE = MyISAM;
CREATE TABLE of_merge (${KEYED}) ENGINE = MERGE UNION = (of_myisam);
CREATE TABLE of_aria (${KEYED}) ENGINE = Aria;
CREATE TABLE of_csv (${COLUMNS}) ENGINE = CSV;
CREATE TABLE of_archive (${COLUMNS}) ENGINE = ARCHIVE;
CREATE TABLE lookup ENGINE = CSV SELECT 'unchanged' AS word;`,
  writes: [
    ...ON_BINLOG,
    ...["packed", "elsewhere"].map(into),
    (id) => [`INSERT INTO versioned VALUES (${id}, 'draft')`, `UPDATE versioned SET body = md5(id) WHERE id = ${id}`],
  ],
  changes: [
    made("ENCRYPTED = YES"),
    after("ALTER TABLE secret FORCE", "secret"),
    made("PAGE_COMPRESSED = 1"),
    after("OPTIMIZE TABLE indexed", "secret"),
  ],
  atRest: [
    ...["of_myisam", "of_aria", "of_csv", "of_archive", "brief_memory", "brief_blackhole"].map(into),
    made(`DATA DIRECTORY = '${OUTSIDE}'`),
    after("OPTIMIZE TABLE elsewhere", "elsewhere"),
  ],
};

/** The clone plugin copies only InnoDB, and nothing from outside the data directory. */
const MYSQL: Database = {
  schema: `${binlogSchema("ENCRYPTION = 'Y'")}
CREATE TABLESPACE general ADD DATAFILE 'general.ibd' ENCRYPTION = 'Y';
CREATE TABLE shared (${KEYED}) TABLESPACE general ENCRYPTION = 'Y';
CREATE TABLE in_system (${KEYED}) TABLESPACE innodb_system;
CREATE TABLE numbered (number bigint AUTO_INCREMENT PRIMARY KEY, n int);
CREATE VIEW below_sequence AS SELECT n AS id FROM numbered;
CREATE TABLE brief_myisam (${KEYED}) ENGINE = MyISAM ${MAY_BE_EMPTY};
CREATE TABLE brief_csv (${COLUMNS}) ENGINE = CSV ${MAY_BE_EMPTY};
GRANT ENCRYPTION_KEY_ADMIN ON *.* TO app@'10.77.0.14', app@localhost;`,
  writes: [...ON_BINLOG, ...["shared", "in_system"].map(into)],
  changes: [
    made("ENCRYPTION = 'Y'"),
    after("ALTER TABLE secret FORCE", "secret"),
    made("ROW_FORMAT = COMPACT"),
    after("ALTER INSTANCE ROTATE INNODB MASTER KEY", "secret"),
  ],
  atRest: ["brief_myisam", "brief_csv", "brief_memory", "brief_blackhole"].map(into),
};

export const DATABASES: Record<EngineName, Database> = { postgres: POSTGRES, mariadb: MARIADB, mysql: MYSQL };

/** The statements of a client's write. `count`: how many it has tried before. */
export function awkwardWrite(engine: EngineName, id: number, count: number): string[] {
  const { writes, changes } = DATABASES[engine];
  const turn = count / (WRITES_BETWEEN_DDL + 1);
  const write = Number.isInteger(turn) ? changes[turn % changes.length] : writes[count % writes.length];
  return write?.(id) ?? [];
}
