/** Reads the configuration of the local server, so that a joining host can copy it. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { variableOf } from "#shared/domain/host-settings.ts";
import { hostFacts, LOGIN, withPackages, type Configuration, type ConfigurationSource } from "../configuration.ts";
import { managedFile, optionOf } from "./config/files.ts";
import { textOf, type ServerConnection } from "./connection/connection.ts";
import { passwordOf, type Option } from "./connection/option-file.ts";
import type { Dialect } from "./dialect.ts";
import type { BinlogOptions } from "./options.ts";
import { seriesOf, optionsInFiles, withoutOptions } from "./server/option-files.ts";
import { withSession } from "./local-session.ts";

const QUESTION_MS = 10_000;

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

type Engine = Pick<Dialect, "engine" | "persisted">;

export function binlogConfiguration(options: BinlogOptions, engine: Engine): ConfigurationSource {
  const { passwordFile, replicationUser } = options;
  return {
    password: (user) => ([LOGIN, replicationUser].includes(user) ? passwordOf(passwordFile, user) : ""),
    read: () => withSession(options, (connection) => read(options, engine, connection)),
  };
}

async function read(
  { configFile, dataDirectory }: BinlogOptions,
  { engine, persisted }: Engine,
  connection: ServerConnection,
): Promise<Configuration> {
  const names = async (sql: string) => (await connection.ask(sql, QUESTION_MS)).map(({ name }) => textOf(name));
  const rows = await connection.ask("SHOW GLOBAL VARIABLES", QUESTION_MS);
  const running = Object.fromEntries(rows.map((row) => [optionOf(textOf(row["Variable_name"])), textOf(row["Value"])]));
  const libraries: string[] = [];
  for (const sql of SQL[engine].libraries) libraries.push(...(await names(sql)));
  const files = libraries.map((name) => [name, join(running["plugin_dir"] ?? "", name)] as const);
  const series = seriesOf(running["version"] ?? "");
  const { settings } = managedFile(configFile);
  const [filed, managed] = withoutOptions(optionsInFiles(engine, series, configFile), settings);
  const isManaged = (name: string) => managed.some(([other]) => variableOf(other) === name);
  const given = (await names(SQL[engine].given)).map(optionOf).filter((name) => name in running && !isManaged(name));
  const stored = Object.entries(persisted?.(dataDirectory) ?? {}).map(([name, value]): Option => [
    optionOf(name),
    value,
  ]);
  return {
    ...hostFacts(),
    series,
    bufferBytes: Number(running["innodb_buffer_pool_size"]),
    libraries: await withPackages(new Map(files.filter(([, path]) => existsSync(path)))),
    locales: [],
    running,
    options: [...filed, ...stored, ...given.map((name): Option => [name, running[name] ?? ""])],
    managed,
    files: [],
  };
}
