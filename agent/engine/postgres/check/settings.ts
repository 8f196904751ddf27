/** The settings of a running server that a failover depends on. */
import type { EngineCheck, Surroundings } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import type { PostgresOptions } from "../options.ts";
import { isSameDirectory } from "../files/packaging.ts";
import { MEMBER_FILE, SETTINGS_FILE } from "../files/configuration.ts";
import type { ServerFacts } from "./facts.ts";
import { checkManagersLibrary } from "./managers.ts";
import { setting, settingAtStart } from "./remedies.ts";

/** One stream and one watch for each of two replicas, and the agent's own probe. */
const FEWEST_WAL_SENDERS = 5;

export function settingChecks(facts: ServerFacts, options: PostgresOptions, among: Surroundings | null): EngineCheck[] {
  const { settings } = facts;
  return [
    checkDataDirectory(facts, options),
    must(
      "superuser",
      { ok: facts.isSuperuser, found: `role ${options.user}` },
      `ALTER ROLE "${options.user}" SUPERUSER; promotion and settings need it`,
    ),
    must("hot_standby", expected(settings["hot_standby"], "on"), settingAtStart("hot_standby", "on")),
    must(
      "wal_level",
      { ok: settings["wal_level"] !== "minimal", found: settings["wal_level"] },
      settingAtStart("wal_level", "replica"),
    ),
    must(
      "max_wal_senders",
      { ok: Number(settings["max_wal_senders"]) >= FEWEST_WAL_SENDERS, found: settings["max_wal_senders"] },
      `${settingAtStart("max_wal_senders", "10")}: each replica needs two, the agent one`,
    ),
    must(
      "fsync",
      expected(settings["fsync"], "on"),
      `${setting("fsync", "on")} An acknowledged write must survive a crash`,
    ),
    checkUnlogged(facts),
    checkManagersLibrary(settings["shared_preload_libraries"] ?? ""),
    checkRecoveryTarget(facts),
    checkStandbyDelay(facts),
    ...checkStandbyNames(facts, among),
  ];
}

function must(
  name: string,
  { ok, found = "" }: { ok: boolean; found?: string | undefined },
  remedy: string,
): EngineCheck {
  return ok ? well(name, found) : failing(name, found, remedy);
}

function expected(found: string | undefined, wanted: string): { ok: boolean; found?: string | undefined } {
  return { ok: found === wanted, found };
}

function checkDataDirectory({ settings }: ServerFacts, { dataDirectory }: PostgresOptions): EngineCheck {
  const name = "server answers";
  const serves = settings["data_directory"] ?? "";
  if (isSameDirectory(serves, dataDirectory)) return well(name, "over its Unix socket");
  return failing(
    name,
    `the server there serves ${serves}`,
    "set data_directory, socket_directory and port of one server",
  );
}

function checkUnlogged({ unloggedTables }: ServerFacts): EngineCheck {
  const name = "unlogged tables";
  if (unloggedTables === 0) return well(name, "none");
  return warning(
    name,
    `${unloggedTables} in this database, emptied by every failover and every start`,
    "ALTER TABLE ... SET LOGGED, where that would be a loss",
  );
}

/** Recovery targets that a restore has left behind. Only the agent's own starts override them. */
function checkRecoveryTarget({ settings, sources, isInRecovery }: ServerFacts): EngineCheck {
  const name = "recovery target";
  const left = Object.entries(settings).find(
    ([key, value]) => /^recovery_target(?:_(?:lsn|name|time|xid))?$/.test(key) && value !== "",
  );
  if (!left) return well(name, "none");
  const [key, value] = left;
  const found = `${key} = '${value}' (${sources[key] ?? "the command line"})`;
  const remedy = `${removal(key, sources[key])}; then restart the server`;
  if (!isInRecovery)
    return warning(
      name,
      `${found}: if somebody starts it by hand as a replica, it stops replaying there, or becomes writable`,
      remedy,
    );
  return failing(name, `${found}: this replica stops replaying there, or becomes writable`, remedy);
}

/** `source`: its file and line. ALTER SYSTEM RESET only removes what ALTER SYSTEM has set. */
function removal(key: string, source: string | undefined): string {
  const [, file, line] = /^(.*):(\d+)$/.exec(source ?? "") ?? [];
  if (file === undefined) return "take it off the server's command line";
  return [SETTINGS_FILE, MEMBER_FILE].some((name) => file.endsWith(`/${name}`))
    ? `ALTER SYSTEM RESET ${key}`
    : `delete line ${line} of ${file}`;
}

function checkStandbyDelay({ settings }: ServerFacts): EngineCheck {
  const name = "max_standby_streaming_delay";
  const value = Number(settings[name]);
  if (value !== -1) return well(name, `${value / 1_000} s`);
  return warning(
    name,
    "-1: one long query on a replica holds back what it replays for as long as it runs",
    setting(name, "30s"),
  );
}

/** Members stream under their own names. A commit that waits for other names waits for ever. */
function checkStandbyNames({ settings }: ServerFacts, among: Surroundings | null): EngineCheck[] {
  const name = "synchronous_standby_names";
  const value = settings[name] ?? "";
  if (value === "") return [well(name, "empty: the dataservice says who acknowledges a commit")];
  if (among === null || among.durability === "sync") return [well(name, value)];
  const remedy = `${setting(name, "")} For synchronous commits: rex set durability sync 1`;
  const isAnybody = value.includes("*") || among.others.some((other) => value.includes(other.name));
  const found = `${value}, but the dataservice is asynchronous: commits wait for these standbys, and a failover may still choose another`;
  if (isAnybody) return [warning(name, found, remedy)];
  return [failing(name, `${value}: no member streams under such a name, and every commit would wait for ever`, remedy)];
}
