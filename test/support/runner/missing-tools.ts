/**
 * The tools that some tests need in addition to the database servers. Those tests are skipped if the tools are missing.
 */
import { existsSync } from "node:fs";
import { isOnPath } from "../harness/binaries.ts";
import { findConda } from "../../../scripts/fetch/conda.mjs";

/** The clients of `test/servers/applications/`. */
const DRIVERS = [
  ["/usr/lib/jvm/default-java/bin/javac", "default-jdk-headless"],
  ["/usr/share/java/HikariCP.jar", "libhikaricp-java"],
  ["/usr/share/java/slf4j-simple.jar", "libslf4j-java"],
  ["/usr/share/java/postgresql.jar", "libpostgresql-jdbc-java"],
  ["/usr/share/java/mariadb-java-client.jar", "libmariadb-java"],
  ["/usr/lib/python3/dist-packages/psycopg", "python3-psycopg"],
  ["/usr/lib/python3/dist-packages/psycopg_pool", "python3-psycopg-pool"],
  ["/usr/sbin/pgbouncer", "pgbouncer"],
  ["/usr/bin/sysbench", "sysbench"],
] as const;

export const hasDrivers = (): boolean => DRIVERS.every(([path]) => existsSync(path));

/**
 * The frameworks of `test/servers/frameworks/` that come from Debian: for each, a file that shows it is installed, and
 * its package.
 */
const FRAMEWORKS = [
  ["/usr/share/doc/ruby-activerecord", "ruby-activerecord"],
  ["/usr/share/doc/ruby-pg", "ruby-pg"],
  ["/usr/share/doc/ruby-mysql2", "ruby-mysql2"],
  ["/usr/bin/php", "php-cli"],
  ["/usr/share/doc/php-pgsql", "php-pgsql"],
  ["/usr/share/doc/php-mysql", "php-mysql"],
] as const;

/** The clients that do not come from Debian. `.ci/install` installs them. */
export const PYTHON = "/opt/interrex-python/bin/python";
export const POSTGRES_JS = "/opt/interrex-postgres-js/node_modules/postgres/src/index.js";
export const ORACLE_MYSQL = "/opt/interrex-mysql-client/bin/mysql";

/** Each entry is a program name or a path, and the Debian package that provides it. */
const TOOLS = [
  ["/usr/sbin/nft", "nftables"],
  ["chromium", "chromium"],
  ["/usr/sbin/haproxy", "haproxy"],
  ["promtool", "prometheus"],
  ["spin", "spin"],
  ["gcc", "gcc"],
  ["/usr/lib/postgresql/15/bin/postgres", "postgresql-15"],
  ["/usr/lib/postgresql/15/bin/repmgrd", "postgresql-15-repmgr"],
  ["/usr/lib/postgresql/15/lib/pg_cron.so", "postgresql-15-cron"],
  ["/usr/sbin/mariadbd", "mariadb-server-core"],
  ["/usr/bin/systemd-analyze", "systemd"],
  ...DRIVERS,
  ...FRAMEWORKS,
] as const;

/** Returns lines that say how to install the missing tools. */
export function describeMissingTools(): string[] {
  const packages = TOOLS.filter(([tool]) => !(tool.startsWith("/") ? existsSync(tool) : isOnPath(tool))).map(
    ([, name]) => name,
  );
  return [
    ...(packages.length > 0
      ? [`Some tests need Debian's packages: \`sudo apt-get install ${packages.join(" ")}\``]
      : []),
    ...([PYTHON, POSTGRES_JS, ORACLE_MYSQL].every((path) => existsSync(path))
      ? []
      : ["Some tests need drivers from conda-forge and npm: `sudo .ci/install`"]),
    ...(findConda() === undefined ? ["The tests of the packages need micromamba, mamba or conda."] : []),
    ...(process.getuid?.() === 0 ? [] : ["Some tests need root. `.ci/run` runs them so."]),
  ];
}
