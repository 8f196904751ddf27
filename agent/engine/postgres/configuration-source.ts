/** Reads the configuration of the local server, so that a joining host can copy it. */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { PassThrough } from "node:stream";
import { Deadline } from "../../os/deadline.ts";
import { formatLastOutput } from "../../os/programs.ts";
import {
  readHostFacts,
  DEFAULT_REPLICATION_USER,
  findLibraryPackages,
  type Configuration,
  type ConfigurationSource,
} from "../configuration.ts";
import { ServerConnection, type Row } from "./connection/connection.ts";
import { readSettings } from "./files/configuration.ts";
import { findLibraryFile } from "./files/libraries.ts";
import { operatorArguments } from "./files/operator-arguments.ts";
import { findPassword } from "./files/password-file.ts";
import { isIncluded, quoteSettingValue, mapFileReferences, type FileReference } from "./files/references.ts";
import { runProgram } from "./host/programs.ts";
import type { PostgresOptions } from "./options.ts";
import { readMajorVersion } from "./server/version.ts";
import { localTarget } from "./server/targets.ts";

const QUERY_TIMEOUT_MS = 10_000;

const SERVER_SQL = `
  SELECT (SELECT json_object_agg(name, setting) FROM pg_settings) AS running,
    pg_size_bytes(current_setting('shared_buffers'))::text AS buffers,
    ARRAY(SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit <> -2) AS databases,
    ARRAY(SELECT unnest(ARRAY[datcollate::text, datctype::text]) FROM pg_database) AS locales,
    ARRAY(SELECT unnest(setconfig) FROM pg_db_role_setting) AS defaults,
    ARRAY(SELECT plugin::text FROM pg_replication_slots WHERE plugin IS NOT NULL) AS plugins`;

/** Lists the libraries of a database's C functions, and the libc collations that some object depends on. */
const DATABASE_SQL = `
  SELECT ARRAY(SELECT DISTINCT probin FROM pg_proc WHERE prolang = 13 AND oid >= 16384) AS libraries,
    ARRAY(SELECT unnest(ARRAY[collcollate::text, collctype::text]) FROM pg_collation WHERE collprovider = 'c'
      AND oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass AND deptype = 'n')) AS locales`;

export function createPostgresConfigurationSource(options: PostgresOptions): ConfigurationSource {
  const { passwordFile, listenHost: host, port, replicationUser } = options;
  return {
    password: (user) =>
      (passwordFile !== null &&
        [DEFAULT_REPLICATION_USER, replicationUser].includes(user) &&
        findPassword(passwordFile, { host, port, database: "replication", user })) ||
      "",
    read: () => readConfiguration(options),
  };
}

async function readConfiguration(options: PostgresOptions): Promise<Configuration> {
  const server = await queryDatabase(options, options.database, SERVER_SQL);
  const running = server["running"] as Record<string, string>;
  const databases: Row[] = [];
  // `pg_hba.conf` may keep the agent out of a database, which is then skipped.
  for (const name of server["databases"] as string[])
    databases.push(await queryDatabase(options, name, DATABASE_SQL).catch(() => ({})));
  const listed = (column: string) => [server, ...databases].flatMap((row) => (row[column] ?? []) as string[]);
  const defaults = listed("defaults").map((line) => line.split(/=(.*)/s));
  const findValues = (names: RegExp) =>
    [...Object.entries(running), ...defaults].flatMap(([name = "", value = ""]) => (names.test(name) ? [value] : []));
  const loaded = findValues(/_preload_libraries$|^archive_library$/).flatMap((list) => list.match(/[^\s,"]+/g) ?? []);
  const libraries = [...loaded, ...listed("libraries"), ...listed("plugins")].flatMap((written) => {
    const name = written.replace(/^\$libdir\//, "").replace(/\.so$/, "");
    const file = findLibraryFile(name, options.binDirectory, running["dynamic_library_path"]);
    return file === undefined ? [] : [[name, file] as const];
  });
  return {
    ...readHostFacts(),
    series: String(readMajorVersion(options.dataDirectory)),
    bufferBytes: Number(server["buffers"]),
    libraries: await findLibraryPackages(new Map(libraries)),
    locales: [...new Set([...listed("locales"), ...findValues(/^lc_/)])].filter(Boolean),
    running,
    options: readSettings(options.dataDirectory).map(({ name, value }) => [name, value]),
    managed: [],
    files: await readConfigurationFiles(options, running),
  };
}

async function queryDatabase(options: PostgresOptions, database: string, sql: string): Promise<Row> {
  const connection = new ServerConnection({ ...localTarget(options, "interrex-control"), database });
  const [row = {}] = await connection.queryOnce(sql, QUERY_TIMEOUT_MS);
  return row;
}

/** Reads `postgresql.conf`, `pg_hba.conf` and `pg_ident.conf`, and every file that they refer to. */
async function readConfigurationFiles(
  options: PostgresOptions,
  running: Record<string, string>,
): Promise<Configuration["files"]> {
  const { config_file: settings = "", hba_file: rules = "", ident_file: maps = "" } = running;
  const wanted: FileReference[] = [
    { path: settings, kind: "settings", isDirectory: false },
    ...[rules, maps].map((path) => ({ path, kind: "rules" as const, isDirectory: false })),
  ];
  const files = new Map<string, Configuration["files"][number]>();
  for (const { path, kind, isDirectory } of wanted) {
    if (isDirectory) {
      const names = (await readdir(path).catch(() => [])).filter(isIncluded);
      wanted.push(...names.map((name) => ({ path: join(path, name), kind, isDirectory: false })));
      continue;
    }
    const found = files.has(path) ? null : await stat(path).catch(() => null);
    if (!found?.isFile()) continue;
    const text = await readAsServerAccount(options, path);
    files.set(path, {
      path,
      mode: found.mode,
      text: path === settings ? text + formatArgumentsAsSettings(options) : text,
    });
    mapFileReferences({ path, kind }, text, (reference, written) => (wanted.push(reference), written));
  }
  return [...files.values()];
}

/**
 * Reads the file as the server's account. That account can edit the include directives, and must not be able to use
 * them to obtain a file that only root may read.
 */
async function readAsServerAccount(owner: PostgresOptions, path: string): Promise<string> {
  const stdout = new PassThrough();
  const bytes = buffer(stdout);
  const runOptions = { owner, stdout, workingDirectory: "/", deadline: new Deadline(QUERY_TIMEOUT_MS) };
  const end = await runProgram({ path: "/bin/cat", args: [path], ...runOptions });
  stdout.end();
  if (!end.ok) throw new Error(`the server's account cannot read ${path}: ${formatLastOutput(end)}`);
  return (await bytes).toString("latin1");
}

/** Formats the settings on the server's command line as lines of a configuration file. */
function formatArgumentsAsSettings(options: PostgresOptions): string {
  const settings = operatorArguments(options).flatMap((arg, at, all) => {
    const [name = "", value = ""] = arg.split(/=(.*)/s);
    return all[at - 1] === "-c" && !name.endsWith("_file") ? [`\n${name} = ${quoteSettingValue(value)}\n`] : [];
  });
  return Buffer.from(settings.join("")).toString("latin1");
}
