/** The other versions of MariaDB and MySQL, and the tests that run on each. */
import { execFileSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { TESTED_VERSIONS, type TestedVersion } from "../../../agent/engine/versions.ts";
import { MYSQL_VARIABLE, mariadbDirectory, mysqlDirectory } from "../../support/harness/binaries.ts";
import { hostImage, SUITE_VARIABLE } from "../../support/harness/hosts/image.ts";
import { mysqlOfUnstable, mysqlOfVersion, withMariadbOfDebian13 } from "../../support/harness/versions.ts";

export interface BinlogVersion {
  /** As it is typed, and as its column is headed. */
  name: string;
  /** Fetches the server if it is missing. Returns the variables that make the tests run it. */
  provide: () => Record<string, string>;
  /** Returns the version of the server that the tests will run. */
  readVersion: (environment: NodeJS.ProcessEnv) => string;
  /** Paths relative to test/servers/, without their ending. */
  files: string[];
}

/** By their names. The others of an engine get its contract. */
const FILES: Readonly<Record<string, string[]>> = {
  "mariadb-11.8": [
    "engine-contract/mariadb",
    "mariadb/cluster",
    "mariadb/sync",
    "mariadb/waiting-commits",
    "mariadb/exemptions",
    "server-versions/mariadb-11",
  ],
  "mysql-8.0": ["engine-contract/mysql", "mysql/cluster", "mysql/sync"],
  "mysql-8.4": ["server-versions/mysql-upgrade"],
  "mysql-9.7": ["engine-contract/mysql", "mysql/cluster"],
};

const RELEASES: BinlogVersion[] = TESTED_VERSIONS.filter(
  ({ engine, suites }) => engine !== "postgres" && suites.includes("test:versions"),
).map((tried) => {
  const name = `${tried.engine}-${tried.series}`;
  return {
    name,
    provide: () => provide(tried),
    readVersion: (environment) => readProgramVersion(tried.engine, environment),
    files: FILES[name] ?? [`engine-contract/${tried.engine}`],
  };
});

/** Debian unstable's own packages, with their scripts and units, on hosts that run Debian unstable. */
const PACKAGES: BinlogVersion[] = ["mariadb", "mysql"].map((engine) => ({
  name: `${engine}-package`,
  provide: () => ({ [SUITE_VARIABLE]: "unstable" }),
  readVersion: () => {
    const files = readdirSync(join(hostImage("unstable"), "var/cache/apt/archives")).join("\n");
    return new RegExp(`^${engine}-server_(?:\\d+%3a)?([\\d.]+)`, "m").exec(files)?.[1] ?? "";
  },
  files: [`../system/hosts/package-update-${engine}`],
}));

export const BINLOG_VERSIONS = [...RELEASES, ...PACKAGES];

function provide({ series, from, suites }: TestedVersion): Record<string, string> {
  if (suites.includes("test:all")) return {};
  if (from === "Debian 13") return withMariadbOfDebian13();
  return { [MYSQL_VARIABLE]: from === "conda-forge" ? mysqlOfVersion(series) : mysqlOfUnstable(series) };
}

function readProgramVersion(engine: string, environment: NodeJS.ProcessEnv): string {
  const program =
    engine === "mariadb"
      ? join(mariadbDirectory(environment), "mariadbd")
      : join(mysqlDirectory(environment), "mysqld");
  return /Ver ([\d.]+)/.exec(execFileSync(program, ["--version"], { encoding: "utf8", timeout: 20_000 }))?.[1] ?? "";
}
