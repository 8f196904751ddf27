/**
 * The conditions that synchronous durability needs on MariaDB and MySQL. A condition is a requirement on the server
 * that the agent checks continuously, and restores if it can. Spec: WATCH-1
 */
import type { DesiredState } from "../../conditions.ts";
import type { Row, QueryFn } from "../connection/connection.ts";
import { runQuery, type Control, isReadOnly, assertReadOnly } from "../control.ts";
import { ownAcknowledger } from "../replication/acknowledgers.ts";
import { ALREADY_PRIMARY } from "../replication/receiver.ts";
import {
  readSemiSyncStatus,
  type SemiSyncDialect,
  setSemiSyncVariables,
  type SemiSyncVariable,
  semiSyncValuesFor,
} from "../replication/semi-sync.ts";
import { replicaStatus } from "../replication/status.ts";
import { installSemiSync, enableSemiSync } from "../replication/sync.ts";
import { updateMetadata } from "../server/metadata.ts";
import type { ProbeSample, ProbeCondition, PeriodicCondition, PeriodicSample } from "./table.ts";

/** Returns whether a replica has applied its whole relay log. */
type HasApplied = (control: Control, replica: Row) => Promise<boolean>;

export function syncConditions(
  semiSync: SemiSyncDialect,
  hasApplied: HasApplied,
): { everyProbe: ProbeCondition[]; periodic: PeriodicCondition[] } {
  return {
    everyProbe: [commitsWait(semiSync), ENOUGH_ACKNOWLEDGE, ALL_ACKNOWLEDGED, replicaNeverWaits(semiSync)],
    periodic: [onlyMembers(semiSync), acknowledgesAsAssigned(semiSync, hasApplied), relayLogSynced(semiSync)],
  };
}

function requiredAcks({ sync }: DesiredState): number {
  return sync?.k ?? 0;
}

function isSyncPrimary(desired: DesiredState): boolean {
  return desired.role === "primary" && requiredAcks(desired) > 0;
}

/** Lists the settings that let a commit return without waiting for `k` replicas. */
function findSyncBypasses(
  { syncVariables, semiSync: status, metadata }: ProbeSample,
  semiSync: SemiSyncDialect,
  k: number,
): string[] {
  if (!syncVariables.enabled) return ["semi-synchronous replication is not set up"];
  const changed = Object.entries(semiSyncValuesFor(k, semiSync, metadata)).flatMap(([key, wanted]) => {
    const found = syncVariables[key as SemiSyncVariable];
    return found?.value === wanted ? [] : [`${found?.name} is ${found?.value}`];
  });
  return status?.["status"] === "OFF" ? [...changed, `Rpl_semi_sync_${semiSync.terms.source}_status is OFF`] : changed;
}

async function restoreSemiSync(control: Control, semiSync: SemiSyncDialect, k: number): Promise<void> {
  if (await isReadOnly(control)) return;
  const query: QueryFn = (sql) => runQuery(control, sql);
  updateMetadata(control.options.dataDirectory, { awaited: k });
  await installSemiSync({ ...control, semiSync });
  await enableSemiSync(control, semiSync, k);
  // After a timeout the server falls back to asynchronous replication until a replica has caught up. Disabling and
  // enabling ends that at once. No commit is waiting in this state, so none is released.
  if ((await readSemiSyncStatus(query))["status"] !== "OFF") return;
  await setSemiSyncVariables(query, { enabled: "0" });
  await enableSemiSync(control, semiSync, k);
}

