/**
 * The conditions of synchronous durability, on MariaDB and MySQL.
 * Spec: WATCH-1
 */
import type { Orders } from "../../conditions.ts";
import type { Row, Ask } from "../connection/connection.ts";
import { ask, type Control, isReadOnly, mustBeReadOnly } from "../control.ts";
import { ownAcknowledger } from "../replication/acknowledgers.ts";
import { ALREADY_PRIMARY } from "../replication/receiver.ts";
import { readStatus, type SemiSync, setVariables, type Variable, waitingFor } from "../replication/semi-sync.ts";
import { replicaStatus } from "../replication/status.ts";
import { install, waitForReplicas } from "../replication/sync.ts";
import { updateMetadata } from "../server/metadata.ts";
import type { Look, Often, Seldom, Survey } from "./table.ts";

/** Returns whether a replica has applied its whole relay log. */
type HasApplied = (control: Control, replica: Row) => Promise<boolean>;

export function syncConditions(
  semiSync: SemiSync,
  hasApplied: HasApplied,
): { everyProbe: Often[]; periodic: Seldom[] } {
  return {
    everyProbe: [commitsWait(semiSync), ENOUGH_ACKNOWLEDGE, ALL_ACKNOWLEDGED, replicaNeverWaits(semiSync)],
    periodic: [onlyMembers(semiSync), acknowledgesAsTold(semiSync, hasApplied), relayLogSynced(semiSync)],
  };
}

function awaitedIn({ sync }: Orders): number {
  return sync?.k ?? 0;
}

function isSyncPrimary(orders: Orders): boolean {
  return orders.role === "primary" && awaitedIn(orders) > 0;
}

/** Lists the settings that let a commit return without waiting for `k` replicas. */
function shortcutsIn({ syncVariables, semiSync: status }: Look, semiSync: SemiSync, k: number): string[] {
  if (!syncVariables.enabled) return ["semi-synchronous replication is not set up"];
  const changed = Object.entries(waitingFor(k, semiSync)).flatMap(([key, wanted]) => {
    const found = syncVariables[key as Variable];
    return found?.value === wanted ? [] : [`${found?.name} is ${found?.value}`];
  });
  return status?.["status"] === "OFF" ? [...changed, `Rpl_semi_sync_${semiSync.words.source}_status is OFF`] : changed;
}

async function waitAgain(control: Control, semiSync: SemiSync, k: number): Promise<void> {
  if (await isReadOnly(control)) return;
  const say: Ask = (sql) => ask(control, sql);
  updateMetadata(control.options.dataDirectory, { awaited: k });
  await install({ ...control, semiSync });
  await waitForReplicas(say, semiSync, k);
  // After a timeout the server falls back to asynchronous replication until a replica has caught up. Disabling and
  // enabling ends that at once. No commit is waiting in this state, so none is released.
  if ((await readStatus(say))["status"] !== "OFF") return;
  await setVariables(say, { enabled: "0" });
  await waitForReplicas(say, semiSync, k);
}

function commitsWait(semiSync: SemiSync): Often {
  const { source, replica } = semiSync.words;
  const count = semiSync.haveCommitsEnded ? `, \`_wait_for_${replica}_count\`` : "";
  return {
    code: "semi-sync-changed",
    guarantees: ["G2"],
    must: `Commits on a synchronous primary wait: \`rpl_semi_sync_${source}_enabled\`, \`_timeout\`${count}, \`_wait_no_${replica}\` and \`_wait_point\` are the agent's, and the status is \`ON\`.`,
    judge: (look, orders) => {
      const found = isSyncPrimary(orders) ? shortcutsIn(look, semiSync, awaitedIn(orders)) : [];
      const remedy = "Stop what changes these variables: the agent sets them itself.";
      return found.length === 0 ? null : { found: `commits may not wait for a replica: ${found.join(", ")}`, remedy };
    },
    restore: ({ run }, _, orders) => run((control) => waitAgain(control, semiSync, awaitedIn(orders))),
    isRestoredInMaintenance: true,
  };
}

/** Replicas need up to this long to connect to a new primary, or to change their accounts. */
const TOO_FEW_MS = 5_000;

/** The agent checks this, because the coordinator sees which replicas stream, but not which of them acknowledge. */
const ENOUGH_ACKNOWLEDGE: Often = {
  code: "commits-wait",
  guarantees: [],
  must: "As many replicas acknowledge as commits wait for.",
  judge: ({ semiSync, tooFewMs }, orders) =>
    isSyncPrimary(orders) && tooFewMs >= TOO_FEW_MS
      ? {
          found: `each commit waits for ${awaitedIn(orders)} of its replicas, and ${semiSync?.["clients"]} acknowledge`,
          remedy:
            "Run `rex agent --check` on the replicas: their agents must be able to log in here. To let writers continue unprotected, run `set durability async`.",
        }
      : null,
};

