/**
 * The conditions that the agent monitors on MySQL. The probe and the member's state machine watch `read_only` and the
 * replication threads themselves, so those are not here. Spec: WATCH-1
 */
import {
  type ProbeCondition,
  type PeriodicCondition,
  type ConditionSet,
  LOG_ON_DISK,
  NO_FILTERS,
  watchedSettings,
} from "../binlog/conditions/table.ts";
import { runQuery, assertReadOnly } from "../binlog/control.ts";
import { ALREADY_PRIMARY } from "../binlog/replication/receiver.ts";
import { syncConditions } from "../binlog/conditions/sync.ts";
import { hasApplied } from "./relay-log.ts";
import { MYSQL_SEMI_SYNC, enableSuperReadOnly } from "./semi-sync.ts";
import { PERSISTED_AS_ON, comparePersisted } from "./start.ts";

const SUPER_READ_ONLY: ProbeCondition = {
  code: "super-read-only",
  guarantees: ["G1", "G6"],
  must: "On a replica `super_read_only` is 1.",
  evaluate: ({ settings }, { role }) =>
    role === "replica" && Number(settings["read_only"]) === 1 && Number(settings["super_read_only"]) === 0
      ? {
          found: "super_read_only is 0, so administrators can write on this replica",
          remedy: "Run `SET GLOBAL super_read_only = 1` there.",
        }
      : null,
  restore: ({ run }) =>
    run(async (control) => {
      // Fail if somebody has turned `read_only` off by hand. Setting `super_read_only` would turn it on again, and the
      // agent must notice that the server was writable.
      await assertReadOnly(control, ALREADY_PRIMARY);
      await enableSuperReadOnly(control);
    }),
};

/** Returns the persisted variables that are wrong for the next start, and the statements that correct them. */
function checkNextStart(dataDirectory: string): { found: string[]; statements: string[] } {
  const { contrary, missing } = comparePersisted(dataDirectory);
  const names = [...Object.keys(contrary), ...missing];
  return {
    found: names.map((name) => (name in contrary ? `${name} = ${contrary[name]}` : `no ${name}`)),
    statements: [
      ...names.filter((name) => !PERSISTED_AS_ON.includes(name)).map((name) => `RESET PERSIST IF EXISTS ${name}`),
      ...names.filter((name) => PERSISTED_AS_ON.includes(name)).map((name) => `SET PERSIST_ONLY ${name} = ON`),
    ],
  };
}

const NEXT_START: PeriodicCondition = {
  code: "persisted-variables",
  guarantees: ["G6"],
  must: "`read_only`, `super_read_only` and `skip_replica_start` are persisted as `ON`, and no persisted variable contradicts the options with which the agent starts the server.",
  evaluate: ({ options }) => {
    try {
      const { found, statements } = checkNextStart(options.dataDirectory);
      if (found.length === 0) return null;
      return {
        found: `its next start would read ${found.join(", ")} in mysqld-auto.cnf`,
        remedy: `Run \`${statements.join("; ")}\` there.`,
      };
    } catch {
      return {
        found: "mysqld-auto.cnf cannot be read",
        remedy: "Run `SET PERSIST_ONLY read_only = ON` there, which writes it again.",
      };
    }
  },
  restore: ({ run }) =>
    run(async (control) => {
      for (const sql of checkNextStart(control.options.dataDirectory).statements) await runQuery(control, sql);
    }),
};

const SYNC = syncConditions(MYSQL_SEMI_SYNC, hasApplied);
const SETTINGS = watchedSettings("mysql");

export const MYSQL_CONDITIONS: ConditionSet = {
  everyProbe: [SUPER_READ_ONLY, ...SYNC.everyProbe],
  periodic: [...SYNC.periodic, NEXT_START, ...SETTINGS.rows, NO_FILTERS, LOG_ON_DISK],
  variables: SETTINGS.variables,
};

/**
 * Creates the table that identifies the dataservice. It is created once on the primary, and replicated from there. Its
 * row also records the current primary, and the GTIDs from before its reign. Any other GTID on a replica is compared
 * with the primary.
 */
export const SERVICE_TABLE_SQL: readonly string[] = [
  "CREATE DATABASE IF NOT EXISTS interrex",
  "CREATE TABLE IF NOT EXISTS interrex.service (id BIGINT UNSIGNED PRIMARY KEY, timeline INT UNSIGNED NOT NULL, server CHAR(36) NOT NULL, written LONGTEXT NOT NULL)",
  "INSERT INTO interrex.service SELECT UUID_SHORT(), 1, @@server_uuid, @@global.gtid_executed FROM DUAL WHERE NOT EXISTS (SELECT * FROM interrex.service)",
];
