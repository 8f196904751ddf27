/** Checks the configuration that the server will read at its next start, which a failover may be. */
import { join } from "node:path";
import type { EngineCheck, Surroundings } from "../../engine.ts";
import { failing, warning, well, brokenLimits, isBelow, type Limit } from "../../check-result.ts";
import type { ServerFacts } from "./facts.ts";
import { setting } from "./remedies.ts";
import { Deadline } from "../../../os/deadline.ts";
import { operatorArguments } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import { lastOutput } from "../../../os/programs.ts";
import { runProgram } from "../host/programs.ts";
import { majorOfCluster } from "../server/version.ts";
import { checksOf, UNFOUNDED } from "../../conditions.ts";
import { POSTGRES_CONDITIONS } from "../conditions.ts";
import type { ConnectionTarget } from "../connection/connection.ts";
import { Probe } from "../probe/probe.ts";

export function fileChecks(facts: ServerFacts): EngineCheck[] {
  return [...lineChecks(facts), ...limitChecks(facts)];
}

function lineChecks({ badLines, pendingRestart, settings }: ServerFacts): EngineCheck[] {
  const name = "configuration of the server";
  const [fault] = badLines ?? [];
  if (fault) {
    const found = `${fault.location}: ${[fault.name, fault.error].join(" ").trim()}`;
    return [failing(name, `${found}: the server would not start again`, "correct that line; SELECT pg_reload_conf();")];
  }
  if (pendingRestart.length === 0) return [well(name, `${settings["config_file"]}`)];
  const found = `${pendingRestart.join(", ")} changed in the configuration files, but not in force: the next restart, perhaps in a failover, applies it`;
  return [warning(name, found, "restart the server when it suits you, or take the change back")];
}

/** For each of two replicas the slot that the agent makes, and a temporary one. */
const MIN_SLOTS = 4;
const MIN_TEMP_FILE_KB = 1_024;
/** The stream of `pg_basebackup` has the server's own timeout. */
const MIN_SENDER_TIMEOUT_MS = 1_000;

const LIMITS: readonly Limit[] = [
  {
    name: "full_page_writes",
    isBroken: (value) => value === "off",
    harm: "neither pg_rewind nor a copy of a replica works",
    wanted: "on",
  },
  {
    name: "wal_receiver_create_temp_slot",
    isBroken: (value, all) => value === "on" && Number(all["max_replication_slots"]) < MIN_SLOTS,
    harm: "a replica does not stream while its primary has no free slot",
    wanted: "off",
  },
  {
    name: "temp_file_limit",
    isBroken: (value) => value !== "-1" && Number(value) < MIN_TEMP_FILE_KB,
    harm: "pg_basebackup cannot copy this server: the backup's manifest is a temporary file",
    wanted: "1GB",
  },
  {
    // A login is a transaction, whose timer starts before the session's own settings apply.
    name: "transaction_timeout",
    isBroken: isBelow(100),
    harm: "the server ends sessions while they log in",
    wanted: "0",
  },
  {
    name: "wal_sender_timeout",
    isBroken: isBelow(MIN_SENDER_TIMEOUT_MS),
    harm: "the server ends the stream of WAL that pg_basebackup needs for a copy",
    wanted: "60s",
  },
];

export function limitChecks({ settings }: ServerFacts): EngineCheck[] {
  return brokenLimits(LIMITS, settings, ({ name, wanted }) => setting(name, wanted));
}

const LOOK_MS = 3_000;

export async function startChecks(options: PostgresOptions): Promise<EngineCheck[]> {
  const { binDirectory, dataDirectory } = options;
  // Another check reports what is wrong with the directory itself.
  if (majorOfCluster(dataDirectory) === null) return [];
  const said = await runProgram({
    path: join(binDirectory, "postgres"),
    args: ["-D", dataDirectory, ...operatorArguments(options), "-C", "config_file"],
    owner: options,
    // In the data directory it would be taken for the server.
    workingDirectory: "/",
    deadline: new Deadline(LOOK_MS),
  });
  const name = "start by the agent";
  if (said.ok) return [well(name, `with ${said.output.trim()}`)];
  // The first complaint names the cause. Each line begins with the prefix of the server's log.
  const cause = /^.*?\b(?:LOG|ERROR|FATAL): +(.+)$/m.exec(said.output)?.[1] ?? lastOutput(said);
  return [failing(name, cause, "correct that, or name the right postgresql.conf in server.config_file")];
}

/** What the agent has ordered is unknown here: it reports those conditions itself. */
export async function conditionChecks(
  { dataDirectory, applicationName: member }: PostgresOptions,
  target: ConnectionTarget,
  among: Surroundings | null,
): Promise<EngineCheck[]> {
  const probe = new Probe({ dataDirectory, target, timeoutMs: LOOK_MS, onLost: () => {} });
  probe.strangers.know(among?.others.map(({ name }) => name) ?? []);
  await probe.observe();
  probe.close();
  // Other lines say why the server does not answer a probe.
  if (probe.facts === null) return [];
  const sync =
    among?.durability === "sync" ? { version: 0, k: 1, members: among.others.map(({ name }) => name) } : null;
  const rows = [...POSTGRES_CONDITIONS.everyProbe, ...POSTGRES_CONDITIONS.periodic];
  return checksOf(rows, { ...probe.facts, member }, { ...UNFOUNDED, sync });
}
