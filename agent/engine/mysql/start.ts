/** The arguments with which the agent starts `mysqld`, and the persisted variables that would override them. */
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../os/files.ts";
import { Refusal } from "../refusal.ts";
import { formatArguments, type Program } from "../binlog/server/start.ts";
import { startupOptions } from "../binlog/settings.ts";

/**
 * The settings that every start needs. The command line overrides option files, but not persisted variables.
 * Spec: OPEN-4
 */
export const START_SETTINGS: Readonly<Record<string, string>> = {
  "read-only": "1",
  "super-read-only": "1",
  "skip-replica-start": "1",
  ...startupOptions("mysql"),
  "enforce-gtid-consistency": "ON",
  // Relay log recovery would discard what a replica has received but not yet applied.
  "relay-log-recovery": "0",
  // Otherwise a server that was restored from a backup would skip those of its own writes that it has lost.
  "replicate-same-server-id": "1",
  // The X plugin has its own Unix socket, which would bypass the lease firewall.
  mysqlx: "0",
  // Any member may become the source of a clone.
  "plugin-load-add": "mysql_clone.so",
};

/**
 * These are turned off at every start, under both the old and the new plugin names. Otherwise a replica's applier would
 * wait for replicas of its own, and a replica must only acknowledge commits when it is told to.
 */
const SEMI_SYNC_SWITCHES = ["source", "replica", "master", "slave"].map((side) => `rpl_semi_sync_${side}_enabled`);

// The variables that `SET PERSIST` has written to the data directory. They override option files and the command line,
// so one of them could make a server start writable.

const FILE = "mysqld-auto.cnf";

/** The variables that every start needs, even one by hand. The agent persists them as ON. */
export const PERSISTED_AS_ON = ["read_only", "super_read_only", "skip_replica_start"];

/** The file has groups of variables, whose names and nesting depend on the server's version. */
interface PersistedGroup {
  [name: string]: PersistedGroup | string | number;
}

function* listVariables(group: PersistedGroup): Generator<{ group: PersistedGroup; name: string; value: string }> {
  for (const [name, entry] of Object.entries(group)) {
    if (typeof entry !== "object") continue;
    if (typeof entry["Value"] === "string") yield { group, name, value: entry["Value"] };
    else yield* listVariables(entry);
  }
}

/** Fails with `persisted-unreadable`. */
function read(dataDirectory: string): PersistedGroup {
  const path = join(dataDirectory, FILE);
  try {
    return JSON.parse(readIfExists(path) || "{}") as PersistedGroup;
  } catch (error) {
    // The parser's message is left out, because it may quote a value.
    const why = error instanceof SyntaxError ? "it is not JSON" : String(error);
    throw new Refusal("persisted-unreadable", `${path} cannot be read (${why}): correct it, or remove it`);
  }
}

function normalize(value: string): string {
  return value
    .toUpperCase()
    .replace(/^(?:ON|TRUE)$/, "1")
    .replace(/^(?:OFF|FALSE)$/, "0");
}

/** The server also persists a variable under its old name, so `slave` is treated as `replica`. */
function contradicts({ name, value }: { name: string; value: string }): boolean {
  const wanted = SEMI_SYNC_SWITCHES.includes(name)
    ? "0"
    : START_SETTINGS[name.replace("slave", "replica").replaceAll("_", "-")];
  return wanted !== undefined && normalize(wanted) !== normalize(value);
}

/**
 * Returns the persisted variables that contradict the agent's start settings, and those of `PERSISTED_AS_ON` that are
 * not persisted.
 */
export function comparePersisted(dataDirectory: string): { contrary: Record<string, string>; missing: string[] } {
  const all = [...listVariables(read(dataDirectory))];
  return {
    contrary: Object.fromEntries(all.filter(contradicts).map(({ name, value }) => [name, value])),
    missing: PERSISTED_AS_ON.filter((own) => !all.some(({ name }) => name === own)),
  };
}

/**
 * Corrects or removes the variables in a stopped server's file that contradict the agent's start settings. All others
 * are kept. Spec: OPEN-4
 */
export function correctPersisted(dataDirectory: string): void {
  const file = read(dataDirectory);
  const contrary = [...listVariables(file)].filter(contradicts);
  for (const { group, name } of contrary) {
    if (PERSISTED_AS_ON.includes(name)) (group[name] as PersistedGroup)["Value"] = "ON";
    else delete group[name];
  }
  if (contrary.length > 0) writeDurably(join(dataDirectory, FILE), JSON.stringify(file));
}

export function readPersisted(dataDirectory: string): Record<string, string> {
  return Object.fromEntries([...listVariables(read(dataDirectory))].map(({ name, value }) => [name, value]));
}

export const MYSQLD: Program = {
  name: "mysqld",
  args: [
    ...formatArguments(START_SETTINGS),
    ...SEMI_SYNC_SWITCHES.map((name) => `--loose-${name.replaceAll("_", "-")}=0`),
  ],
  beforeStart: correctPersisted,
};
