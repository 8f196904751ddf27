/** Whether a rebuild would work as the configuration asks for it. */
import { existsSync, realpathSync, statfsSync } from "node:fs";
import { dirname, join } from "node:path";
import type { EngineCheck } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import type { PostgresOptions } from "../options.ts";
import type { ServerFacts } from "./facts.ts";
import { setting, settingAtStart } from "./remedies.ts";
import { whyNotReplaceable } from "../rebuild/clone.ts";

const MIB = 1_048_576;
const NOT_ALLOWED = warning(
  "rebuild",
  "disabled on this host: after a failover, `recover` refuses this server if it has writes that the new primary lacks",
  'set rebuild = "rewind" in [server], or "clone"; then restart the agent',
);

export function rebuildChecks(facts: ServerFacts, options: PostgresOptions): EngineCheck[] {
  const clones = options.rebuild?.kind === "clone";
  return [
    ...(options.rebuild ? [] : [NOT_ALLOWED]),
    checkRewind(facts, options),
    ...checkTools(options),
    ...(clones ? [checkExchange(options), checkRoom(facts, options)] : []),
  ];
}

/** Also of use where `rebuild` is not set to "rewind" yet: then it only warns. */
function checkRewind({ settings }: ServerFacts, { rebuild }: PostgresOptions): EngineCheck {
  const name = "rewind";
  const say = rebuild?.kind === "rewind" ? failing : warning;
  if (settings["data_checksums"] !== "on" && settings["wal_log_hints"] !== "on") {
    const found = "impossible without data checksums or wal_log_hints";
    return say(
      name,
      `${found}: a former primary that has diverged must be cloned`,
      settingAtStart("wal_log_hints", "on"),
    );
  }
  if (settings["full_page_writes"] === "on") return well(name, "the server's settings allow it");
  return say(name, "impossible without full_page_writes", setting("full_page_writes", "on"));
}

function checkTools({ rebuild, binDirectory }: PostgresOptions): EngineCheck[] {
  const missing = toolsOf(rebuild).find((program) => !existsSync(join(binDirectory, program)));
  if (missing === undefined) return [];
  const found = `${join(binDirectory, missing)} is not there, and rebuild = "${rebuild?.kind}" needs it`;
  return [failing("rebuild", found, "install the server's package with its client programs")];
}

function toolsOf(rebuild: PostgresOptions["rebuild"]): string[] {
  switch (rebuild?.kind) {
    case "rewind":
      return ["pg_rewind", "pg_controldata"];
    case "clone":
      return /^\s*pg_basebackup\b/.test(rebuild.command) ? ["pg_basebackup"] : [];
    case undefined:
      return [];
  }
}

/** Whether a clone could take the place of the data directory. */
function checkExchange(options: PostgresOptions): EngineCheck {
  const name = "place for a clone";
  try {
    const fault = whyNotReplaceable(options.dataDirectory);
    return fault ? failing(name, fault.found, fault.remedy) : well(name, `beside ${options.dataDirectory}`);
  } catch (error) {
    return failing(name, error instanceof Error ? error.message : String(error));
  }
}

/** The clone is beside the old data directory until it is whole. */
function checkRoom({ databaseBytes }: ServerFacts, { dataDirectory }: PostgresOptions): EngineCheck {
  const name = "room for a clone";
  if (databaseBytes === null) return well(name, "not known: the databases were not counted in time");
  const { bavail, bsize } = statfsSync(dirname(realpathSync(dataDirectory)));
  const freeBytes = bavail * bsize;
  const [needed, free] = [databaseBytes, freeBytes].map((bytes) => Math.round(bytes / MIB));
  const found = `the databases have ${needed} MiB, and ${free} are free beside them`;
  return freeBytes > databaseBytes
    ? well(name, found)
    : warning(name, found, 'free some space, or set rebuild = "rewind"');
}
