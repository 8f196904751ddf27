/**
 * A server's configuration, as its agent sends it to a joining host. It may contain secrets, and never reaches the
 * coordinator.
 */
import { totalmem } from "node:os";
import * as z from "zod";
import { runQuick } from "../os/programs.ts";

const PACKAGE_QUERY_MS = 5_000;

/** Pairs of name and value. The value is null for an option that takes none. */
const zOptions = z.array(z.tuple([z.string().regex(/^[\w.$-]+$/), z.string().nullable()]));

/** A newer agent may send more fields. */
export const zConfiguration = z.object({
  /** The release series, such as `17` or `11.8`. Servers of the same series can open each other's files. */
  series: z.string(),
  /** The host's memory, and how much of it the server's buffers take. */
  memoryBytes: z.number(),
  bufferBytes: z.number(),
  /** The host's time zone. */
  zone: z.object({ name: z.string(), offsets: z.string() }),
  /** The libraries that the server loads, each with the package that installed it, or null if none did. */
  libraries: z.array(z.object({ name: z.string(), package: z.string().nullable() })),
  /** The system locales that the server's settings, databases and collations use. */
  locales: z.array(z.string()),
  /** The values in effect, by name. */
  running: z.record(z.string(), z.string()),
  /**
   * PostgreSQL: the settings from `ALTER SYSTEM`. MariaDB and MySQL: all options that an operator has set, in the order
   * in which they apply.
   */
  options: zOptions,
  /** MariaDB and MySQL: what `rex config` has set. */
  managed: zOptions,
  /** PostgreSQL: the configuration files with their absolute paths. Each byte of a file is one character of `text`. */
  files: z.array(z.object({ path: z.string(), text: z.string(), mode: z.int() })),
});

export type Configuration = z.infer<typeof zConfiguration>;

export interface ConfigurationSource {
  /** Returns the password of a replication user, or an empty string if this host has none for that user. */
  password: (user: string) => string;
  /** Rejects with a message for the operator if the server does not respond. */
  read: () => Promise<Configuration>;
}

/** The account with which replicas log in, unless the operator names another. */
export const DEFAULT_REPLICATION_USER = "interrex";

/** The memory and the time zone of this host. */
export function readHostFacts(): Pick<Configuration, "memoryBytes" | "zone"> {
  const year = new Date().getUTCFullYear();
  // One zone can have several names, so its UTC offsets in January and July are sent too.
  const offsets = [0, 6].map((month) => new Date(year, month).getTimezoneOffset()).join();
  return { memoryBytes: totalmem(), zone: { name: new Intl.DateTimeFormat().resolvedOptions().timeZone, offsets } };
}

/** Finds the package that installed each library. `files` maps a library's name to its path. */
export async function findLibraryPackages(files: ReadonlyMap<string, string>): Promise<Configuration["libraries"]> {
  const query = { file: "dpkg-query", args: ["--search", "--", ...files.values()] };
  const { stdout } = await runQuick(query, { timeoutMs: PACKAGE_QUERY_MS });
  const findPackageLine = (path: string) => stdout.split("\n").find((line) => line.endsWith(`: ${path}`));
  return [...files].map(([name, path]) => ({ name, package: findPackageLine(path)?.split(":")[0] ?? null }));
}
