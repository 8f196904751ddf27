/**
 * Application stacks, each with its driver's default settings. Its program sets a tenant once. For each line that it reads it places six
 * orders in a transaction, and prints a line: the answer to `FACTS`, the number of its orders, and perhaps that of a product's columns.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { ORACLE_MYSQL, POSTGRES_JS, PYTHON } from "../../support/runner/missing-tools.ts";

export const ORDERS_PER_ROUND = 6;

export interface Account {
  port: number;
  user: string;
}

export interface Stack {
  name: string;
  /** What must be installed. */
  needs: string[];
  command: (account: Account) => [string, ...string[]];
  /** It has no program, and reads SQL. */
  isConsole?: boolean;
  /** It caches a `SELECT *`, and prepares that again when the table has got a column. */
  heals?: boolean;
}

const JDK = "/usr/lib/jvm/default-java/bin";
/** Each of Debian's packages has a directory here. */
const PACKAGES = "/usr/share/doc";

const program = (name: string): string => join(import.meta.dirname, "programs", name);

export const isInstalled = ({ needs }: Stack): boolean => needs.every((path) => existsSync(path));

const python = (name: string, file: string): Stack => ({
  name,
  needs: [PYTHON],
  command: () => [PYTHON, program(file)],
});

const jdbc = (name: string, jar: string): Stack => ({
  name,
  needs: [`${JDK}/javac`, jar],
  command: () => [`${JDK}/java`, "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", jar, program("Jdbc.java")],
  heals: true,
});

const rails = (driver: string): Stack => ({
  name: "Rails",
  needs: [`${PACKAGES}/ruby-activerecord`, `${PACKAGES}/${driver}`],
  command: () => ["/usr/bin/ruby", program("rails.rb")],
  heals: true,
});

const pdo = (driver: string): Stack => ({
  name: "PDO",
  needs: ["/usr/bin/php", `${PACKAGES}/${driver}`],
  command: () => ["/usr/bin/php", program("pdo.php")],
});

const mysqlConsole = (name: string, path: string): Stack => ({
  name,
  needs: [path],
  command: ({ port, user }) => [path, "--no-defaults", "-BNn", "-h127.0.0.1", `-P${port}`, `-u${user}`, "app"],
  isConsole: true,
});

export const DJANGO = python("Django", "with_django.py");
export const SQLALCHEMY = python("SQLAlchemy", "with_sqlalchemy.py");
export const ASYNCPG: Stack = { ...python("asyncpg", "with_asyncpg.py"), heals: true };
export const PGJDBC = jdbc("JDBC", "/usr/share/java/postgresql.jar");
export const RAILS_PG = rails("ruby-pg");
export const PDO_PGSQL = pdo("php-pgsql");

export const NODE_POSTGRES: Stack = {
  name: "node-postgres",
  needs: [],
  command: () => [process.execPath, program("node-postgres.mjs")],
};

export const POSTGRESJS: Stack = {
  name: "postgres.js",
  needs: [POSTGRES_JS],
  command: () => [process.execPath, program("postgres-js.mjs"), POSTGRES_JS],
  heals: true,
};

export const PSQL: Stack = {
  name: "psql",
  needs: ["/usr/bin/psql"],
  command: ({ port, user }) => ["/usr/bin/psql", "-XAtq", "-F\t", "-h127.0.0.1", `-p${port}`, `-U${user}`, "app"],
  isConsole: true,
};

export const ORACLE_CLIENT = mysqlConsole("mysql", ORACLE_MYSQL);
export const MARIADB_CLIENT = mysqlConsole("mariadb", "/usr/bin/mariadb");
export const MARIADB_JDBC = jdbc("JDBC", "/usr/share/java/mariadb-java-client.jar");
export const RAILS_MYSQL = rails("ruby-mysql2");
export const PDO_MYSQL = pdo("php-mysql");

export const MYSQL2: Stack = {
  name: "mysql2",
  needs: [],
  command: () => [process.execPath, program("mysql2.mjs")],
};
