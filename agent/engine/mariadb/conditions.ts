/**
 * The conditions of MariaDB. Those that the probe and the member's machine watch themselves are not here: `read_only`,
 * `server_id`, the replication threads, a binary log that has stopped.
 * Spec: WATCH-1
 */
import type { Orders } from "../conditions.ts";
import { lastOf, parseGtids } from "./gtid.ts";
import { textOf } from "../binlog/connection/connection.ts";
import { ask, type Control, isReadOnly, mustBeReadOnly } from "../binlog/control.ts";
import { acknowledgerOf } from "../binlog/replication/acknowledgers.ts";
import { lastApplied } from "./relay-log.ts";
import { replicaStatus } from "../binlog/replication/status.ts";
import { ALREADY_PRIMARY } from "../binlog/replication/receiver.ts";
import { ENDLESS_MS, waitForReplicas } from "../binlog/replication/sync.ts";
import {
  type Look,
  type Often,
  type Seldom,
  type Survey,
  type Table,
  atRestart,
  COMMON_VARIABLES,
  DURABLE_LOG,
  LOG_ON_DISK,
  NO_FILTERS,
  setting,
} from "../binlog/conditions/table.ts";
import { semiSyncStatus } from "../binlog/conditions/semi-sync.ts";

function isSync({ sync }: Orders): boolean {
  return (sync?.k ?? 0) > 0;
}

function isSyncPrimary(orders: Orders): boolean {
  return orders.role === "primary" && isSync(orders);
}

/** What lets a commit return without a replica. */
function shortcutsIn({ settings, semiSync }: Look): string[] {
  const wanted = {
    enabled: [settings["is_sync"], 1],
    timeout: [settings["sync_timeout"], ENDLESS_MS],
    wait_no_slave: [settings["sync_waits_alone"], 1],
    wait_point: [settings["sync_point"], "AFTER_COMMIT"],
  };
  const changed = Object.entries(wanted).flatMap(([name, [found, value]]) =>
    String(found) === String(value) ? [] : [`rpl_semi_sync_master_${name} is ${String(found)}`],
  );
  return semiSync?.["status"] === "OFF" ? [...changed, "Rpl_semi_sync_master_status is OFF"] : changed;
}

async function waitAgain(control: Control): Promise<void> {
  if (await isReadOnly(control)) return;
  await waitForReplicas(control.connection, control.deadline.remainingMs);
  // After a timeout the server waits again only once a replica has caught up. Until then no commit waits, so none is released.
  if ((await semiSyncStatus((sql) => ask(control, sql)))["status"] !== "OFF") return;
  await ask(control, "SET GLOBAL rpl_semi_sync_master_enabled = 0, GLOBAL rpl_semi_sync_master_enabled = 1");
}

const COMMITS_WAIT: Often = {
  code: "semi-sync-changed",
  guarantees: ["G2"],
  must: "Commits on a synchronous primary wait: `rpl_semi_sync_master_enabled`, `_timeout`, `_wait_no_slave` and `_wait_point` are the agent's, and the status is `ON`.",
  judge: (look, orders) => {
    const found = isSyncPrimary(orders) ? shortcutsIn(look) : [];
    const remedy = "Stop what changes these variables: the agent sets them itself.";
    return found.length === 0 ? null : { found: `commits may not wait for a replica: ${found.join(", ")}`, remedy };
  },
  restore: ({ run }) => run(waitAgain),
  isRestoredInMaintenance: true,
};

/** `KILL QUERY` on a commit that waits tells its client success. A later acknowledgement covers all earlier commits. */
const ALL_ACKNOWLEDGED: Often = {
  code: "unacknowledged-commits",
  guarantees: ["G2"],
  must: "No commit has ended without an acknowledgement, as after `KILL QUERY`, since the last one that was acknowledged.",
  judge: ({ unacknowledged }, orders) =>
    unacknowledged === 0 || !isSyncPrimary(orders)
      ? null
      : {
          found: `${unacknowledged === 1 ? "1 commit" : `${unacknowledged} commits`} ended without a replica's acknowledgement, and clients may have been told success`,
          remedy: "Let a replica catch up. Do not use KILL QUERY on a commit that waits, nor a driver's query timeout.",
        },
  restore: async ({ wake }, { semiSync }) => {
    // Otherwise it would only be another commit that waits.
    if (Number(semiSync?.["clients"]) > 0 && Number(semiSync?.["wait_sessions"]) === 0) await wake();
  },
  isRestoredInMaintenance: true,
};

const REPLICA_NEVER_WAITS: Often = {
  code: "replica-waits",
  guarantees: [],
  must: "On a replica of a synchronous dataservice `rpl_semi_sync_master_enabled` is 0.",
  judge: ({ settings }, orders) =>
    orders.role === "replica" && isSync(orders) && Number(settings["is_sync"]) === 1
      ? {
          found: "rpl_semi_sync_master_enabled is 1, so what it applies waits for replicas of its own",
          remedy: "Run `SET GLOBAL rpl_semi_sync_master_enabled = 0` there.",
        }
      : null,
  restore: ({ run }) =>
    run(async (control) => {
      await mustBeReadOnly(control, ALREADY_PRIMARY);
      await ask(control, "SET GLOBAL rpl_semi_sync_master_enabled = 0");
    }),
};

