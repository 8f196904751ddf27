/**
 * Renders the transcript of an operation, in the wording that operators know from Tungsten's console. It is built from
 * typed events on request, and no decision depends on its text.
 *
 * The API renders it rather than the console, so that other clients get the text too, and a change of wording also
 * applies to old operations.
 */
import { formatCutCount, findCutRemedy } from "../domain/kept-sessions.ts";
import type { Durability, Role, State } from "../domain/datasource.ts";
import { DIRECT_SESSIONS_REMEDY, type DirectSessions, formatDirectSessions } from "../domain/direct-sessions.ts";
import {
  formatUnloggedTables,
  type LogPoint,
  type UnloggedTables,
  type CutCount,
  type Transactions,
} from "../domain/messages.ts";
import type { HostName, MemberName } from "../domain/names.ts";
import { type LogAmount, parseLsn, type Lsn } from "../domain/position.ts";
import { formatSessionLines, type TransactionFate, formatTransactionLines } from "../domain/transactions.ts";
import { splitWarningLines } from "../domain/warnings.ts";
import type { ConfigEvent } from "../domain/config-change.ts";
import { CONFIG_LINES } from "./config.ts";
import { type Difference, formatDifference, type TargetDiffers } from "../domain/differences.ts";
import { NOT_LOWER_ON_STANDBYS } from "../domain/engines.ts";
import type { AdoptionEvent } from "../domain/watch.ts";
import { pluralize } from "../domain/plural.ts";
import { describeUpgradeEvent, type UpgradeEvent } from "../domain/upgrade.ts";

/** The events that a transcript shows. An operation's other events appear only in the event log. */
export type TranscriptEvent =
  | ConfigEvent
  | AdoptionEvent
  | { kind: "founded"; primary: MemberName; how: "adopt" | "promote" }
  | { kind: "datasource-set"; member: MemberName; to: State }
  | { kind: "replicator-set"; member: MemberName; to: "offline" | "online" }
  | { kind: "operation-locked" | "operation-unlocked"; policy: string }
  | { kind: "savepoint-created"; op: number; operation: string; wallMs: number }
  | { kind: "failover-started"; deposed: MemberName; cause: string }
  | {
      kind: "site-failover";
      site: string;
      deposed: MemberName;
      proof: string;
      mayLose: boolean;
      lacksReplicas: boolean;
    }
  | { kind: "primary-fencing"; member: MemberName; cause: string }
  | { kind: "upstream-asked"; member: MemberName; answer: string }
  | { kind: "candidate-position"; member: MemberName; lsn: Lsn; applied: number | null; latencyMs: number | null }
  | { kind: "candidate-passed-over"; member: MemberName; why: string }
  | { kind: "candidate-chosen" | "replicator-frozen" | "most-advanced"; member: MemberName }
  | ({ kind: "tail-fetching" | "tail-salvaged" | "tail-lost" | "possible-loss"; member: MemberName } & LogAmount)
  | { kind: "commits-unprotected"; member: MemberName; deposed: MemberName }
  | { kind: "durability-unobserved"; member: MemberName; deposed: MemberName; forMs: number }
  | { kind: "connectors-awaited"; member: MemberName; hosts: string[] }
  | { kind: "read-quorum-awaited"; missing: MemberName[] }
  | { kind: "read-quorum-overridden"; member: MemberName; missing: MemberName[] }
  | {
      kind: "durability-changing";
      from: Durability;
      to: Durability;
      k: number;
      formerK?: number;
      formerSync?: string;
      dropsDegrade?: true;
    }
  | { kind: "durability-changed"; to: Durability; mayDegrade?: true }
  | { kind: "durability-unchanged"; code: string }
  | { kind: "durability-awaited"; to: Durability; code: string }
  | { kind: "sync-set-told"; member: MemberName; k: number; members: MemberName[] }
  | { kind: "sync-set-taken"; member: MemberName }
  | { kind: "catching-up"; member: MemberName; upstream: MemberName }
  | { kind: "direct-sessions"; member: MemberName; sessions: DirectSessions[] }
  | ({ kind: "open-transactions"; member: MemberName } & TransactionFate & Transactions)
  | TargetDiffers
  | { kind: "target-has-defects"; member: MemberName; defects: string[] }
  | { kind: "connectors-holding"; waitedFor: HostName[] }
  | { kind: "clients-let-in" | "sessions-purging" | "transactions-flushing"; member: MemberName }
  | { kind: "sessions-purged" | "readers-cut"; member: MemberName; count: number }
  | ({ kind: "readers-terminated"; member: MemberName } & Transactions)
  | { kind: "sessions-moved"; moved: number; parked: number; cut: CutCount[] }
  | { kind: "replicator-awaited" | "replicator-degraded"; member: MemberName }
  | { kind: "primary-opened"; member: MemberName }
  | { kind: "failover-completed"; member: MemberName; deposed: MemberName }
  | { kind: "failover-aborted"; deposed: MemberName; code: string; members: MemberName[] }
  | { kind: "prior-primary-returning"; member: MemberName; stoppedFor?: string }
  | { kind: "prior-primary-not-back" | "switch-completed"; member: MemberName }
  | { kind: "slots-missing" | "slots-lost"; member: MemberName; slots: string[] }
  | ({ kind: "unlogged-tables-emptied" } & UnloggedTables)
  | { kind: "switch-target-failed"; member: MemberName }
  | { kind: "hosts-unconfirmed"; hosts: HostName[]; awaited: string }
  | { kind: "switch-rolled-back"; member: MemberName; step: string; code: string }
  | { kind: "switch-undone"; member: MemberName; serving: MemberName | null }
  | { kind: "service-recovering" | "no-active-primary" }
  | { kind: "service-recovered"; count: number }
  | { kind: "recovery-found" | "recovery-started" | "recovery-verifying" | "recovery-verified"; member: MemberName }
  | ({ kind: "recovery-rebuilding"; member: MemberName; fork: LogPoint; end: Lsn } & LogAmount)
  | { kind: "loss-acknowledged"; member: MemberName }
  | { kind: "recovery-rebuilt"; member: MemberName; how: string }
  | { kind: "recovery-using"; member: MemberName; primary: MemberName }
  | {
      kind: "provision-started";
      member: MemberName;
      source: MemberName;
      fromBackup?: true;
      isInPlace?: true;
      own: ({ fork: LogPoint; end: Lsn } & LogAmount) | null;
    }
  | { kind: "server-still-starting"; member: MemberName; forMs: number; bytes: number }
  | { kind: "server-restarting" | "delay-awaited"; member: MemberName }
  | { kind: "restart-left-out"; member: MemberName; state: State }
  | { kind: "operation-cancelled"; by: string }
  | Omit<UpgradeEvent, "op">
  | { kind: "system-accepted"; member: MemberName; systemId: string }
  | { kind: "role-changed"; member: MemberName; from: Role; to: Role }
  | { kind: "recovery-completed"; member: MemberName }
  | { kind: "recovery-failed"; member: MemberName; code: string; detail: string }
  | { kind: "command-result"; member: MemberName; id: string; outcome: string; code: string; detail: string };

