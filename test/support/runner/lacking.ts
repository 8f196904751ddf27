/** What some tests need beside the database servers, and are skipped without. */
import { existsSync } from "node:fs";
import { isOnPath } from "../harness/binaries.ts";
import { findConda } from "../harness/fetch/conda.mjs";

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

/** Those of `test/servers/frameworks/` that come from Debian: a file of each, and its package. */
const STACKS = [
  ["/usr/share/doc/ruby-activerecord", "ruby-activerecord"],
  ["/usr/share/doc/ruby-pg", "ruby-pg"],
  ["/usr/share/doc/ruby-mysql2", "ruby-mysql2"],
  ["/usr/bin/php", "php-cli"],
  ["/usr/share/doc/php-pgsql", "php-pgsql"],
  ["/usr/share/doc/php-mysql", "php-mysql"],
] as const;

/** And from elsewhere. */
export const PYTHON = "/opt/interrex-python/bin/python";
export const POSTGRES_JS = "/opt/interrex-postgres-js/node_modules/postgres/src/index.js";
export const ORACLE_MYSQL = "/opt/interrex-mysql-client/bin/mysql";

/** A program or a path, and Debian's package. */
const TOOLS = [
  ["/usr/sbin/nft", "nftables"],
  ["chromium", "chromium"],
  ["/usr/sbin/haproxy", "haproxy"],
  ["promtool", "prometheus"],
  ["/usr/lib/postgresql/15/bin/postgres", "postgresql-15"],
  ["/usr/lib/postgresql/15/bin/repmgrd", "postgresql-15-repmgr"],
  ["/usr/sbin/mariadbd", "mariadb-server-core"],
  ["/usr/bin/systemd-analyze", "systemd"],
  ...DRIVERS,
  ...STACKS,
] as const;

/** Where Node 24 could not be fetched, an older one runs the tests of real servers, and no others. */
export const isOldNode = Number.parseInt(process.versions.node, 10) < 24;

/** Lines that say how to get what is lacking. */
export function lackingTools(): string[] {
  const packages = TOOLS.filter(([tool]) => !(tool.startsWith("/") ? existsSync(tool) : isOnPath(tool))).map(
    ([, name]) => name,
  );
  return [
    ...(isOldNode ? ["Some tests need Node 24: install it, or micromamba, mamba or conda, which fetches it."] : []),
    ...(packages.length > 0
      ? [`Some tests need Debian's packages: \`sudo apt-get install ${packages.join(" ")}\``]
      : []),
    ...([PYTHON, POSTGRES_JS, ORACLE_MYSQL].every((path) => existsSync(path))
      ? []
      : ["Some tests need drivers from conda-forge and npm: `sudo .ci/install`"]),
    ...(findConda() === undefined ? ["The tests of the package on each Node need micromamba, mamba or conda."] : []),
    ...(process.getuid?.() === 0 ? [] : ["Some tests need root. `.ci/run` runs them so."]),
  ];
}
