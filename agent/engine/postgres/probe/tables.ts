/**
 * Translates relation files, such as `base/5/16384`, into table names. PostgreSQL's tools report files, but operators
 * need the tables.
 */
import { opendir, readdir } from "node:fs/promises";
import { join } from "node:path";
import { joinWithAnd } from "#shared/domain/problems/declare.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { ServerConnection } from "../connection/connection.ts";

/** For a file in a tablespace, `pg_basebackup` omits the part of the path before `PG_`. */
const RELATION_FILE = /\b(?:(?:base|PG_\d+_\d+)\/(\d+)|global)\/(\d+)/;
/** The messages with which the server, `pg_checksums` and pgBackRest report a damaged page. */
const DAMAGE = /checksum verification fail|invalid page (?:checksum|in block)|could not read block/;
const NAMES_TIMEOUT_MS = 10_000;
const MAX_FILES = 1_000;
const MAX_NAMES = 8;

interface Relation {
  /**
   * `DATABASE.SCHEMA.TABLE`. TOAST data has the name of its table. If no server knows the relation, this names the
   * file.
   */
  name: string;
  isIndex: boolean;
}

/** Returns the relation files that a tool's output reports as damaged. */
export function parseDamagedFiles(output: string): string[] {
  const lines = output.split("\n").filter((line) => DAMAGE.test(line));
  return [...new Set(lines.flatMap((line) => RELATION_FILE.exec(line)?.[0] ?? []))];
}

/**
 * Returns the names of the relations in `files` as a list for a message. The `servers` must belong to the same cluster,
 * and are queried in turn. Never rejects.
 */
export async function describeRelationFiles(
  files: readonly string[],
  servers: readonly ServerConnection[],
): Promise<string> {
  const relations = await lookUpRelations(files, servers);
  return formatNames(relations.map(({ name, isIndex }) => (isIndex ? `the index ${name}` : name)));
}

/**
 * Returns a warning that names the unlogged tables, whose rows are in no copy of this server, or null if there are
 * none. Never rejects.
 */
export async function unloggedWarning(dataDirectory: string, server: ServerConnection): Promise<string | null> {
  const files = await listInitForks(dataDirectory).catch((): string[] => []);
  const tables = (await lookUpRelations(files, [server])).filter(({ isIndex }) => !isIndex).map(({ name }) => name);
  if (tables.length === 0) return null;
  const remedy = "ALTER TABLE ... SET LOGGED, where that would be a loss";
  return `unlogged tables are empty in every backup and on every replica: ${formatNames(tables)}: ${remedy}`;
}

export function missingTablespacesError(locations: readonly string[]): Error {
  const found = `the backup lacks the tablespace in ${joinWithAnd(locations)}`;
  return new Error(`${found}: make a new backup, as after every CREATE TABLESPACE, or use provision`);
}

function formatNames(names: readonly string[]): string {
  const all = [...new Set(names)].toSorted();
  return joinWithAnd(all.length > MAX_NAMES ? [...all.slice(0, MAX_NAMES), `${all.length - MAX_NAMES} more`] : all);
}

/**
 * Lists the init forks, which only unlogged relations have. Searching the files avoids a connection to each database
 * that has none.
 */
export async function listInitForks(dataDirectory: string, max = MAX_FILES): Promise<string[]> {
  const listEntries = async (paths: string[], name: RegExp) => {
    const lists = paths.map(async (path) => {
      const names = await readdir(join(dataDirectory, path));
      return names.filter((each) => name.test(each)).map((each) => join(path, each));
    });
    return (await Promise.all(lists)).flat();
  };
  const tablespaces = await listEntries(await listEntries(["pg_tblspc"], /^\d+$/), /^PG_/);
  const found: string[] = [];
  for (const database of await listEntries(["base", ...tablespaces], /^\d+$/)) {
    for await (const { name } of await opendir(join(dataDirectory, database), { bufferSize: 1_024 }))
      if (name.endsWith("_init") && found.push(join(database, name)) >= max) return found;
  }
  return found;
}

async function lookUpRelations(files: readonly string[], servers: readonly ServerConnection[]): Promise<Relation[]> {
  const parsedFiles = files.slice(0, MAX_FILES).map((file) => {
    const [, database = "0", filenode = "0"] = RELATION_FILE.exec(file) ?? [];
    return { file, database, filenode, key: `${database}/${filenode}` };
  });
  const known = new Map<string, Relation>();
  for (const server of servers) {
    const deadline = new Deadline(NAMES_TIMEOUT_MS);
    const unknown = parsedFiles.filter(({ key }) => !known.has(key));
    for (const oid of new Set(unknown.map(({ database }) => database))) {
      if (deadline.isExpired) break;
      const filenodes = unknown.filter(({ database }) => database === oid).map(({ filenode }) => filenode);
      for (const row of await queryRelationNames(server, { oid, filenodes, deadline }).catch(() => []))
        known.set(`${oid}/${String(row["filenode"])}`, {
          name: String(row["name"]),
          isIndex: row["is_index"] === true,
        });
    }
  }
  return parsedFiles.map(({ file, key }) => known.get(key) ?? { name: `the file ${file}`, isIndex: false });
}

/** `oid` is the database's OID, or 0 for the shared catalogs. */
async function queryRelationNames(
  server: ServerConnection,
  { oid, filenodes, deadline }: { oid: string; filenodes: string[]; deadline: Deadline },
) {
  const which = oid === "0" ? "datname = current_database()" : `oid = ${oid}`;
  const [database] = await server
    .clone()
    .queryOnce(`SELECT datname FROM pg_database WHERE ${which}`, deadline.remainingMs);
  if (!database) return [];
  return server.clone(String(database["datname"])).queryOnce(
    `SELECT pg_relation_filenode(c.oid)::text AS filenode, t.relkind = 'i' AS is_index,
        format('%I.%I.%I', current_database(), n.nspname, t.relname) AS name
      FROM pg_class c
      LEFT JOIN pg_index i ON i.indexrelid = c.oid
      LEFT JOIN pg_class toasted ON toasted.reltoastrelid = coalesce(i.indrelid, c.oid)
      JOIN pg_class t ON t.oid = coalesce(toasted.oid, c.oid)
      JOIN pg_namespace n ON n.oid = t.relnamespace
      WHERE pg_relation_filenode(c.oid) = ANY ('{${filenodes.join()}}'::oid[])`,
    deadline.remainingMs,
  );
}
