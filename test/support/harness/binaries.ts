/**
 * Finds the database servers that the demo and the tests run. A directory named by an environment variable comes first.
 * Otherwise an installed server is used: for PostgreSQL, the newest one.
 */
import { execFileSync } from "node:child_process";
import { accessSync, constants, existsSync, readdirSync, realpathSync } from "node:fs";
import { delimiter, isAbsolute, join } from "node:path";
import { OLDEST_MAJOR } from "../../../agent/engine/postgres/server/version.ts";
import { isTestedVersion } from "../../../agent/engine/versions.ts";
import { isTraversable } from "../../../scripts/fetch/cache.mjs";

/** The environment variable that selects a PostgreSQL installation by its `bin` directory. */
export const POSTGRES_VARIABLE = "INTERREX_POSTGRES_BIN";
/** The environment variables that name the directories of `mariadbd` and `mysqld`. */
export const MARIADB_VARIABLE = "INTERREX_MARIADB_BIN";
export const MYSQL_VARIABLE = "INTERREX_MYSQL_BIN";

/** Where packages install PostgreSQL: those of Debian and Ubuntu, and the PostgreSQL project's for Red Hat systems. */
const PACKAGE_LOCATIONS = [
  { parent: "/usr/lib/postgresql", name: /^\d+$/ },
  { parent: "/usr", name: /^pgsql-\d+$/ },
];
const REQUIRED_PROGRAMS = ["initdb", "postgres", "pg_basebackup", "pg_rewind"];
const VERSION_TIMEOUT_MS = 20_000;

/** No server can be used. The message says why, and how to fix it. */
export class BinariesError extends Error {}

/** No server is installed, and the environment names none. A test that throws this is skipped. */
export class NotInstalled extends BinariesError {
  override name = "NotInstalled";
}

export interface InstalledPostgres {
  binDirectory: string;
  /** As the server reports it: `13.23`. */
  version: string;
  major: number;
}

/**
 * Returns the PostgreSQL that the environment names, or else the newest installed one. Throws a BinariesError if there
 * is none.
 */
export function findPostgres(environment: NodeJS.ProcessEnv = process.env): InstalledPostgres {
  const [newest] = allPostgres(environment);
  if (newest) return newest;
  throw new NotInstalled(
    `no PostgreSQL of a tried version is installed: install one (on Debian and Ubuntu \`sudo apt-get install postgresql\`), or name the bin directory of one in ${POSTGRES_VARIABLE}`,
  );
}

/**
 * Lists the usable PostgreSQL installations, one per major version, newest first. If the environment names one, returns
 * only that one.
 */
export function allPostgres(environment: NodeJS.ProcessEnv = process.env): InstalledPostgres[] {
  const named = namedPostgres(environment);
  if (named) return [named];
  const packaged = PACKAGE_LOCATIONS.flatMap(({ parent, name }) =>
    listMatchingNames(parent, name).map((each) => join(parent, each, "bin")),
  );
  const onPath = (environment["PATH"] ?? "").split(delimiter).filter(isAbsolute);
  const found = new Map<number, InstalledPostgres>();
  for (const binDirectory of [...packaged, ...onPath]) {
    if (findMissingPrograms(binDirectory).length > 0) continue;
    const version = readVersion(join(binDirectory, "postgres"));
    const major = Number.parseInt(version ?? "", 10);
    if (version !== null && isTestedVersion("postgres", String(major)) && !found.has(major))
      found.set(major, { binDirectory, version, major });
  }
  return [...found.values()].toSorted((a, b) => b.major - a.major);
}

/** The PostgreSQL that the environment names, or null. Throws a BinariesError if that cannot be used. */
export function namedPostgres(environment: NodeJS.ProcessEnv = process.env): InstalledPostgres | null {
  const binDirectory = environment[POSTGRES_VARIABLE];
  if (binDirectory === undefined || binDirectory === "") return null;
  const refuse = (remedy: string) => new BinariesError(`${POSTGRES_VARIABLE} = "${binDirectory}": ${remedy}`);
  if (!isAbsolute(binDirectory)) throw refuse("not an absolute path: name the bin directory by its whole path");
  const missing = findMissingPrograms(binDirectory);
  if (missing.length > 0) throw refuse(`no ${missing.join(", no ")} there: name a server's own bin directory`);
  const version = readVersion(join(binDirectory, "postgres"));
  if (version === null) throw refuse("its postgres does not run, or tells no version: name another");
  const major = Number.parseInt(version, 10);
  if (major < OLDEST_MAJOR) throw refuse(`it is version ${version}: use ${OLDEST_MAJOR} or newer`);
  if (process.getuid?.() === 0 && !isTraversable(realpathSync(binDirectory))) {
    throw refuse("other accounts, which the servers run as, cannot enter it: name another");
  }
  return { binDirectory, version, major };
}

/** Returns the directory of `mariadbd`. If there is none, throws a BinariesError that says how to install it. */
export function mariadbDirectory(environment: NodeJS.ProcessEnv = process.env): string {
  const install = "sudo apt-get install mariadb-server-core mariadb-backup";
  return findProgramDirectory("mariadbd", { variable: MARIADB_VARIABLE, usual: "/usr/sbin", install }, environment);
}

/** Returns the directory of `mysqld`. If there is none, throws a BinariesError that says how to install it. */
export function mysqlDirectory(environment: NodeJS.ProcessEnv = process.env): string {
  const install = "sudo micromamba create -y -p /opt/interrex-mysql -c conda-forge mysql-server=8.4";
  return findProgramDirectory(
    "mysqld",
    { variable: MYSQL_VARIABLE, usual: "/opt/interrex-mysql/bin", install },
    environment,
  );
}

function findProgramDirectory(
  program: string,
  { variable, usual, install }: { variable: string; usual: string; install: string },
  environment: NodeJS.ProcessEnv,
): string {
  const named = environment[variable];
  if (isExecutable(join(named || usual, program))) return named || usual;
  if (named) throw new BinariesError(`${variable} = "${named}": no ${program} there: name its directory`);
  throw new NotInstalled(`${program} is not installed: \`${install}\`, or name its directory in ${variable}`);
}

export function isOnPath(program: string): boolean {
  return (process.env["PATH"] ?? "").split(delimiter).some((directory) => isExecutable(join(directory, program)));
}

export function listMatchingNames(parent: string, pattern: RegExp): string[] {
  return existsSync(parent) ? readdirSync(parent).filter((name) => pattern.test(name)) : [];
}

function findMissingPrograms(binDirectory: string): string[] {
  return REQUIRED_PROGRAMS.filter((program) => !isExecutable(join(binDirectory, program)));
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

/** Returns null if the program does not run or prints no PostgreSQL version. */
function readVersion(program: string): string | null {
  try {
    const output = execFileSync(program, ["--version"], {
      encoding: "utf8",
      timeout: VERSION_TIMEOUT_MS,
      stdio: ["ignore", "pipe", "ignore"],
    });
    return /\(PostgreSQL\) (\S+)/.exec(output)?.[1] ?? null;
  } catch {
    return null;
  }
}
