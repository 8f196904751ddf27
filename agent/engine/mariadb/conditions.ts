/**
 * The conditions that the agent monitors on MariaDB. The probe and the member's state machine watch some things
 * themselves, so these are not here: `read_only`, `server_id`, the replication threads, and a binary log that has
 * stopped. Spec: WATCH-1
 */
import { parseGtids } from "./gtid.ts";
import { columnText } from "../binlog/connection/connection.ts";
import { syncConditions } from "../binlog/conditions/sync.ts";
import { MARIADB_SEMI_SYNC } from "./semi-sync.ts";
import { hasApplied } from "./relay-log.ts";
import {
  type PeriodicCondition,
  type ConditionSet,
  LOG_ON_DISK,
  NO_FILTERS,
  watchedSettings,
} from "../binlog/conditions/table.ts";

const SYNC = syncConditions(MARIADB_SEMI_SYNC, hasApplied);
const SETTINGS = watchedSettings("mariadb");

/** A single write under another GTID domain prevents all failovers. */
const ONE_DOMAIN: PeriodicCondition = {
  code: "gtid-domain-id",
  guarantees: ["G5"],
  must: "`gtid_domain_id` is the domain of the binary log.",
  evaluate: ({ settings }) =>
    findWrongDomain(Number(settings["gtid_domain_id"]), columnText(settings["gtid_binlog_pos"])),
};

/**
 * Returns null if `domain` is the domain of the binary log at `position`, and also if that log has no domain or
 * several.
 */
export function findWrongDomain(domain: number, position: string): { found: string; remedy: string } | null {
  const [logged, ...others] = parseGtids(position);
  if (logged === undefined || others.length > 0 || logged.domain === domain) return null;
  return {
    found: `gtid_domain_id is ${domain}, and its binary log has domain ${logged.domain}`,
    remedy: `Run \`SET GLOBAL gtid_domain_id = ${logged.domain}\` there, and correct its option file.`,
  };
}

const FILTERS = ["do_db", "ignore_db", "do_table", "ignore_table", "wild_do_table", "wild_ignore_table"];

export const MARIADB_CONDITIONS: ConditionSet = {
  everyProbe: SYNC.everyProbe,
  periodic: [...SYNC.periodic, ...SETTINGS.rows, ONE_DOMAIN, NO_FILTERS, LOG_ON_DISK],
  variables: [
    ...SETTINGS.variables,
    ...FILTERS.map((filter) => `replicate_${filter}`),
    "replicate_events_marked_for_skip",
    "gtid_domain_id",
    "gtid_binlog_pos",
  ],
};
