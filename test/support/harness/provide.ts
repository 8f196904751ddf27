/** Fetches a database server that is not installed, and sets this process's environment so that it is found. */
import { delimiter, join } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import {
  findPostgres,
  isOnPath,
  MARIADB_VARIABLE,
  mariadbDirectory,
  MYSQL_VARIABLE,
  mysqlDirectory,
  listMatchingNames,
  NotInstalled,
} from "./binaries.ts";
import { aptName, fromApt } from "../../../scripts/fetch/apt.mjs";
import { cached, NotFetched } from "../../../scripts/fetch/cache.mjs";
import { condaName, fromConda } from "../../../scripts/fetch/conda.mjs";

/** If this environment variable is `no`, nothing is downloaded: only installed or cached servers are used. */
export const FETCH_VARIABLE = "INTERREX_FETCH";

/** How one package manager provides a server. */
interface Source {
  /** The name of its directory in the cache. */
  name: string;
  fetch: () => string;
  use: (directory: string) => void;
}

function conda(spec: string, use: (bin: string) => void): Source {
  return { name: condaName(spec), fetch: () => fromConda(spec), use: (prefix) => use(join(prefix, "bin")) };
}

function apt(packages: string[], use: (usr: string) => void): Source {
  return {
    name: aptName(packages),
    fetch: () => fromApt(packages),
    use: (root) => {
      // Agents pass this variable on to their servers.
      const parents = ["lib", "usr/lib"].map((path) => join(root, path));
      for (const directory of parents.flatMap((parent) => listMatchingPaths(parent, /-linux-/)))
        append("LD_LIBRARY_PATH", directory);
      use(join(root, "usr"));
    },
  };
}

/**
 * Where `.ci/install` puts the newest PostgreSQL. This belongs at the end of PATH, so that its other programs do not
 * shadow the distribution's.
 */
export const NEWEST_POSTGRES = "/opt/interrex-postgresql-18/bin";

/** `find` throws NotInstalled if the server is missing. conda-forge has no MariaDB server, and Debian has no MySQL. */
const SERVERS: Record<EngineName, { find: () => unknown; sources: Source[] }> = {
  postgres: {
    find: findPostgres,
    sources: [
      conda("postgresql=18.6", (bin) => append("PATH", bin)),
      apt(["postgresql"], (usr) => {
        for (const version of listMatchingPaths(join(usr, "lib", "postgresql"), /^\d+$/))
          append("PATH", join(version, "bin"));
      }),
    ],
  },
  mariadb: {
    find: () => {
      mariadbDirectory();
      if (process.env[MARIADB_VARIABLE] || isOnPath("mariadb-backup")) return;
      throw new NotInstalled("mariadb-backup is not installed: `sudo apt-get install mariadb-backup`");
    },
    sources: [
      apt(["mariadb-server-core", "mariadb-backup", "mariadb-client-core"], (usr) => {
        process.env[MARIADB_VARIABLE] = join(usr, "sbin");
        append("PATH", join(usr, "bin"));
      }),
    ],
  },
  mysql: {
    find: mysqlDirectory,
    sources: [conda("mysql-server=8.4", (bin) => void (process.env[MYSQL_VARIABLE] = bin))],
  },
};

/**
 * Returns null once the server is available. Otherwise returns a message that says how to install it, and why it was
 * not fetched.
 */
export function provide(engine: EngineName): string | null {
  const { find, sources } = SERVERS[engine];
  const missing = describeMissing(find);
  if (missing === null) return null;
  const inCache = sources.filter(({ name }) => cached(name) !== null);
  const failures: string[] = [];
  for (const { fetch, use } of inCache.length > 0 || process.env[FETCH_VARIABLE] === "no" ? inCache : sources) {
    try {
      use(fetch());
      if (describeMissing(find) === null) return null;
      failures.push("what the package manager has cannot be used");
    } catch (error) {
      if (!(error instanceof NotFetched)) throw error;
      failures.push(error.message);
    }
  }
  return failures.length === 0 ? missing : `${missing}. It was not fetched: ${[...new Set(failures)].join("; ")}`;
}

/** Provides every engine's server, and returns the messages for those that are not available. */
export function provideAll(): string[] {
  return (Object.keys(SERVERS) as EngineName[]).flatMap((engine) => provide(engine) ?? []);
}

function describeMissing(find: () => unknown): string | null {
  try {
    find();
    return null;
  } catch (error) {
    if (error instanceof NotInstalled) return error.message;
    throw error;
  }
}

/** The directory goes at the end, so that it shadows nothing that is installed. */
function append(variable: string, directory: string): void {
  process.env[variable] = [process.env[variable], directory].filter(Boolean).join(delimiter);
}

function listMatchingPaths(parent: string, pattern: RegExp): string[] {
  return listMatchingNames(parent, pattern).map((name) => join(parent, name));
}
