/** Reads the configuration of the local server, so that a joining host can copy it. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { toVariableName } from "#shared/domain/host-settings.ts";
import {
  readHostFacts,
  DEFAULT_REPLICATION_USER,
  findLibraryPackages,
  type Configuration,
  type ConfigurationSource,
} from "../configuration.ts";
import { managedFile, toOptionName } from "./config/files.ts";
import { columnText, type ServerConnection } from "./connection/connection.ts";
import { readPassword, type ParsedOption } from "./connection/option-file.ts";
import type { Dialect } from "./dialect.ts";
import type { BinlogOptions } from "./options.ts";
import { parseReleaseSeries, readServerOptionFiles, splitOffOptions } from "./server/option-files.ts";
import { withSession } from "./local-session.ts";

const QUERY_TIMEOUT_MS = 10_000;

const LIBRARIES_SQL = `SELECT plugin_library AS name FROM information_schema.plugins WHERE plugin_library IS NOT NULL
  UNION SELECT CONVERT(dl USING utf8mb4) COLLATE utf8mb4_bin FROM mysql.func`;

/**
 * `given` lists the variables that were set at run time, whose values are in no option file. On MySQL it also lists
 * those that a session has set for itself.
 */
const SQL = {
  mariadb: {
    given: `SELECT LOWER(variable_name) AS name FROM information_schema.system_variables WHERE global_value_origin = 'SQL'`,
    libraries: [LIBRARIES_SQL],
  },
  mysql: {
    given: `SELECT variable_name AS name FROM performance_schema.variables_info WHERE variable_source = 'DYNAMIC'`,
    libraries: [LIBRARIES_SQL, "SELECT CONCAT(SUBSTRING(component_urn, 8), '.so') AS name FROM mysql.component"],
  },
};

type SourceDialect = Pick<Dialect, "engine" | "persisted">;

export function binlogConfiguration(options: BinlogOptions, engine: SourceDialect): ConfigurationSource {
  const { passwordFile, replicationUser } = options;
  return {
    password: (user) =>
      [DEFAULT_REPLICATION_USER, replicationUser].includes(user) ? readPassword(passwordFile, user) : "",
    read: () => withSession(options, (connection) => read(options, engine, connection)),
  };
}

async function read(
  { configFile, dataDirectory }: BinlogOptions,
  { engine, persisted }: SourceDialect,
  connection: ServerConnection,
): Promise<Configuration> {
  const queryNames = async (sql: string) =>
    (await connection.query(sql, QUERY_TIMEOUT_MS)).map(({ name }) => columnText(name));
  const rows = await connection.query("SHOW GLOBAL VARIABLES", QUERY_TIMEOUT_MS);
  const running = Object.fromEntries(
    rows.map((row) => [toOptionName(columnText(row["Variable_name"])), columnText(row["Value"])]),
  );
  const libraries: string[] = [];
  for (const sql of SQL[engine].libraries) libraries.push(...(await queryNames(sql)));
  const files = libraries.map((name) => [name, join(running["plugin_dir"] ?? "", name)] as const);
  const series = parseReleaseSeries(running["version"] ?? "");
  const { settings } = managedFile(configFile);
  const [fromFiles, managed] = splitOffOptions(readServerOptionFiles(engine, series, configFile), settings);
  const isManaged = (name: string) => managed.some(([other]) => toVariableName(other) === name);
  const given = (await queryNames(SQL[engine].given))
    .map(toOptionName)
    .filter((name) => name in running && !isManaged(name));
  const stored = Object.entries(persisted?.(dataDirectory) ?? {}).map(([name, value]): ParsedOption => [
    toOptionName(name),
    value,
  ]);
  return {
    ...readHostFacts(),
    series,
    bufferBytes: Number(running["innodb_buffer_pool_size"]),
    libraries: await findLibraryPackages(new Map(files.filter(([, path]) => existsSync(path)))),
    locales: [],
    running,
    options: [...fromFiles, ...stored, ...given.map((name): ParsedOption => [name, running[name] ?? ""])],
    managed,
    files: [],
  };
}