function commitsWait(semiSync: SemiSyncDialect): ProbeCondition {
  const { source, replica } = semiSync.terms;
  const count = semiSync.haveCommitsEnded ? `, \`_wait_for_${replica}_count\`` : "";
  return {
    code: "semi-sync-changed",
    guarantees: ["G2"],
    must: `Commits on a synchronous primary wait: \`rpl_semi_sync_${source}_enabled\`, \`_timeout\`${count}, \`_wait_no_${replica}\` and \`_wait_point\` are the agent's, and the status is \`ON\`.`,
    evaluate: (look, desired) => {
      const found = isSyncPrimary(desired) ? findSyncBypasses(look, semiSync, requiredAcks(desired)) : [];
      const remedy = "Stop what changes these variables: the agent sets them itself.";
      return found.length === 0 ? null : { found: `commits may not wait for a replica: ${found.join(", ")}`, remedy };
    },
    restore: ({ run }, _, desired) => run((control) => restoreSemiSync(control, semiSync, requiredAcks(desired))),
    isRestoredInMaintenance: true,
  };
}

/** Replicas need up to this long to connect to a new primary, or to change their accounts. */
const SHORTAGE_GRACE_MS = 5_000;

/** The agent checks this, because the coordinator sees which replicas stream, but not which of them acknowledge. */
const ENOUGH_ACKNOWLEDGE: ProbeCondition = {
  code: "commits-wait",
  guarantees: [],
  must: "As many replicas acknowledge as commits wait for.",
  evaluate: ({ semiSync, tooFewMs }, desired) =>
    isSyncPrimary(desired) && tooFewMs >= SHORTAGE_GRACE_MS
      ? {
          found: `each commit waits for ${requiredAcks(desired)} of its replicas, and ${semiSync?.["clients"]} acknowledge`,
          remedy: "Run `rex agent --check` on the replicas: their agents must be able to log in here.",
        }
      : null,
};

/**
 * Reports commits that have ended without an acknowledgement, because their sessions or queries were killed. A client
 * then sees a success, or finds its rows when it retries. The agent repairs it by committing an empty transaction,
 * because an acknowledgement covers all earlier commits too.
 */
const ALL_ACKNOWLEDGED: ProbeCondition = {
  code: "unacknowledged-commits",
  guarantees: ["G2"],
  must: "No commit has ended without an acknowledgement, as after `KILL QUERY`, since the last one that was acknowledged.",
  evaluate: ({ unacknowledged }, desired) =>
    unacknowledged === 0 || !isSyncPrimary(desired)
      ? null
      : {
          found: `${unacknowledged === 1 ? "1 commit" : `${unacknowledged} commits`} ended without a replica's acknowledgement, and clients may have been told success`,
          remedy: "Let a replica catch up. Do not use KILL QUERY on a commit that waits, nor a driver's query timeout.",
        },
  restore: async ({ wake }, { semiSync }, desired) => {
    // The empty transaction is skipped if too few replicas are connected, or other commits are waiting. It would only
    // be one more commit that waits.
    if (Number(semiSync?.["clients"]) >= requiredAcks(desired) && Number(semiSync?.["wait_sessions"]) === 0)
      await wake();
  },
  isRestoredInMaintenance: true,
};

function replicaNeverWaits({ terms }: SemiSyncDialect): ProbeCondition {
  return {
    code: "replica-waits",
    guarantees: [],
    must: `On a replica of a synchronous dataservice \`rpl_semi_sync_${terms.source}_enabled\` is 0.`,
    evaluate: ({ syncVariables: { enabled } }, desired) =>
      desired.role === "replica" && requiredAcks(desired) > 0 && enabled?.value === "1"
        ? {
            found: `${enabled.name} is 1, so what it applies waits for replicas of its own`,
            remedy: `Run \`SET GLOBAL ${enabled.name} = 0\` there.`,
          }
        : null,
    restore: ({ run }) =>
      run(async (control) => {
        await assertReadOnly(control, ALREADY_PRIMARY);
        await setSemiSyncVariables((sql) => runQuery(control, sql), { enabled: "0" });
      }),
  };
}

/** Formats the statements that set a variable which takes effect only when the I/O thread restarts. */
function formatSetWithRestart({ terms }: SemiSyncDialect, name: string, value: number): string {
  const replica = terms.replica.toUpperCase();
  return `\`STOP ${replica} IO_THREAD; SET GLOBAL ${name} = ${value}; START ${replica} IO_THREAD\``;
}