/** What the wording depends on besides the events: the dataservice, the coordinator, and the kind of operation. */
export interface TranscriptContext {
  dataservice: string;
  /** The coordinator's name. It appears where Tungsten's console names the coordinating host. */
  coordinator: string;
  operation: string;
  isRunning?: boolean;
}

/** What the earlier events of the transcript imply for the wording of the next one. */
interface RenderState extends TranscriptContext {
  /**
   * Whether this is an operator's operation that has locked the policy. Lines that would only repeat the command are
   * then omitted.
   */
  isLocked: boolean;
  /** The primary that the newest failover replaces, and why. */
  deposed: MemberName | null;
  cause: string | null;
  /** The switch has failed, and no primary was seen to serve afterwards. */
  isPrimaryInDoubt: boolean;
}

/** The events of kind `K`. `Extract` would not do, because some kinds share one member of the union. */
type EventOf<K, R = TranscriptEvent> = R extends { kind: infer Kinds } ? (K extends Kinds ? R : never) : never;

type Renderers = { [K in TranscriptEvent["kind"]]: (event: EventOf<K>, renderState: RenderState) => string[] };

const LINES: Renderers = {
  ...CONFIG_LINES,
  "durability-planned": ({ k }, { dataservice: s }) => [
    `'${s}' IS ONLY WATCHED, SO NO SERVER WAS CHANGED. AFTER adopt ITS DURABILITY IS ${k === 0 ? "ASYNC" : `SYNC ${k}`}`,
  ],
  "adoption-begun": ({ member, vouched }, { dataservice: s }) => [
    ...(vouched.length > 0 ? [`THE OPERATOR VOUCHES THAT NO OTHER MANAGER ACTS ON ${vouched.join(", ")}`] : []),
    `VERIFYING THAT '${member}@${s}' IS THE ONLY MASTER, AND THAT ALL OTHERS REPLICATE FROM IT`,
  ],
  "adoption-withdrawn": ({ reasons }, { dataservice: s }) => [
    ...reasons,
    `THE ADOPTION WAS WITHDRAWN. NO SERVER WAS CHANGED, AND '${s}' IS STILL ONLY WATCHED`,
  ],
  "adoption-ended": ({ member, lacking }, { dataservice: s }) =>
    lacking.length > 0
      ? [`'${s}' IS MANAGED NOW, BUT ${lacking.join(", ")} DID NOT ASSUME THE ASSIGNED ROLE IN TIME: ls SHOWS WHY`]
      : [`'${member}@${s}' HOLDS ITS LEASE, AND EVERY SLAVE FOLLOWS IT`, `ADOPTION OF '${member}@${s}' WAS SUCCESSFUL`],
  founded: ({ primary, how }, { dataservice: s }) => [
    how === "adopt" ? `ADOPT THE SERVING MASTER '${primary}@${s}'` : `PROMOTE THE FIRST MASTER '${primary}@${s}'`,
  ],
  "datasource-set": ({ member, to }, renderState) => [formatDatasourceSet(member, to, renderState)],
  "replicator-set": ({ member, to }) => [`REPLICATOR '${member}' IS TOLD TO GO ${to.toUpperCase()}`],
  "operation-locked": ({ policy }) => [`SET POLICY: ${policy.toUpperCase()} => MAINTENANCE`],
  "operation-unlocked": ({ policy }) => [`REVERT POLICY: MAINTENANCE => ${policy.toUpperCase()}`],
  "savepoint-created": ({ op, operation, wallMs }, { dataservice: s, coordinator }) => [
    `Savepoint ${operation}_${op}(cluster=${s}, source=${coordinator}, created=${formatSavepointTime(wallMs)}) created`,
  ],
  "failover-started": (event, renderState) => formatFailoverStarted(event, renderState),
  "site-failover": ({ site, deposed, proof, mayLose, lacksReplicas }, { dataservice: s }) => [
    `FAILOVER TO SITE '${site}'. '${deposed}@${s}' CAN NO LONGER COMMIT: ${PROOFS[proof] ?? formatCode(proof)}`,
    mayLose
      ? "THE OPERATOR ACCEPTS THAT ACKNOWLEDGED WRITES MAY BE LOST, INCLUDING WRITES THAT WERE NEVER REPORTED"
      : "ONLY A MEMBER THAT HAS EVERY ACKNOWLEDGED WRITE WILL BE PROMOTED",
    ...(lacksReplicas
      ? [
          "WARNING: TOO FEW SLAVES ARE LEFT, SO COMMITS WILL WAIT. TO CONTINUE WITHOUT THEM: set durability sync 1 degrade",
        ]
      : []),
  ],
  // If an operator ordered the fence, the transcript shows that already.
  "primary-fencing": ({ member, cause }, { dataservice: s }) =>
    cause.startsWith("operator-") ? [] : [`FENCING '${member}@${s}': ${formatCode(cause)}`],
  "upstream-asked": ({ member, answer }, { dataservice: s }) => [
    answer === "writable"
      ? `'${member}@${s}' FINDS A PREVIOUS MASTER THAT STILL ACCEPTS WRITES`
      : `'${member}@${s}' FINDS NO PREVIOUS MASTER THAT ACCEPTS WRITES: ${formatCode(answer)}`,
  ],
  "candidate-position": ({ member, lsn, applied, latencyMs }) => {
    const latency = latencyMs === null ? "-1.000" : (latencyMs / 1_000).toFixed(3);
    const progress = `stored=${parseLsn(lsn)}, applied=${applied ?? -1}, latency=${latency}`;
    return [`EVALUATING SLAVE: ${member}(${progress}, datasource-group-id=0)`];
  },
  "candidate-passed-over": ({ member, why }, { isLocked, deposed, cause }) => {
    // No line is printed in a switch, whose target is fixed, or for the failed primary in an operator's failover. The
    // reason is obvious there.
    const isKnown = cause === "switch" || (isLocked && member === deposed);
    return isKnown ? [] : [`PASSED OVER: ${member}(${formatCode(why)})`];
  },
  "candidate-chosen": ({ member }, { dataservice: s }) => [`SELECTED SLAVE: ${member}@${s}`],
  "replicator-frozen": ({ member }) => [`Replicator '${member}' is now OFFLINE`],
  "most-advanced": () => ["THIS IS THE MOST UPTODATE SLAVE. NO ACTION IS NEEDED."],
  "possible-loss": ({ member, ...amount }, { dataservice: s }) => [
    `'${member}@${s}' LACKS ${formatAmount(amount)} OF THE PREVIOUS MASTER'S LOG`,
  ],
  "commits-unprotected": ({ member, deposed }, { dataservice: s }) => [
    `'${deposed}@${s}' HAS ACKNOWLEDGED WRITES WITHOUT WAITING FOR A REPLICA. '${member}@${s}' MAY LACK THEM`,
  ],
  "durability-unobserved": ({ member, deposed, forMs }, { dataservice: s }) => [
    `'${deposed}@${s}' DID NOT ANSWER ITS AGENT FOR ${Math.round(forMs / 1_000)} S. IF IT STOPPED WAITING FOR REPLICAS IN THAT TIME, '${member}@${s}' MAY LACK WRITES`,
  ],
  "connectors-awaited": ({ member, hosts }, { dataservice: s }) => [
    `WAITING UNTIL THE ROUTES TO '${member}@${s}' HAVE EXPIRED ON SILENT CONNECTORS: ${hosts.join(", ")}`,
  ],
  "read-quorum-awaited": ({ missing }) => [
    `WAITING FOR MEMBERS THAT MAY HAVE ACKNOWLEDGED THE LAST WRITES: ${missing.join(", ")}`,
  ],
  "read-quorum-overridden": ({ member, missing }, { dataservice: s }) => [
    `'${member}@${s}' IS PROMOTED ANYWAY. WRITES ACKNOWLEDGED BY ${missing.join(", ")} MAY BE LOST`,
  ],
  "durability-changing": ({ from, to, k, formerK, formerSync, dropsDegrade }) => [
    `SET DURABILITY: ${from.toUpperCase()} => ${to.toUpperCase()}${to === "sync" ? `, ${k} TO ACKNOWLEDGE` : ""}${formerK ? ` INSTEAD OF ${formerK}` : ""}`,
    ...(formerSync
      ? [`TO RETURN TO THE FORMER SETTING: set durability ${formerSync === "default" ? "" : "sync "}${formerSync}`]
      : []),
    ...(dropsDegrade
      ? [
          `WARNING: degrade IS DROPPED, SO COMMITS WAIT WHILE TOO FEW SLAVES ARE LEFT. TO KEEP IT: set durability sync ${k} degrade`,
        ]
      : []),
  ],
  "durability-changed": ({ to, mayDegrade }, { dataservice: s }) => [
    to === "sync"
      ? `'${s}' IS SYNCHRONOUS: NO FAILOVER LOSES A COMMIT THAT IS ACKNOWLEDGED FROM NOW ON`
      : `'${s}' IS ASYNCHRONOUS: NO COMMIT WAITS FOR A SLAVE`,
    ...(mayDegrade
      ? ["WHILE TOO FEW SLAVES ARE LEFT, COMMITS CONTINUE (DEGRADE). ONLY AN OPERATOR CAN GIVE THOSE UP"]
      : []),
  ],
  "durability-unchanged": ({ code }, { dataservice: s }) => [`'${s}' IS STILL ASYNCHRONOUS: ${formatCode(code)}`],
  "durability-awaited": ({ to, code }, { dataservice: s }) => [
    `'${s}' IS ${to === "sync" ? "SYNCHRONOUS" : "ASYNCHRONOUS"}; SOME SERVERS DO NOT USE THIS SETTING YET, BUT WILL APPLY IT AUTOMATICALLY: ${formatCode(code)}`,
  ],
  "sync-set-told": ({ member, k, members }, { dataservice: s }) => [
    k === 0
      ? `'${member}@${s}' IS TOLD NOT TO WAIT FOR ANY SLAVE`
      : `'${member}@${s}' IS TOLD TO WAIT FOR ${k} OF: ${members.join(", ")}`,
  ],
  "sync-set-taken": ({ member }, { dataservice: s }) => [`'${member}@${s}' NOW USES THIS SETTING IN ALL ITS PROCESSES`],
  "tail-fetching": ({ member, ...amount }, { dataservice: s }) => [
    `'${member}@${s}' FETCHES ${formatAmount(amount)} OF LOG FROM THE DISK OF THE PREVIOUS MASTER`,
  ],
  "tail-salvaged": ({ member, ...amount }, { dataservice: s }) => [
    `'${member}@${s}' HAS ${formatAmount(amount)} OF LOG FROM THE DISK OF THE PREVIOUS MASTER`,
  ],
  "tail-lost": ({ member, ...amount }, { dataservice: s }) => [
    `'${member}@${s}' CONTINUES WITHOUT ${formatAmount(amount)} OF LOG THAT ARE ON THE DISK OF THE PREVIOUS MASTER`,
  ],
  "catching-up": ({ member, upstream }, { dataservice: s }) => [
    `'${member}@${s}' FIRST CATCHES UP FROM '${upstream}@${s}', WHICH IS MORE ADVANCED`,
  ],
  "direct-sessions": ({ member, sessions }, { dataservice: s }) => [
    `WARNING: CLIENTS OF '${member}@${s}' BYPASS THE CONNECTORS, AND WILL BE LEFT ON A SLAVE`,
    ...sessions.map((each) => `  ${formatDirectSessions(each)}`),
    `  ${DIRECT_SESSIONS_REMEDY}`,
  ],
  "open-transactions": (event, { dataservice: s }) => [
    formatTransactionsHeading(
      event,
      `${event.count} OPEN TRANSACTION${event.count === 1 ? "" : "S"} ON '${event.member}@${s}'`,
    ),
    ...formatTransactionLines(event).map((line) => `  ${line}`),
    ...("rollbackMs" in event ? [`WAITING UP TO ${event.rollbackMs / 1_000} S FOR THE ROLLBACK`] : []),
  ],
  "target-differs": ({ member, primary, differences, count, isUnsure }, { dataservice: s }) => [
    ...(isUnsure
      ? [`WARNING: THE PRESENT CONFIGURATION OF '${member}@${s}' COULD NOT BE COMPARED WITH THE MASTER'S`]
      : []),
    ...(count > 0 ? [`WARNING: '${member}@${s}' IS NOT CONFIGURED LIKE '${primary}@${s}'`] : []),
    ...differences.map((each) => `  ${formatDifference(each, { primary, member })}${describeConsequence(each)}`),
    ...(count > differences.length ? [`  AND ${count - differences.length} MORE: config diff LISTS ALL`] : []),
  ],
  "target-has-defects": ({ member, defects }, { dataservice: s }) => [
    `WARNING: '${member}@${s}' IS NOT FIT TO BE THE MASTER`,
    ...defects.map((defect) => `  ${defect}`),
  ],
  "connectors-holding": ({ waitedFor }) => [`CONNECTORS DO NOT HOLD NEW CONNECTIONS YET ON: ${waitedFor.join(", ")}`],
  "clients-let-in": ({ member }, { dataservice: s }) => [
    `A TRANSACTION ON '${member}@${s}' IS IDLE, AND MAY NEED A SECOND SESSION. LETTING WAITING CLIENTS IN`,
  ],
  "sessions-purging": ({ member }, { dataservice: s }) => [
    `PURGE REMAINING ACTIVE SESSIONS ON CURRENT MASTER '${member}@${s}'`,
  ],
  "sessions-purged": ({ member, count }, { dataservice: s }) => [
    `PURGED A TOTAL OF ${count} ACTIVE SESSIONS ON MASTER '${member}@${s}'`,
  ],
  "readers-cut": ({ member, count }, { dataservice: s }) => [
    `CONNECTORS WILL CUT ${pluralize(count, "SESSION", "SESSIONS")} OF READERS ON '${member}@${s}'`,
  ],
  "readers-terminated": (event, { dataservice: s }) => [
    `TERMINATED ${pluralize(event.count, "SESSION", "SESSIONS")} OF READERS ON '${event.member}@${s}'`,
    ...formatSessionLines(event).map((line) => `  ${line}`),
  ],
  "sessions-moved": ({ moved, parked, cut }) => [
    `CONNECTORS MOVED ${moved} SESSIONS${parked > 0 ? `, ${parked} MORE STILL WAIT` : ""}`,
    ...cut.flatMap((each) => {
      const remedy = findCutRemedy(each.reason);
      return [`SESSIONS CUT: ${formatCutCount(each)}`, ...(remedy === "" ? [] : [`  ${remedy}`])];
    }),
  ],
  "transactions-flushing": ({ member }, { dataservice: s }) => [
    `FLUSH TRANSACTIONS ON CURRENT MASTER '${member}@${s}'`,
  ],
  "replicator-awaited": ({ member }) => [`WAITING FOR REPLICATOR '${member}' TO REACH STATE DEGRADED`],
  "replicator-degraded": ({ member }) => [`Replicator '${member}' is now in DEGRADED state`],
  "primary-opened": ({ member }, { dataservice: s, deposed }) => [
    member === deposed ? `PUT THE MASTER '${member}@${s}' ONLINE AGAIN` : `PUT THE NEW MASTER '${member}@${s}' ONLINE`,
  ],
  "failover-completed": ({ member, deposed }, { dataservice: s }) => [
    `SHUNNING PREVIOUS MASTER '${deposed}@${s}'`,
    `PUT THE NEW MASTER '${member}@${s}' ONLINE`,
    `FAILOVER TO '${member}' WAS COMPLETED`,
  ],
  "failover-aborted": ({ deposed, code, members }, { dataservice: s }) => [
    `FAILOVER OF '${deposed}@${s}' WAS ABORTED: ${[formatCode(code), ...members].join(", ")}`,
  ],
  "prior-primary-returning": ({ member, stoppedFor }, { dataservice: s }) => [
    ...(stoppedFor ? [`THE DATA SERVER OF '${member}@${s}' IS RESTARTED: ${stoppedFor}`] : []),
    `PUT THE PRIOR MASTER '${member}@${s}' ONLINE AS A SLAVE`,
  ],
  "prior-primary-not-back": ({ member }, { dataservice: s }) => [
    `THE PRIOR MASTER '${member}@${s}' IS NOT BACK AS A SLAVE YET. IF IT DOES NOT RETURN: datasource ${member} recover`,
  ],
  "slots-missing": ({ member, slots }, { dataservice: s }) => [
    `WARNING: '${member}@${s}' LACKS THESE LOGICAL REPLICATION SLOTS: ${slots.join(", ")}`,
  ],
  "slots-lost": ({ member, slots }, { dataservice: s }) => [
    `WARNING: THESE LOGICAL REPLICATION SLOTS HAVE NOT MOVED: ${slots.join(", ")}`,
    `  CREATE THEM AGAIN ON '${member}@${s}', AND HAVE THEIR CONSUMERS COPY THEIR TABLES AGAIN`,
  ],
  "unlogged-tables-emptied": (tables) => [
    `WARNING: THE SWITCH EMPTIES THESE UNLOGGED TABLES: ${formatUnloggedTables(tables)}`,
  ],
  "switch-completed": ({ member }, { dataservice: s }) => [`SWITCH TO '${member}@${s}' WAS SUCCESSFUL`],
  "switch-target-failed": ({ member }, { dataservice: s }) => [
    `THE NEW MASTER '${member}@${s}' HAS FAILED: ls SHOWS WHAT HAPPENS NEXT`,
  ],
  "hosts-unconfirmed": ({ hosts, awaited }) => [
    `WARNING: NOT CONFIRMED BY ${hosts.join(", ")}. ${UNCONFIRMED[awaited] ?? "IT TAKES EFFECT THERE WHEN THE AGENT REPORTS AGAIN"}`,
  ],
  "switch-rolled-back": (event, renderState) => [formatRollback(event, renderState)],
  "switch-undone": ({ member, serving }, { dataservice: s }) => {
    if (serving === null) return [`NO MASTER OF '${s}' WAS SEEN TO SERVE SINCE THE SWITCH FAILED: ls SHOWS WHY`];
    return [`THE MASTER '${serving}@${s}' SERVES ${serving === member ? "AS BEFORE" : `INSTEAD OF '${member}@${s}'`}`];
  },
  "service-recovering": (_, { dataservice: s }) => [`RECOVERING DATASERVICE '${s}'`],
  "no-active-primary": (_, { dataservice: s }) => [`DATA SERVICE '${s}' DOES NOT HAVE AN ACTIVE PRIMARY`],
  "service-recovered": ({ count }, { dataservice: s }) => [`RECOVERED ${count} DATA SOURCES IN SERVICE '${s}'`],
  "recovery-found": ({ member }, { dataservice: s }) => [`FOUND PHYSICAL DATASOURCE TO RECOVER: '${member}@${s}'`],
  "recovery-started": ({ member }, { dataservice: s }) => [`RECOVERING DATASOURCE '${member}@${s}'`],
  "recovery-verifying": ({ member }) => [`VERIFYING THAT WE CAN CONNECT TO DATA SERVER '${member}'`],
  "server-still-starting": ({ member, forMs, bytes }) => [
    `DATA SERVER '${member}' IS STILL STARTING AFTER ${Math.floor(forMs / 1_000)} s. IT HAS READ AND WRITTEN ${Math.ceil(bytes / 1_048_576)} MiB`,
  ],
  "recovery-verified": ({ member }) => [
    `Verified that DB server notification '${member}' is in state 'ONLINE'`,
    `DATA SERVER '${member}' IS NOW AVAILABLE FOR CONNECTIONS`,
  ],
  "recovery-rebuilding": ({ member, fork, end, ...amount }, { dataservice: s }) => [
    ...formatDivergence(member, { fork, end, ...amount }, s),
    `REBUILDING '${member}@${s}'. TRANSACTIONS THAT THE MASTER LACKS ARE SAVED FIRST`,
  ],
  "recovery-rebuilt": ({ member, how }, { dataservice: s }) =>
    splitWarningLines(`REBUILT '${member}@${s}'${how === "" ? "" : `: ${how}`}`),
  "recovery-using": ({ member, primary }, { dataservice: s }) => [
    `RECOVERING '${member}@${s}' TO A SLAVE USING '${primary}@${s}' AS THE MASTER`,
  ],
  "role-changed": ({ member, from, to }, { dataservice: s }) => [
    `SETTING THE ROLE OF DATASOURCE '${member}@${s}' FROM '${ROLES[from]}' TO '${ROLES[to]}'`,
  ],
  "provision-started": ({ member, source, own, fromBackup, isInPlace }, { dataservice: s }) => [
    ...formatDivergence(member, own, s).map(
      (line) => `${line}. ${isInPlace ? "THEY ARE DELETED" : "ITS OLD DATA DIRECTORY KEEPS THEM"}`,
    ),
    fromBackup
      ? `RESTORING '${member}@${s}' FROM THE NEWEST BACKUP`
      : `PROVISIONING '${member}@${s}' FROM '${source}@${s}'`,
  ],
  "loss-acknowledged": ({ member }, { dataservice: s }) => [`THE LOST WRITES OF '${member}@${s}' ARE ACKNOWLEDGED`],
  "server-restarting": ({ member }, { dataservice: s }) => [`RESTARTING THE DATA SERVER OF '${member}@${s}'`],
  "delay-awaited": ({ member }, { dataservice: s }) => [
    `THE DELAYED REPLICA '${member}@${s}' RUNS AGAIN. IT IS FAILED UNTIL IT HAS APPLIED WHAT IT HAD RECEIVED`,
  ],
  "restart-left-out": ({ member, state }, { dataservice: s }) => [
    `'${member}@${s}' IS ${state.toUpperCase()}, AND IS NOT RESTARTED`,
  ],
  "operation-cancelled": ({ by }) => [`CANCELLED BY ${by}`],
  "upgrade-progress": (event) => [describeUpgradeEvent(event)],
  "system-accepted": ({ member, systemId }, { dataservice: s }) => [
    `'${s}' CONTINUES WITH THE UPGRADED CLUSTER OF '${member}@${s}', ${systemId}. THE OTHERS ARE PROVISIONED NEXT`,
  ],
  "recovery-completed": ({ member }, renderState) => [
    `${getActionName(renderState)} OF '${member}@${renderState.dataservice}' WAS SUCCESSFUL`,
  ],
  "recovery-failed": ({ member, code, detail }, renderState) => [
    ...splitWarningLines(
      `${getActionName(renderState)} OF '${member}@${renderState.dataservice}' FAILED: ${formatCode(code)}${detail === "" ? "" : `, ${detail}`}`,
    ),
    ...(Object.hasOwn(RECOVERY_REMEDIES, code) ? [`  ${RECOVERY_REMEDIES[code]}`] : []),
  ],
  "command-result": ({ member, id, outcome, code, detail }, { dataservice: s }) => [
    `COMMAND ${id} ON '${member}@${s}': ${[formatCode(outcome), code, detail].filter((word) => word !== "").join(", ")}`,
  ],
};