/**
 * After `KILL QUERY` on a waiting commit, its client sees a success. A later acknowledgement covers all earlier
 * commits, so an empty transaction repairs that.
 */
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
  restore: async ({ wake }, { semiSync }, orders) => {
    // With too few replicas, or behind waiting commits, the empty transaction would only be one more commit that waits.
    if (Number(semiSync?.["clients"]) >= awaitedIn(orders) && Number(semiSync?.["wait_sessions"]) === 0) await wake();
  },
  isRestoredInMaintenance: true,
};

function replicaNeverWaits({ words }: SemiSync): Often {
  return {
    code: "replica-waits",
    guarantees: [],
    must: `On a replica of a synchronous dataservice \`rpl_semi_sync_${words.source}_enabled\` is 0.`,
    judge: ({ syncVariables: { enabled } }, orders) =>
      orders.role === "replica" && awaitedIn(orders) > 0 && enabled?.value === "1"
        ? {
            found: `${enabled.name} is 1, so what it applies waits for replicas of its own`,
            remedy: `Run \`SET GLOBAL ${enabled.name} = 0\` there.`,
          }
        : null,
    restore: ({ run }) =>
      run(async (control) => {
        await mustBeReadOnly(control, ALREADY_PRIMARY);
        await setVariables((sql) => ask(control, sql), { enabled: "0" });
      }),
  };
}

/** Formats the statements that set a variable which takes effect only when the I/O thread restarts. */
function withNewStream({ words }: SemiSync, name: string, value: number): string {
  const replica = words.replica.toUpperCase();
  return `\`STOP ${replica} IO_THREAD; SET GLOBAL ${name} = ${value}; START ${replica} IO_THREAD\``;
}

function acknowledgingOf({ words }: SemiSync): string {
  return `rpl_semi_sync_${words.replica}_enabled`;
}

function onlyMembers(semiSync: SemiSync): Seldom {
  return {
    code: "foreign-acknowledger",
    guarantees: ["G2"],
    must: "Only members of the sync set acknowledge commits: no other replica, and no copy of a member.",
    judge: ({ strangers }, orders) =>
      strangers === null || !isSyncPrimary(orders)
        ? null
        : {
            found: `a replica that is not in the sync set acknowledges commits${strangers.length === 0 ? "" : ` (replicas that are no members: ${strangers.join(", ")})`}`,
            remedy: `On that replica run ${withNewStream(semiSync, acknowledgingOf(semiSync), 0)}.`,
          },
  };
}

/** Whether a replica of a synchronous dataservice streams with its own account. Returns null for any other server. */
function isAcknowledger({ replica, options }: Survey, orders: Orders, { longestUser }: SemiSync): boolean | null {
  if (awaitedIn(orders) === 0 || orders.upstream === null) return null;
  if (replica === undefined || replica["Slave_IO_Running"] === "No") return null;
  return replica["Master_User"] === ownAcknowledger(options, longestUser);
}

function acknowledgesAsTold(semiSync: SemiSync, hasApplied: HasApplied): Seldom {
  return {
    code: "acknowledgements-changed",
    guarantees: ["G2"],
    must: `A replica has \`${acknowledgingOf(semiSync)}\` = 1 exactly while it streams with its own account.`,
    judge: (survey, orders) => {
      const { name = acknowledgingOf(semiSync), value } = survey.syncVariables.slave_enabled ?? {};
      const [isWanted, isOn] = [isAcknowledger(survey, orders, semiSync), value === "1"];
      if (isWanted === null || isWanted === isOn) return null;
      const remedy = `Run ${withNewStream(semiSync, name, isOn ? 0 : 1)} there.`;
      return isOn
        ? { found: `${name} is 1, though it is not in the sync set`, remedy }
        : { found: `${name} is 0, though it is in the sync set`, remedy, breaks: [] };
    },
    restore: ({ run, follow }, _, orders) =>
      run(async (control) => {
        // Restarting the stream waits until the relay log is applied, and a failover must not queue behind that wait.
        const replica = await replicaStatus((sql) => ask(control, sql));
        if (replica?.["Slave_SQL_Running"] !== "Yes" || !(await hasApplied(control, replica)))
          throw new Error("it has yet to apply its relay log");
        updateMetadata(control.options.dataDirectory, { awaited: awaitedIn(orders) });
        if (orders.upstream !== null) await follow(control, orders.upstream);
      }),
  };
}

function relayLogSynced(semiSync: SemiSync): Seldom {
  return {
    code: "relay-log-unsynced",
    guarantees: ["G2"],
    must: "A replica that acknowledges has `sync_relay_log` = 1.",
    judge: (survey, orders) =>
      isAcknowledger(survey, orders, semiSync) === true && Number(survey.settings["sync_relay_log"]) !== 1
        ? {
            found: `sync_relay_log is ${String(survey.settings["sync_relay_log"])}, so it acknowledges what is not on its disk`,
            remedy: "Run `SET GLOBAL sync_relay_log = 1` there.",
          }
        : null,
    restore: ({ run }) => run(async (control) => void (await ask(control, "SET GLOBAL sync_relay_log = 1"))),
  };
}
