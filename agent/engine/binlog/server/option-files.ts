/** What a server's option files say, read without its program, whose `--print-defaults` masks passwords and splits values. */
import { existsSync } from "node:fs";
import { readGroup, type Option } from "../connection/option-file.ts";

const USUAL_FILES = ["/etc/my.cnf", "/etc/mysql/my.cnf"];
const GROUPS = { mariadb: ["mariadb", "mariadbd", "client-server", "galera"], mysql: [] };

/** `11.8` of `11.8.3-MariaDB`. */
export function seriesOf(version: string): string {
  return version.split(".").slice(0, 2).join(".");
}

/** In their order, with repetitions. `configFile`: the file that the server reads alone, if there is one. */
export function optionsInFiles(engine: keyof typeof GROUPS, series: string, configFile: string | null): Option[] {
  const groups = ["mysqld", "server", ...GROUPS[engine]].flatMap((group) => [group, `${group}-${series}`]);
  const files = configFile === null ? USUAL_FILES.filter((path) => existsSync(path)) : [configFile];
  return files.flatMap((path) => readGroup(path, groups));
}

/** Whether each line of this option adds to the lines before it. */
export function isList(variable: string): boolean {
  return /^(?:plugin_load_add|replicate_\w+_(?:db|table)|binlog_(?:do|ignore)_db|ignore_db_dirs|performance_schema_instrument)$/.test(
    variable,
  );
}

/** Separates the options that come from these lines of a file that is read late. */
export function withoutOptions(all: readonly Option[], lines: readonly string[]): [others: Option[], these: Option[]] {
  const [others, these] = [[...all], [] as Option[]];
  for (const line of lines) {
    const at = others.findLastIndex(([name]) => name === line.split("=")[0]?.trim());
    if (at >= 0) these.push(...others.splice(at, 1));
  }
  return [others, these];
}