function formatTransactionsHeading(event: TransactionFate, subject: string): string {
  if (event.fate === "awaited")
    return `WAITING UP TO ${event.forMs / 1_000} S FOR ${subject}. CLIENTS CONTINUE MEANWHILE`;
  return event.fate === "terminated" ? `TERMINATED ${subject}` : `${subject} DID NOT END, AND MUST NOT BE TERMINATED`;
}

/** Returns no line for a member that is rebuilt although none of its log is known to differ. */
function formatDivergence(
  member: MemberName,
  own: ({ fork: LogPoint; end: Lsn } & LogAmount) | null,
  dataservice: string,
): string[] {
  if (own === null || own.bytes === 0) return [];
  const { fork, end } = own;
  return [
    `'${member}@${dataservice}' DIVERGED FROM THE MASTER'S LOG AT ${fork.lsn} OF TIMELINE ${fork.timeline}: ${formatAmount(own)} UP TO ${end} ARE NOT ON THE MASTER`,
  ];
}

/** The name of the action that the operation performs on each of its members. */
function getActionName({ operation }: TranscriptContext): string {
  if (operation === "datasource-provision") return "PROVISION";
  if (operation === "datasource-restore") return "RESTORE";
  return operation === "restart" || operation === "datasource-restart" ? "RESTART" : "RECOVERY";
}

