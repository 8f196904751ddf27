/**
 * Reads every table and index of a recovered server, with amcheck's functions and those of pg_prewarm.
 *
 * `pg_amcheck` is not used, because PostgreSQL 13 lacks it, and it reads only B-tree indexes.
 */
import * as z from "zod";
import { type TableCheckResult, RecoveryFailure } from "../../recovery/driver.ts";
import type { RecoveryLogin, PostgresRecoveryServer } from "./server.ts";

const MAX_DAMAGED = 100;
const EXTENSIONS = ["amcheck", "pg_prewarm"];
const READING_LOG_PREFIX = "interrex is reading ";

/**
 * Reads every relation.
 * - Tables: amcheck follows TOAST pointers, and a row constructor decompresses the values.
 * - Indexes: amcheck reads only B-trees, and only the pages that are reachable from the root. So pg_prewarm also passes
 *   all index pages through the server's header and checksum checks.
 *
 * Each table's name is logged first, in case the server crashes on it. Running out of memory or disk does not count as
 * damage.
 */
const READ_ALL = `DO $$
DECLARE r record; fault text; columns text;
BEGIN
  FOR r IN
    SELECT c.oid, c.relkind, c.reltoastrelid, a.amname, c.oid::regclass::text AS name,
      coalesce(p.oid, i.indrelid, c.oid)::regclass::text AS owner
    FROM pg_class c LEFT JOIN pg_am a ON a.oid = c.relam LEFT JOIN pg_index i ON i.indexrelid = c.oid
      LEFT JOIN pg_class p ON p.reltoastrelid = coalesce(i.indrelid, c.oid)
    WHERE c.relkind IN ('r', 'm', 't', 'i', 'S') AND c.relpersistence <> 't' AND c.relispopulated
      AND coalesce(i.indisvalid AND i.indisready, true)
    ORDER BY c.relkind = 'i', c.oid
  LOOP
    RAISE LOG '${READING_LOG_PREFIX}%', r.owner;
    fault := NULL;
    BEGIN
      IF r.amname = 'heap' AND to_regproc('interrex_check.verify_heapam') IS NOT NULL THEN
        SELECT format('block %s: %s', blkno, msg) INTO fault
        FROM interrex_check.verify_heapam(r.oid, on_error_stop => true, check_toast => true);
      ELSIF r.relkind <> 'i' THEN
        EXECUTE format('SELECT count(ctid) FROM ONLY %s', r.name);
      ELSIF to_regproc('interrex_check.pg_prewarm') IS NOT NULL THEN
        PERFORM interrex_check.pg_prewarm(r.oid);
      END IF;
      IF r.amname = 'btree' AND to_regnamespace('interrex_check') IS NOT NULL
        AND EXISTS (SELECT FROM pg_extension WHERE extname = 'amcheck') THEN
        PERFORM interrex_check.bt_index_check(r.oid::regclass);
      END IF;
      IF fault IS NULL AND r.reltoastrelid <> 0 AND pg_relation_size(r.reltoastrelid) > 0 THEN
        SELECT string_agg(format('max(pg_column_size(ROW(%I)))', attname), ', ') INTO columns FROM pg_attribute
        WHERE attrelid = r.oid AND attlen = -1 AND NOT attisdropped AND attgenerated <> 'v' AND atttypid <> 'anyarray'::regtype;
        EXECUTE format('SELECT %s FROM ONLY %s', columns, r.name);
      ELSIF fault IS NULL AND r.oid = 'pg_largeobject'::regclass THEN
        PERFORM max(length(data || '\\x00')) FROM pg_largeobject;
      END IF;
    EXCEPTION
      WHEN insufficient_resources THEN RAISE;
      WHEN OTHERS THEN fault := SQLERRM;
    END;
    INSERT INTO pg_temp.seen
    VALUES (r.owner, r.relkind IN ('r', 'm') AND r.oid >= 16384, CASE WHEN r.name = r.owner THEN '' ELSE r.name || ': ' END || fault);
    COMMIT;
  END LOOP;
END $$`;

const RESULT = `SELECT json_build_object('tables', (SELECT count(*) FROM pg_temp.seen WHERE is_users), 'damaged',
  ARRAY(SELECT json_build_object('name', name, 'detail', fault) FROM pg_temp.seen WHERE fault IS NOT NULL LIMIT ${MAX_DAMAGED}))`;

const zResult = z.object({ tables: z.number(), damaged: z.array(z.object({ name: z.string(), detail: z.string() })) });

export async function checkAllDatabases(
  server: PostgresRecoveryServer,
  login: RecoveryLogin,
): Promise<TableCheckResult> {
  const { job, onProgress } = server.work;
  const list = async (query: string, databaseLogin = login) =>
    z.array(z.string()).parse(JSON.parse(await server.query(databaseLogin, `SELECT to_json(ARRAY(${query}))`)));
  const available = await list("SELECT name FROM pg_available_extensions");
  const extensions = EXTENSIONS.filter((name) => available.includes(name));
  if (extensions.length < EXTENSIONS.length)
    job.warn(`indexes were not checked: install PostgreSQL's contrib package, which has ${EXTENSIONS.join(" and ")}`);
  if ((await server.readControlData())("Data page checksum version") === "0")
    job.warn("the cluster has no data checksums, so a changed value goes unnoticed: `pg_checksums --enable` adds them");
  const prepare = [
    // A trigger that is enabled ALWAYS could refuse the next statements, and quote rows in its error. Spec: DATA-1
    "UPDATE pg_event_trigger SET evtenabled = 'D'",
    "CREATE SCHEMA interrex_check",
    // The extension is recreated, because the installed one may be of an older version.
    ...extensions.map(
      (name) => `DROP EXTENSION IF EXISTS ${name} CASCADE; CREATE EXTENSION ${name} SCHEMA interrex_check`,
    ),
    "CREATE TEMP TABLE seen (name text, is_users boolean, fault text)",
  ];
  const databases = await list("SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1");
  const checked: TableCheckResult = { databases: databases.length, tables: 0, damaged: [] };
  for (const [index, database] of databases.entries()) {
    onProgress({ step: "checking", detail: `database ${database}, ${index + 1} of ${databases.length}` });
    const databaseLogin = { ...login, database };
    const addDamage = (name: string, detail: string) =>
      checked.damaged.push({ name: `${name} in database ${database}`, detail });
    try {
      // Prepared transactions are rolled back first, because they hold locks.
      const prepared =
        "SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts WHERE database = current_database()";
      const { tables, damaged } = zResult.parse(
        JSON.parse(
          await server.query(databaseLogin, ...(await list(prepared, databaseLogin)), ...prepare, READ_ALL, RESULT),
        ),
      );
      checked.tables += tables;
      for (const { name, detail } of damaged) addDamage(name, detail);
    } catch (error) {
      job.signal.throwIfAborted();
      const { message } = error as Error;
      const crash = /was terminated by signal (\d+).*/.exec(await server.searchLog("was terminated by signal"));
      if (crash?.[1] === "9" || message.includes(" 53200: "))
        throw new RecoveryFailure(
          "no-memory",
          `the server was killed or lacked memory (${message})`,
          "free some, or use another host",
        );
      if (!crash && !/ (?:XX00[012]|58P01): |invalid page|could not (?:read|open)/.test(message)) throw error;
      const table = (await server.searchLog(`LOG: +${READING_LOG_PREFIX}`)).split(READING_LOG_PREFIX)[1]?.trim();
      addDamage(crash && table ? table : "the system catalogs", crash ? `the server ${crash[0]}` : message);
      if (crash) break;
    }
  }
  return checked;
}
