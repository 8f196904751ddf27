/** Reads a server's option files directly, because `--print-defaults` masks passwords and splits values. */
import { existsSync } from "node:fs";
import { readGroup, type ParsedOption } from "../connection/option-file.ts";

const DEFAULT_FILES = ["/etc/my.cnf", "/etc/mysql/my.cnf"];
const GROUPS = { mariadb: ["mariadb", "mariadbd", "client-server", "galera"], mysql: [] };

/** Returns the release series, such as `11.8` for `11.8.3-MariaDB`. */
export function parseReleaseSeries(version: string): string {
  return version.split(".").slice(0, 2).join(".");
}

/**
 * Returns the options in order, with repetitions. `configFile` is the server's `--defaults-file`, or null if it reads
 * the default files.
 */
export function readServerOptionFiles(
  engine: keyof typeof GROUPS,
  series: string,
  configFile: string | null,
): ParsedOption[] {
  const groups = ["mysqld", "server", ...GROUPS[engine]].flatMap((group) => [group, `${group}-${series}`]);
  const files = configFile === null ? DEFAULT_FILES.filter((path) => existsSync(path)) : [configFile];
  return files.flatMap((path) => readGroup(path, groups));
}

/** Whether repeating this option adds to its value instead of replacing it. */
export function isList(variable: string): boolean {
  return /^(?:plugin_load_add|replicate_\w+_(?:db|table)|binlog_(?:do|ignore)_db|ignore_db_dirs|performance_schema_instrument)$/.test(
    variable,
  );
}

/**
 * Splits off the options that come from `lines`. These belong to a file that is read late, so the last occurrence of
 * each name is taken.
 */
export function splitOffOptions(
  all: readonly ParsedOption[],
  lines: readonly string[],
): [others: ParsedOption[], these: ParsedOption[]] {
  const [others, these] = [[...all], [] as ParsedOption[]];
  for (const line of lines) {
    const at = others.findLastIndex(([name]) => name === line.split("=")[0]?.trim());
    if (at >= 0) these.push(...others.splice(at, 1));
  }
  return [others, these];
}