/**
 * What an operator can do about a member that was not recovered. For other codes the event's detail gives the remedy.
 */
const RECOVERY_REMEDIES: Record<string, string> = {
  "manager-stopped": "start its agent, then recover it again",
  "server-does-not-start": "its server's error log says why",
  "rebuild-failed": "its data directory is unusable now: provision it",
  "provision-failed":
    "its data directory is as it was: remove the cause and repeat the command, or provision it from another member",
  "not-in-time": "recover it again",
};

const PROOFS: Record<string, string> = {
  released: "ITS AGENT HAS SEEN ITS SERVER STOP",
  expired: "ITS LEASE HAS EXPIRED",
  revoked: "ITS SLAVES NO LONGER ACKNOWLEDGE",
  asserted: "ASSERTED BY THE OPERATOR, WITHOUT PROOF",
};

/** The consequence of a host not confirming a request, by kind of request. */
const UNCONFIRMED: Record<string, string> = {
  policy: "THE OLD POLICY APPLIES THERE UNTIL THE AGENT REPORTS AGAIN",
  routes: "A CONNECTOR THERE MAY SEND READERS TO THIS DATA SOURCE UNTIL IT HEARS OF THE CHANGE",
  replicator: "ls SHOWS THE STATE OF ITS REPLICATOR",
  takeover: "ls SHOWS WHEN THIS COORDINATOR IS ACTIVE",
  start: "THE SERVER WAS STOPPED ON ITS HOST, AND IS NOT RECOVERED: RUN systemctl start THERE",
  work: "THE WORK MAY CONTINUE THERE UNTIL THE AGENT CAN END IT",
};

