/** A server's configuration, as its agent hands it to a host that joins. It may hold secrets, and never reaches the coordinator. */
import { totalmem } from "node:os";
import * as z from "zod";
import { askProgram } from "../os/programs.ts";

const PACKAGE_QUERY_MS = 5_000;

/** A name, and its value; null for an option without one. */
const zOptions = z.array(z.tuple([z.string().regex(/^[\w.$-]+$/), z.string().nullable()]));

/** A later agent may send more. */
export const zConfiguration = z.object({
  /** Servers of one series can open each other's files: `17`, `11.8`. */
  series: z.string(),
  /** The memory of its host, and what its server's buffers take of that. */
  memoryBytes: z.number(),
  bufferBytes: z.number(),
  /** The time zone of its host. */
  zone: z.object({ name: z.string(), offsets: z.string() }),
  /** What its server loads, and the package that has brought it; null if none has. */
  libraries: z.array(z.object({ name: z.string(), package: z.string().nullable() })),
  /** The locales of the system that its settings, databases and collations use. */
  locales: z.array(z.string()),
  /** The values that are in force, by name. */
  running: z.record(z.string(), z.string()),
  /** PostgreSQL: what `ALTER SYSTEM` has set. The others: all that an operator has set, in the order in which it applies. */
  options: zOptions,
  /** MariaDB and MySQL: what `rex config` has set. */
  managed: zOptions,
  /** PostgreSQL: its files by their absolute paths, each byte as one character. */
  files: z.array(z.object({ path: z.string(), text: z.string(), mode: z.int() })),
});

export type Configuration = z.infer<typeof zConfiguration>;

export interface ConfigurationSource {
  /** The password of a login of replicas; empty if this host has none for that user. */
  password: (user: string) => string;
  /** Rejects, with a sentence for people, if the server does not answer. */
  read: () => Promise<Configuration>;
}

/** The account with which replicas log in, unless the operator names another. */
export const LOGIN = "interrex";

/** The memory and the time zone of this host. */
export function hostFacts(): Pick<Configuration, "memoryBytes" | "zone"> {
  const year = new Date().getUTCFullYear();
  // One zone has several names.
  const offsets = [0, 6].map((month) => new Date(year, month).getTimezoneOffset()).join();
  return { memoryBytes: totalmem(), zone: { name: new Intl.DateTimeFormat().resolvedOptions().timeZone, offsets } };
}

/** `files`: the path of each library, by its name. */
export async function withPackages(files: ReadonlyMap<string, string>): Promise<Configuration["libraries"]> {
  const query = { file: "dpkg-query", args: ["--search", "--", ...files.values()] };
  const { stdout } = await askProgram(query, { timeoutMs: PACKAGE_QUERY_MS });
  const packageOf = (path: string) => stdout.split("\n").find((line) => line.endsWith(`: ${path}`));
  return [...files].map(([name, path]) => ({ name, package: packageOf(path)?.split(":")[0] ?? null }));
}
