/** The other versions of MariaDB and MySQL, and the tests that run on each. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { MYSQL_VARIABLE, mariadbDirectory, mysqlDirectory } from "../../harness/binaries.ts";
import { mysqlOfVersion, withMariadbOfDebian13 } from "../../harness/versions.ts";

export interface BinlogVersion {
  /** As it is typed, and as its column is headed. */
  name: string;
  /** Fetches the server if it is missing. Returns the variables that make the tests run it. */
  provide: () => Record<string, string>;
  /** Paths under test/live/, without their ending. */
  files: string[];
}

export const BINLOG_VERSIONS: BinlogVersion[] = [
  {
    name: "mariadb-11.8",
    provide: withMariadbOfDebian13,
    files: ["contract/mariadb", "mariadb/cluster", "mariadb/sync", "versions/mariadb-11"],
  },
  {
    name: "mysql-8.0",
    provide: () => ({ [MYSQL_VARIABLE]: mysqlOfVersion("8.0") }),
    files: ["contract/mysql", "mysql/cluster", "mysql/sync"],
  },
  { name: "mysql-8.4", provide: () => ({}), files: ["versions/mysql-upgrade"] },
  { name: "mysql-9", provide: () => ({ [MYSQL_VARIABLE]: mysqlOfVersion("9") }), files: ["contract/mysql"] },
];

/** As the server that the tests will run reports it. */
export function versionOf({ name }: BinlogVersion, environment: NodeJS.ProcessEnv): string {
  const program = name.startsWith("mariadb")
    ? join(mariadbDirectory(environment), "mariadbd")
    : join(mysqlDirectory(environment), "mysqld");
  return /Ver ([\d.]+)/.exec(execFileSync(program, ["--version"], { encoding: "utf8", timeout: 20_000 }))?.[1] ?? "";
}
