/** Evaluates the conditions of a MariaDB or MySQL server, both continuously and for `rex agent --check`. */
import { statfsSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { checksOf, Conditions, type Orders, UNFOUNDED } from "../../conditions.ts";
import type { Dialect } from "../dialect.ts";
import type { BinlogOptions } from "../options.ts";
import type { Probe } from "../probe/probe.ts";
import { replicaStatus } from "../replication/status.ts";
import { readMetadata } from "../server/metadata.ts";
import type { Look, Means, Survey } from "./table.ts";
import { lookAtSemiSync, strangersOf } from "./semi-sync.ts";
import { readVariables } from "../replication/semi-sync.ts";
import { isEnabled, textOf, type Ask } from "../connection/connection.ts";
import type { EngineCheck } from "../../requirements.ts";

interface Watching {
  dialect: Dialect;
  options: BinlogOptions;
  probe: Probe;
  means: Means;
  isAtRest: () => boolean;
  /** Runs `use` on a separate, short-lived connection. */
  apart: <T>(use: (ask: Ask) => Promise<T>) => Promise<T>;
}

/**
 * The periodic queries use the probe's connection, because every stop of the server would have to wait for an
 * additional session.
 */
export function watchConditions(watching: Watching): Conditions<Look, Survey, Means> {
  const { dialect, options, probe, means, isAtRest, apart } = watching;
  let known: { life: number; fixed: Fixed } | null = null;
  const survey = async (): Promise<Survey> => {
    const { life, look, replica } = probe;
    if (known?.life !== life) known = { life, fixed: await apart((ask) => readFixed(ask, dialect, options)) };
    return { ...known.fixed, replica, ...(await readChanging((sql) => probe.ask(sql), { dialect, options, look })) };
  };
  return new Conditions({ table: dialect.conditions, means, look: () => probe.look, survey, isAtRest });
}

async function readChanging(
  ask: Ask,
  { dialect, options, look }: { dialect: Dialect; options: BinlogOptions; look: Look | null },
): Promise<Pick<Survey, "settings" | "syncVariables" | "strangers" | "options">> {
  const settings = await readSettings(ask, dialect);
  const strangers = look?.semiSync ? await strangersOf(ask, options.replicationUser, dialect.semiSync) : null;
  const syncVariables = readMetadata(options.dataDirectory).awaited > 0 ? await readVariables(ask) : {};
  return { settings, syncVariables, strangers, options };
}

/** Evaluates all conditions once, as lines of `rex agent --check`. Rejects with the server's error. */
export async function checkConditions(ask: Ask, dialect: Dialect, options: BinlogOptions): Promise<EngineCheck[]> {
  const [settings = {}] = await ask(`SELECT @@global.read_only AS read_only, ${dialect.columns}`);
  const isReadOnly = isEnabled(settings["read_only"]);
  const isSet = readMetadata(options.dataDirectory).awaited > 0;
  const look = { settings, ...(await lookAtSemiSync(ask, { isSet, isReadOnly })), unacknowledged: 0, tooFewMs: 0 };
  const survey = {
    ...(await readFixed(ask, dialect, options)),
    ...(await readChanging(ask, { dialect, options, look })),
    replica: await replicaStatus(ask),
  };
  const orders = keptOrders(options.dataDirectory, isReadOnly);
  const { everyProbe, periodic } = dialect.conditions;
  return [...checksOf(everyProbe, look, orders), ...checksOf(periodic, survey, orders)];
}

/** Reconstructs the agent's orders from the metadata file in the data directory. */
function keptOrders(dataDirectory: string, isReadOnly: boolean): Orders {
  const { upstream, awaited } = readMetadata(dataDirectory);
  if (upstream === null && awaited === 0) return UNFOUNDED;
  return {
    ...UNFOUNDED,
    role: isReadOnly ? "replica" : "primary",
    upstream,
    sync: { version: 1, k: awaited, members: [] },
  };
}

/** The file system types of tmpfs and ramfs, as `statfs` reports them. */
const IN_MEMORY = new Set([0x0102_1994, 0x8584_58f6]);

/** The state that changes only when the server restarts. */
export type Fixed = Pick<Survey, "logFilters" | "volatile">;

export async function readSettings(ask: Ask, { conditions }: Dialect): Promise<Survey["settings"]> {
  const [settings = {}] = await ask(
    `SELECT ${conditions.variables.map((name) => `@@global.${name} AS ${name}`).join()}`,
  );
  return settings;
}

/** This may wait for a write to the binary log, so it must not run on the probe's connection. */
export async function readFixed(ask: Ask, dialect: Dialect, { dataDirectory }: BinlogOptions): Promise<Fixed> {
  const [row = {}] = await ask(
    "SELECT @@version AS version, @@global.log_bin_basename AS log, @@global.relay_log_basename AS relay",
  );
  const [logFilters = {}] = await ask(dialect.logStatus(textOf(row["version"])));
  const names = [textOf(row["log"]), textOf(row["relay"])].filter((name) => name !== "");
  const directories = new Set(names.map((name) => dirname(resolve(dataDirectory, name))));
  return { logFilters, volatile: isInMemory(dataDirectory) ? [] : [...directories].filter(isInMemory) };
}

function isInMemory(directory: string): boolean {
  try {
    return IN_MEMORY.has(statfsSync(directory).type);
  } catch {
    return false;
  }
}
