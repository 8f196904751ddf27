/** Settings with which PostgreSQL runs, and a dataservice does not work. Times are in the units of `pg_settings`. */
import type { EngineCheck } from "../../engine.ts";
import { brokenLimits, isBelow, type Limit } from "../../limits.ts";
import type { ServerFacts } from "./facts.ts";
import { setting } from "./mend.ts";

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