const ROLES: Record<Role, string> = { primary: "master", replica: "slave" };

/**
 * Renders the events of one operation, in order. Lines are only ever appended, so that clients can follow a running
 * operation.
 */
export function renderTranscript(events: readonly { kind: string }[], context: TranscriptContext): string[] {
  const all = events.filter(isTranscriptEvent);
  const isPrimaryInDoubt = all.some((event) => event.kind === "switch-undone" && event.serving === null);
  // While the operation runs, the lines from a switch's rollback onwards are not shown yet. They say whether the
  // primary still serves, which is known only once the switch has been undone. Spec: SWITCH-9
  const undoing = all.findIndex((event) => event.kind === "switch-rolled-back" && event.step !== "stopping");
  let state: RenderState = { ...context, isLocked: false, deposed: null, cause: null, isPrimaryInDoubt };
  return (context.isRunning && undoing >= 0 ? all.slice(0, undoing) : all).flatMap((event, index, shown) => {
    // Skip `primary-opened` if `failover-completed` follows. That event prints the same line after its SHUNNING line,
    // because operators' scripts expect that order.
    const isDuplicate = event.kind === "primary-opened" && shown[index + 1]?.kind === "failover-completed";
    const lines = isDuplicate ? [] : renderEvent(event, state);
    state = advanceState(state, event);
    return lines;
  });
}