function replicaEnabledVariable({ terms }: SemiSyncDialect): string {
  return `rpl_semi_sync_${terms.replica}_enabled`;
}

function onlyMembers(semiSync: SemiSyncDialect): PeriodicCondition {
  return {
    code: "foreign-acknowledger",
    guarantees: ["G2"],
    must: "Only members of the sync set acknowledge commits: no other replica, and no copy of a member.",
    evaluate: ({ strangers }, desired) =>
      strangers === null || !isSyncPrimary(desired)
        ? null
        : {
            found: `a replica that is not in the sync set acknowledges commits${strangers.length === 0 ? "" : ` (replicas that are no members: ${strangers.join(", ")})`}`,
            remedy: `On that replica run ${formatSetWithRestart(semiSync, replicaEnabledVariable(semiSync), 0)}.`,
          },
  };
}

/**
 * Whether a replica should acknowledge commits, which is so if it streams with its member's own account instead of the
 * common one. Returns null if the dataservice is asynchronous, or the server is not a replica with a running I/O
 * thread.
 */
function isAcknowledger(
  { replica, options }: PeriodicSample,
  desired: DesiredState,
  { maxUserLength }: SemiSyncDialect,
): boolean | null {
  if (requiredAcks(desired) === 0 || desired.upstream === null) return null;
  if (replica === undefined || replica["Slave_IO_Running"] === "No") return null;
  return replica["Master_User"] === ownAcknowledger(options, maxUserLength);
}

function acknowledgesAsAssigned(semiSync: SemiSyncDialect, hasApplied: HasApplied): PeriodicCondition {
  return {
    code: "acknowledgements-changed",
    guarantees: ["G2"],
    must: `A replica has \`${replicaEnabledVariable(semiSync)}\` = 1 exactly while it streams with its own account.`,
    evaluate: (survey, desired) => {
      const { name = replicaEnabledVariable(semiSync), value } = survey.syncVariables.slave_enabled ?? {};
      const [isWanted, isOn] = [isAcknowledger(survey, desired, semiSync), value === "1"];
      if (isWanted === null || isWanted === isOn) return null;
      const remedy = `Run ${formatSetWithRestart(semiSync, name, isOn ? 0 : 1)} there.`;
      return isOn
        ? { found: `${name} is 1, though it is not in the sync set`, remedy }
        : { found: `${name} is 0, though it is in the sync set`, remedy, breaks: [] };
    },
    restore: ({ run, follow }, _, desired) =>
      run(async (control) => {
        // Give up unless the relay log is already applied. Restarting the stream would wait for that, and a failover
        // would have to queue behind this task.
        const replica = await replicaStatus((sql) => runQuery(control, sql));
        if (replica?.["Slave_SQL_Running"] !== "Yes" || !(await hasApplied(control, replica)))
          throw new Error("it has yet to apply its relay log");
        updateMetadata(control.options.dataDirectory, { awaited: requiredAcks(desired) });
        if (desired.upstream !== null) await follow(control, desired.upstream);
      }),
  };
}

function relayLogSynced(semiSync: SemiSyncDialect): PeriodicCondition {
  return {
    code: "relay-log-unsynced",
    guarantees: ["G2"],
    must: "A replica that acknowledges has `sync_relay_log` = 1.",
    evaluate: (survey, desired) =>
      isAcknowledger(survey, desired, semiSync) === true && Number(survey.settings["sync_relay_log"]) !== 1
        ? {
            found: `sync_relay_log is ${String(survey.settings["sync_relay_log"])}, so it acknowledges what is not on its disk`,
            remedy: "Run `SET GLOBAL sync_relay_log = 1` there.",
          }
        : null,
    restore: ({ run }) => run(async (control) => void (await runQuery(control, "SET GLOBAL sync_relay_log = 1"))),
  };
}