const ONLY_MEMBERS: Seldom = {
  code: "foreign-acknowledger",
  guarantees: ["G2"],
  must: "Only members of the sync set acknowledge commits: no other replica, and no copy of a member.",
  judge: ({ strangers }, orders) =>
    strangers === null || !isSyncPrimary(orders)
      ? null
      : {
          found: `a replica that is not in the sync set acknowledges commits${strangers.length === 0 ? "" : ` (replicas that are no members: ${strangers.join(", ")})`}`,
          remedy:
            "On that replica run `STOP SLAVE IO_THREAD; SET GLOBAL rpl_semi_sync_slave_enabled = 0; START SLAVE IO_THREAD`.",
        },
};

/** Whether a replica of a synchronous dataservice streams with its own account; null for any other server. */
function isAcknowledger({ replica, options }: Survey, orders: Orders): boolean | null {
  if (!isSync(orders) || orders.upstream === null || replica === undefined || replica["Slave_IO_Running"] === "No")
    return null;
  return replica["Master_User"] === acknowledgerOf(options.replicationUser, options.applicationName);
}

/** The variable takes effect with a new stream. That waits until all is applied, and no failover may wait for that. */
async function mustHaveApplied(control: Control): Promise<void> {
  const replica = await replicaStatus((sql) => ask(control, sql));
  const received = lastOf(parseGtids(textOf(replica?.["Gtid_IO_Pos"])))?.sequence ?? 0;
  const isApplied = ((await lastApplied(control))?.sequence ?? 0) >= received;
  if (replica?.["Slave_SQL_Running"] !== "Yes" || !isApplied) throw new Error("it has yet to apply its relay log");
}

const ACKNOWLEDGES_AS_TOLD: Seldom = {
  code: "acknowledgements-changed",
  guarantees: ["G2"],
  must: "A replica has `rpl_semi_sync_slave_enabled` = 1 exactly while it streams with its own account.",
  judge: (survey, orders) => {
    const [isWanted, isOn] = [
      isAcknowledger(survey, orders),
      Number(survey.settings["rpl_semi_sync_slave_enabled"]) === 1,
    ];
    if (isWanted === null || isWanted === isOn) return null;
    const remedy = `Run \`STOP SLAVE IO_THREAD; SET GLOBAL rpl_semi_sync_slave_enabled = ${isOn ? 0 : 1}; START SLAVE IO_THREAD\` there.`;
    return isOn
      ? { found: "rpl_semi_sync_slave_enabled is 1, though it is not in the sync set", remedy }
      : { found: "rpl_semi_sync_slave_enabled is 0, though it is in the sync set", remedy, breaks: [] };
  },
  restore: ({ run, follow }, _, { upstream }) =>
    run(async (control) => {
      await mustHaveApplied(control);
      if (upstream !== null) await follow(control, upstream);
    }),
};

const RELAY_LOG_SYNCED: Seldom = {
  code: "relay-log-unsynced",
  guarantees: ["G2"],
  must: "A replica that acknowledges has `sync_relay_log` = 1.",
  judge: (survey, orders) =>
    isAcknowledger(survey, orders) === true && Number(survey.settings["sync_relay_log"]) !== 1
      ? {
          found: `sync_relay_log is ${String(survey.settings["sync_relay_log"])}, so it acknowledges what is not on its disk`,
          remedy: "Run `SET GLOBAL sync_relay_log = 1` there.",
        }
      : null,
  restore: ({ run }) => run(async (control) => void (await ask(control, "SET GLOBAL sync_relay_log = 1"))),
};

/** The first write under another domain stops all failovers. */
const ONE_DOMAIN: Seldom = {
  code: "gtid-domain-id",
  guarantees: ["G5"],
  must: "`gtid_domain_id` is the domain of the binary log.",
  judge: ({ settings }) => {
    const [logged, ...others] = parseGtids(textOf(settings["gtid_binlog_pos"]));
    const own = Number(settings["gtid_domain_id"]);
    if (logged === undefined || others.length > 0 || logged.domain === own) return null;
    return {
      found: `gtid_domain_id is ${own}, and its binary log has domain ${logged.domain}`,
      remedy: `Run \`SET GLOBAL gtid_domain_id = ${logged.domain}\` there.`,
    };
  },
};

const FILTERS = ["do_db", "ignore_db", "do_table", "ignore_table", "wild_do_table", "wild_ignore_table"];

export const MARIADB_CONDITIONS: Table = {
  often: [COMMITS_WAIT, ALL_ACKNOWLEDGED, REPLICA_NEVER_WAITS],
  seldom: [
    ONLY_MEMBERS,
    ACKNOWLEDGES_AS_TOLD,
    RELAY_LOG_SYNCED,
    ...DURABLE_LOG,
    setting("gtid_strict_mode", "1", ["G5"]),
    ONE_DOMAIN,
    setting("slave_exec_mode", "STRICT", ["G5"]),
    setting("slave_skip_errors", "OFF", ["G5"], atRestart("slave_skip_errors")),
    NO_FILTERS,
    LOG_ON_DISK,
  ],
  variables: [
    ...COMMON_VARIABLES,
    ...FILTERS.map((filter) => `replicate_${filter}`),
    "replicate_events_marked_for_skip",
    "rpl_semi_sync_slave_enabled",
    "sync_relay_log",
    "gtid_strict_mode",
    "gtid_domain_id",
    "gtid_binlog_pos",
    "slave_exec_mode",
    "slave_skip_errors",
  ],
};