/**
 * The cast is safe, because each function in `LINES` takes the events of its own key. The compiler cannot infer that.
 */
function renderEvent(event: TranscriptEvent, state: RenderState): string[] {
  return (LINES[event.kind] as (event: TranscriptEvent, state: RenderState) => string[])(event, state);
}

function advanceState(state: RenderState, event: TranscriptEvent): RenderState {
  if (event.kind === "operation-locked") return { ...state, isLocked: true };
  if (event.kind !== "failover-started") return state;
  return { ...state, deposed: event.deposed, cause: event.cause };
}

function isTranscriptEvent(event: { kind: string }): event is TranscriptEvent {
  return Object.hasOwn(LINES, event.kind);
}

/**
 * Formats the line for a member's new state. Scripts wait for these exact texts. A failed member is shown with the
 * dataservice's name, and a shunned or recovered one without it.
 */
function formatDatasourceSet(member: MemberName, to: State, { dataservice, operation }: RenderState): string {
  const isRecovery = operation === "recover" || operation === "datasource-recover";
  const name = to === "shunned" || isRecovery ? member : `${member}@${dataservice}`;
  const isMarked = to === "failed" || to === "shunned";
  return `DataSource '${name}' ${isMarked ? "set to" : "is now"} ${to.toUpperCase()}`;
}

