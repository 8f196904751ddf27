/** Reads a running server's own list of its settings. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import type { EngineName } from "#shared/domain/position.ts";

export interface Setting {
  name: string;
  /** `fixed`: it shows something, and no file can set it. `text` has no list of values. */
  kind: "choice" | "number" | "text" | "fixed";
  value: string;
  /** Of a choice all values; of a number the minimum and the maximum. */
  values: string[];
  /** False for a variable that only `SET GLOBAL` changes. */
  isOption: boolean;
}

type Row = Record<string, unknown>;
export type Ask = (sql: string) => Promise<Row[]>;

/** As the agent starts MySQL. The plugin has variables of its own. */
export const WITH_CLONE = "--plugin-load-add=mysql_clone.so";

const run = promisify(execFile);
const HELP_MS = 60_000;
const BOOLEAN = ["OFF", "ON"];
/** A variable that takes more numbers than this is a set of flags. */
const MAX_CHOICES = 32;
const READ_ONLY_VARIABLE = 1_238;

export function listSettings(engine: EngineName, ask: Ask, binDirectory: string): Promise<Setting[]> {
  if (engine === "postgres") return listPostgres(ask);
  return engine === "mariadb" ? listMariadb(ask, binDirectory) : listMysql(ask, binDirectory);
}

/** The global variables of MariaDB or MySQL. */
export async function readVariables(ask: Ask): Promise<Map<string, string>> {
  const rows = await ask("SHOW GLOBAL VARIABLES");
  return new Map(rows.map((row) => [String(row["Variable_name"]), String(row["Value"])]));
}

async function listPostgres(ask: Ask): Promise<Setting[]> {
  const rows = await ask("SELECT name, setting, vartype, context, min_val, max_val, enumvals FROM pg_settings");
  return rows.map((row) => {
    const [kind, values] = kindInPostgres(row);
    return { name: String(row["name"]).toLowerCase(), kind, value: String(row["setting"]), values, isOption: true };
  });
}

function kindInPostgres(row: Row): [Setting["kind"], string[]] {
  if (row["context"] === "internal") return ["fixed", []];
  if (row["vartype"] === "bool") return ["choice", ["off", "on"]];
  if (row["vartype"] === "enum") return ["choice", row["enumvals"] as string[]];
  if (row["vartype"] === "string") return ["text", []];
  return ["number", [String(row["min_val"]), String(row["max_val"])]];
}

async function listMariadb(ask: Ask, binDirectory: string): Promise<Setting[]> {
  const options = await optionsOf(join(binDirectory, "mariadbd"));
  const rows = await ask("SELECT * FROM information_schema.system_variables");
  return rows.map((row) => {
    const name = String(row["VARIABLE_NAME"]).toLowerCase();
    const isOption = options.has(name);
    const [kind, values] = kindInMariadb(row, isOption);
    return { name, kind, value: String(row["GLOBAL_VALUE"]), values, isOption };
  });
}

function kindInMariadb(row: Row, isOption: boolean): [Setting["kind"], string[]] {
  const { VARIABLE_TYPE: type, NUMERIC_MIN_VALUE: min, NUMERIC_MAX_VALUE: max } = row;
  if (row["VARIABLE_SCOPE"] === "SESSION ONLY" || (row["READ_ONLY"] === "YES" && !isOption)) return ["fixed", []];
  if (type === "BOOLEAN" || type === "ENUM") return ["choice", String(row["ENUM_VALUE_LIST"]).split(",")];
  return typeof min === "string" && typeof max === "string" ? ["number", [min, max]] : ["text", []];
}

/** MySQL lists no types. A number has a range, and a choice accepts the ordinal of each of its values. */
async function listMysql(ask: Ask, binDirectory: string): Promise<Setting[]> {
  const options = await optionsOf(join(binDirectory, "mysqld"), WITH_CLONE);
  const rows = await ask(
    `SELECT variable_name AS name, variable_value AS value, min_value AS min, max_value AS max
     FROM performance_schema.global_variables JOIN performance_schema.variables_info USING (variable_name)`,
  );
  const settings: Setting[] = [];
  for (const row of rows) {
    const [name = "", value = "", min = "", max = ""] = ["name", "value", "min", "max"].map((key) => String(row[key]));
    const setting = { name, value, isOption: options.has(name) };
    if (!setting.isOption && (await refusal(ask, `SET GLOBAL ${name} = @@global.${name}`)) === READ_ONLY_VARIABLE)
      settings.push({ ...setting, kind: "fixed", values: [] });
    else if (max !== "0" && /^-?[\d.]+$/.test(value)) settings.push({ ...setting, kind: "number", values: [min, max] });
    else {
      const values = await choicesOf(ask, name, value);
      settings.push({ ...setting, kind: values.length > 0 ? "choice" : "text", values });
    }
  }
  return settings;
}

/** Empty where the variable takes no ordinals. Leaves it as it was. */
async function choicesOf(ask: Ask, name: string, value: string): Promise<string[]> {
  // Not tried: some booleans start work, or lock the session out.
  const values = BOOLEAN.includes(value) ? [...BOOLEAN] : [];
  const known = values.length;
  while (values.length <= MAX_CHOICES && (await refusal(ask, `SET GLOBAL ${name} = ${values.length}`)) === null) {
    const [row] = await ask(`SELECT @@global.${name} AS value`);
    values.push(String(row?.["value"]));
  }
  if (values.length === known) return values;
  // Its first two values need not be OFF and ON.
  for (let ordinal = 0; ordinal < known; ordinal += 1) {
    if ((await refusal(ask, `SET GLOBAL ${name} = ${ordinal}`)) !== null) continue;
    values[ordinal] = String((await ask(`SELECT @@global.${name} AS value`))[0]?.["value"]);
  }
  await ask(`SET GLOBAL ${name} = '${value}'`);
  return values.length > MAX_CHOICES ? [] : values;
}

/** The number of the server's error; null if it accepts the statement. */
function refusal(ask: Ask, sql: string): Promise<number | null> {
  return ask(sql).then(
    () => null,
    (error: { errno?: number }) => error.errno ?? 0,
  );
}

/** The names that an option file may hold. */
async function optionsOf(program: string, ...args: string[]): Promise<Set<string>> {
  const { stdout } = await run(program, ["--no-defaults", ...args, "--verbose", "--help"], { timeout: HELP_MS });
  const names = [...stdout.matchAll(/^ {2}(?:-\w, )?--([\w-]+)/gm)].map(([, name = ""]) => name.replaceAll("-", "_"));
  return new Set(names);
}
