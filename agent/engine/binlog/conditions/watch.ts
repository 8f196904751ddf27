/** Evaluates the conditions of a MariaDB or MySQL server, both continuously and for `rex agent --check`. */
import { statfsSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { evaluateConditions, ConditionMonitor, type DesiredState, BEFORE_BOOTSTRAP } from "../../conditions.ts";
import type { Dialect } from "../dialect.ts";
import type { BinlogOptions } from "../options.ts";
import type { Probe } from "../probe/probe.ts";
import { replicaStatus } from "../replication/status.ts";
import { readMetadata } from "../server/metadata.ts";
import type { ProbeSample, RestoreActions, PeriodicSample } from "./table.ts";
import { readSemiSyncState, findForeignReplicas } from "./semi-sync.ts";
import { readSemiSyncVariables } from "../replication/semi-sync.ts";
import { isEnabled, columnText, type QueryFn } from "../connection/connection.ts";
import type { EngineCheck } from "../../requirements.ts";

interface ConditionWatchOptions {
  dialect: Dialect;
  options: BinlogOptions;
  probe: Probe;
  means: RestoreActions;
  isAtRest: () => boolean;
  /** Runs `use` on a separate, short-lived connection. */
  withExtraConnection: <T>(use: (query: QueryFn) => Promise<T>) => Promise<T>;
}

/**
 * Creates the monitor that checks a running server's conditions. Its periodic queries share the probe's connection,
 * because a session of their own would delay every stop of the server.
 */
export function watchConditions(
  watchOptions: ConditionWatchOptions,
): ConditionMonitor<ProbeSample, PeriodicSample, RestoreActions> {
  const { dialect, options, probe, means, isAtRest, withExtraConnection } = watchOptions;
  let cached: { life: number; fixed: StaticState } | null = null;
  const survey = async (): Promise<PeriodicSample> => {
    const { life, sample, replica } = probe;
    if (cached?.life !== life || cached.fixed.logFilters === null)
      cached = { life, fixed: await withExtraConnection((query) => readStaticState(query, dialect, options)) };
    return {
      ...cached.fixed,
      replica,
      ...(await readDynamicState((sql) => probe.query(sql), { dialect, options, look: sample })),
    };
  };
  return new ConditionMonitor({
    table: dialect.conditions,
    actions: means,
    probeFacts: () => probe.sample,
    survey,
    isIdle: isAtRest,
  });
}

async function readDynamicState(
  query: QueryFn,
  { dialect, options, look }: { dialect: Dialect; options: BinlogOptions; look: ProbeSample | null },
): Promise<Pick<PeriodicSample, "settings" | "syncVariables" | "strangers" | "options">> {
  const settings = await readSettings(query, dialect);
  const strangers = look?.semiSync ? await findForeignReplicas(query, options.replicationUser, dialect.semiSync) : null;
  const syncVariables = readMetadata(options.dataDirectory).awaited > 0 ? await readSemiSyncVariables(query) : {};
  return { settings, syncVariables, strangers, options };
}

/** Evaluates all conditions once, as lines of `rex agent --check`. Rejects with the server's error. */
export async function checkConditions(
  query: QueryFn,
  dialect: Dialect,
  options: BinlogOptions,
): Promise<EngineCheck[]> {
  const [settings = {}] = await query(`SELECT @@global.read_only AS read_only, ${dialect.columns}`);
  const isReadOnly = isEnabled(settings["read_only"]);
  const metadata = readMetadata(options.dataDirectory);
  const sync = await readSemiSyncState(query, { isSet: metadata.awaited > 0, isReadOnly });
  const look = { settings, ...sync, metadata, unacknowledged: 0, tooFewMs: 0 };
  const survey = {
    ...(await readStaticState(query, dialect, options)),
    ...(await readDynamicState(query, { dialect, options, look })),
    replica: await replicaStatus(query),
  };
  const desired = readStoredOrders(options.dataDirectory, isReadOnly);
  const { everyProbe, periodic } = dialect.conditions;
  return [...evaluateConditions(everyProbe, look, desired), ...evaluateConditions(periodic, survey, desired)];
}

/**
 * Reconstructs the state that the agent wants for this server, from `read_only` and the metadata file in the data
 * directory.
 */
function readStoredOrders(dataDirectory: string, isReadOnly: boolean): DesiredState {
  const { upstream, awaited } = readMetadata(dataDirectory);
  if (upstream === null && awaited === 0) return BEFORE_BOOTSTRAP;
  return {
    ...BEFORE_BOOTSTRAP,
    role: isReadOnly ? "replica" : "primary",
    upstream,
    sync: { version: 1, k: awaited, members: [] },
  };
}

/** The file system types of tmpfs and ramfs, as `statfs` reports them. */
const MEMORY_FILE_SYSTEMS = new Set([0x0102_1994, 0x8584_58f6]);

/** The state that changes only when the server restarts. */
export type StaticState = Pick<PeriodicSample, "logFilters" | "volatile">;

export async function readSettings(query: QueryFn, { conditions }: Dialect): Promise<PeriodicSample["settings"]> {
  const [settings = {}] = await query(
    `SELECT ${conditions.variables.map((name) => `@@global.${name} AS ${name}`).join()}`,
  );
  return settings;
}

/** This may wait for a write to the binary log, so it must not run on the probe's connection. */
export async function readStaticState(
  query: QueryFn,
  dialect: Dialect,
  { dataDirectory }: BinlogOptions,
): Promise<StaticState> {
  const [row = {}] = await query(
    "SELECT @@version AS version, @@global.log_bin_basename AS log, @@global.relay_log_basename AS relay",
  );
  const isLocked = await dialect.semiSync.isLogLocked?.(query);
  const [logFilters = {}] = isLocked ? [null] : await query(dialect.logStatusSql(columnText(row["version"])));
  const names = [columnText(row["log"]), columnText(row["relay"])].filter((name) => name !== "");
  const directories = new Set(names.map((name) => dirname(resolve(dataDirectory, name))));
  return { logFilters, volatile: isInMemory(dataDirectory) ? [] : [...directories].filter(isInMemory) };
}

function isInMemory(directory: string): boolean {
  try {
    return MEMORY_FILE_SYSTEMS.has(statfsSync(directory).type);
  } catch {
    return false;
  }
}