function formatFailoverStarted(
  { deposed, cause }: Extract<TranscriptEvent, { kind: "failover-started" }>,
  { dataservice: s, isLocked }: RenderState,
): string[] {
  switch (cause) {
    case "switch":
    case "switch-undone":
      return [];
    case "operator-asserted":
      return [`'${deposed}@${s}' IS DECLARED DEAD BY THE OPERATOR: NOT WAITING FOR PROOF`];
    case "operator-restart":
      return [`REOPENING MASTER '${deposed}@${s}'`];
    default:
      return isLocked ? [] : [`FAILOVER OF MASTER '${deposed}@${s}': ${formatCode(cause)}`];
  }
}

/** At which step the switch was undone, why, and which member is the master. */
function formatRollback(
  { member, step, code }: Extract<TranscriptEvent, { kind: "switch-rolled-back" }>,
  { dataservice: s, isPrimaryInDoubt }: RenderState,
): string {
  const why = `THE SWITCH WAS ROLLED BACK WHILE ${step.toUpperCase()}: ${formatCode(code)}`;
  if (code === "primary-lost") return `${why}. THE MASTER '${member}@${s}' HAS FAILED MEANWHILE`;
  if (step === "stopping") return `${why}. '${member}@${s}' IS TO BE MADE THE MASTER AGAIN`;
  return isPrimaryInDoubt ? why : `${why}. '${member}@${s}' IS STILL THE MASTER`;
}

/** `96 BYTES` */
function formatAmount({ bytes, unit }: LogAmount): string {
  return `${bytes} ${(unit ?? "bytes").toUpperCase()}`;
}

function describeConsequence({ name, effect, onPrimary, onMember }: Difference): string {
  if (effect === "logins") return " (TURNS AWAY LOGINS)";
  const isHigher = NOT_LOWER_ON_STANDBYS.includes(name) && Number(onMember) > Number(onPrimary);
  return isHigher ? " (ON POSTGRESQL, REPLICAS WITH LESS ARE RESTARTED)" : "";
}

/** `2025/01/27 13:54:48 UTC` */
function formatSavepointTime(wallMs: number): string {
  const [date = "", time = ""] = new Date(wallMs).toISOString().split("T");
  return `${date.replaceAll("-", "/")} ${time.slice(0, 8)} UTC`;
}

/** A stable code as a transcript spells it: `agent-silent` becomes AGENT SILENT. */
function formatCode(code: string): string {
  return code.replaceAll("-", " ").toUpperCase();
}
