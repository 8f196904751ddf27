/**
 * Every kind of event in the event log, with its topic, its text, and whether only developers need it.
 *
 * The coordinator sends the text with each event, so that an older console can show a newer kind.
 */
import { formatSeconds } from "#shared/domain/durations.ts";
import { formatUnloggedTables, type LocalEvent } from "#shared/domain/messages.ts";
import { formatCutCount } from "#shared/domain/kept-sessions.ts";
import { formatDirectSessions } from "#shared/domain/direct-sessions.ts";
import { formatSessionLines, formatTransactionLines } from "#shared/domain/transactions.ts";
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import { describeIneligible } from "#shared/core/cluster/failover/candidates.ts";
import type { ProblemEvent } from "#shared/core/cluster/problems/raised.ts";
import type { OperatorRequest } from "#shared/core/cluster/state/state.ts";
import type { LogAmount } from "#shared/domain/position.ts";
import { joinWithAnd, withFullStop } from "#shared/domain/problems/declare.ts";
import { describeRecoveryFailure } from "#shared/domain/problems/members.ts";
import { describePrimaryLoss } from "#shared/domain/problems/primary.ts";
import { toSettingName } from "#shared/domain/settings.ts";
import type { EventLine } from "#shared/protocol/api.ts";
import { formatRequester, type Topic } from "#shared/protocol/event-filter.ts";
import type { TokenEvent } from "../auth/token.ts";
import { HIDDEN } from "../webhooks/url.ts";
import {
  SEVERITY_LABELS,
  type UndoneChange,
  type WebhookEvent,
  describeStateChange,
} from "../webhooks/notifications.ts";
import { pickSiteFields } from "#shared/core/cluster/requests/site-failover.ts";
import { formatDifference } from "#shared/domain/differences.ts";
import { describeWatchedLoss } from "#shared/domain/watch.ts";
import { formatUtcDateTime } from "#shared/domain/utc.ts";
import { pluralize } from "#shared/domain/plural.ts";
import { describeUpgradeEvent } from "#shared/domain/upgrade.ts";

type CommandFields = Omit<Extract<LogEvent, { kind: "operator-command" }>, "kind">;
type RefusedEvent = CommandFields & { kind: "operator-refused"; code: string };

export type LoggedEvent =
  | LogEvent
  | ProblemEvent
  | RefusedEvent
  | { kind: "dataservice-created"; by: string }
  | { kind: "coordinator-backed-up"; by: string; standby: string | null }
  | UndoneChange
  | TokenEvent
  | WebhookEvent;

export interface StoredEvent {
  id: number;
  wallMs: number;
  event: LoggedEvent;
}

type EventKind = LoggedEvent["kind"];
type EventDefinition<E> = [topic: Topic, sentence: (event: E) => string, internal?: typeof INTERNAL];

/** Marks a step of the protocol, which the console and the status page show only on request. */
const INTERNAL = "internal";

const STANDBY_TEXTS = { current: "has a current copy", missing: "has no current copy", removed: "was removed" };

const amount = ({ bytes, unit }: LogAmount): string => `${bytes} ${unit ?? "bytes"}`;
const humanize = (code: string): string => code.replaceAll("-", " ");
const who = ({ by }: { by: string }): string => formatRequester(by);

const OUTAGE_TEXTS = {
  "server-died": "its server had stopped",
  "lease-lost": "its lease had ended",
  "agent-silent": "its agent and its server had stopped",
  "commits-wait": "its commits had waited for a replica",
};

export function describeLocalEvent(member: string, event: LocalEvent): string {
  switch (event.kind) {
    case "server-started":
      return `the agent of ${member} started its server read-only`;
    case "resumed":
      return `${member} resumed as the primary in epoch ${event.epoch}, with the consent of all members`;
    case "continued":
      return `an operator let ${member} continue in epoch ${event.epoch}${event.without.length > 0 ? `, without ${joinWithAnd(event.without)}` : ""}`;
    case "commits-released":
      return `commits on ${member} stopped waiting for ${joinWithAnd(event.without)}`;
    case "outage": {
      const length = event.forMs === null ? "" : ` for ${event.isAtMost ? "up to " : ""}${formatSeconds(event.forMs)}`;
      return `clients had been unable to write on ${member}${length}; ${OUTAGE_TEXTS[event.cause]}`;
    }
  }
}

/** Formats the command as it is typed in the console, without its values. */
function formatCommand({ command, member, force, site, acceptLoss }: CommandFields): string {
  const [first, second] = command.split("-");
  const target = site === undefined ? (member === null ? "" : ` to ${member}`) : ` to site ${site}`;
  const line =
    first === "datasource"
      ? `datasource ${member} ${second}`
      : `${humanize(command).replace("coordinator ", "")}${target}`;
  return `\`${line}${force ? " --force" : ""}${acceptLoss ? " --accept-loss" : ""}\``;
}

export const EVENTS: { [K in EventKind]: EventDefinition<LoggedEvent & { kind: K }> } = {
  "coordinator-started": ["coordinator", () => "The coordinator started.", INTERNAL],
  "coordinator-taking-over": [
    "coordinator",
    (e) =>
      e.cause === "unanswered"
        ? "The members get no answer from the coordinator. Its standby is taking over."
        : "The coordinator is taking over, and waits for the members.",
  ],
  "coordinator-took-over": ["coordinator", () => "The coordinator has taken over."],
  "coordinator-superseded": [
    "coordinator",
    (e) =>
      `${e.host === null ? "The other coordinator takes over" : `${e.host} obeys a newer coordinator`}. This coordinator is no longer active.`,
  ],
  "standby-changed": ["coordinator", (e) => `The standby coordinator at ${e.url} ${STANDBY_TEXTS[e.to]}.`],
  "coordinator-backed-up": ["coordinator", (e) => `${who(e)} took a coordinator backup.`],
  "change-undone": [
    "coordinator",
    (e) =>
      `A takeover lacked this change of ${formatUtcDateTime(e.madeWallMs)} UTC. Repeat it if it is still wanted: ${e.change}`,
  ],
  "coordinator-behind-members": ["coordinator", (e) => `The coordinator's storage is older than what ${e.host} knows.`],
  "coordinator-restated": [
    "coordinator",
    (e) => `The coordinator rebuilt its state from the members. The primary is ${e.primary ?? "unknown"}.`,
  ],
  "founding-blocked": [
    "coordinator",
    (e) => `The bootstrap is blocked: ${humanize(e.why)} (${joinWithAnd(e.members)}).`,
  ],
  founded: ["coordinator", (e) => `The dataservice was bootstrapped with ${e.primary} as the primary.`],
  "watched-loss": ["watch", describeWatchedLoss],
  "watched-loss-over": ["watch", describeWatchedLoss],
  "durability-planned": [
    "durability",
    (e) => `After the adoption or bootstrap the durability is ${e.k === 0 ? "async" : `sync ${e.k}`}.`,
  ],
  "adoption-begun": ["operators", (e) => `The adoption of ${e.member} as the primary began.`],
  "adoption-withdrawn": [
    "operators",
    (e) => `The adoption was withdrawn, and no server was changed. ${e.reasons.join(" ")}`,
  ],
  "adoption-ended": [
    "operators",
    (e) =>
      e.lacking.length === 0
        ? `Interrex manages the dataservice: ${e.member} holds its lease, and every replica follows it.`
        : `Interrex manages the dataservice, but the adoption of ${joinWithAnd(e.lacking)} was not completed in time.`,
  ],
  "operation-locked": ["coordinator", (e) => `Operation ${e.op} locked the dataservice.`, INTERNAL],
  "operation-unlocked": ["coordinator", (e) => `Operation ${e.op} unlocked the dataservice.`, INTERNAL],
  "savepoint-created": ["coordinator", (e) => `The ${e.operation} began as operation ${e.op}.`, INTERNAL],
  "command-issued": ["coordinator", (e) => `${e.member} was sent the command ${e.command}.`, INTERNAL],
  "command-result": [
    "coordinator",
    (e) => `${e.member} answered ${e.id}: ${[e.outcome, e.code, e.detail].filter(Boolean).join(", ")}.`,
    INTERNAL,
  ],

  "epoch-minted": ["primary", (e) => `Epoch ${e.epoch} began for ${e.member}, by the proof '${e.proof}'.`, INTERNAL],
  "primary-opened": ["primary", (e) => `${e.member} accepts writes as the primary.`],
  "reign-ended": [
    "primary",
    (e) => `${e.member} can no longer commit in epoch ${e.epoch} (${e.proof}, ${e.cause}).`,
    INTERNAL,
  ],
  "promise-missing": ["primary", (e) => `${e.member} had to stop writing: ${e.detail}.`],
  "acted-alone": [
    "primary",
    (e) =>
      `At ${formatUtcDateTime(e.atWallMs)} UTC, without the coordinator: ${describeLocalEvent(e.member, e.event)}.`,
  ],
  "failover-started": ["primary", (e) => `${describePrimaryLoss(e)}. A successor is being chosen.`],
  "site-failover": [
    "primary",
    (e) => `An operator fails over to site ${e.site}${e.mayLose ? ", and accepts that writes may be lost" : ""}.`,
  ],
  "primary-fencing": ["primary", (e) => `${e.member} is being fenced (${humanize(e.cause)}).`],
  "positions-collecting": ["primary", (e) => `The candidates are ${joinWithAnd(e.candidates)}.`, INTERNAL],
  "candidate-position": ["primary", (e) => `${e.member} is at ${e.lsn} on timeline ${e.timeline}.`, INTERNAL],
  "candidate-passed-over": ["primary", (e) => `${e.member} cannot take over: ${describeIneligible(e.why)}.`],
  "candidate-chosen": ["primary", (e) => `${e.member} was chosen as the next primary.`],
  "most-advanced": ["primary", (e) => `${e.member} is the most advanced replica.`, INTERNAL],
  "possible-loss": [
    "primary",
    (e) =>
      `${e.member} lacks ${amount(e)} of what the last primary wrote${e.isUnacknowledged ? ". Commits were synchronous, so none that had waited for a replica is lost" : ": writes may be lost"}.`,
  ],
  "primary-suspected": ["primary", (e) => `${e.member} is silent, so replicas stop acknowledging its commits.`],
  "suspicion-over": ["primary", (e) => `${e.member} reports again, and stays the primary.`],
  "read-quorum-awaited": [
    "primary",
    (e) => `The failover waits for ${joinWithAnd(e.missing)}, which may have acknowledged commits.`,
  ],
  "read-quorum-overridden": [
    "primary",
    (e) => `${e.member} is promoted by force, without asking ${joinWithAnd(e.missing)}.`,
  ],
  "tail-fetching": ["primary", (e) => `${e.member} fetches the last ${amount(e)} from ${e.from}.`, INTERNAL],
  "tail-salvaged": ["primary", (e) => `${e.member} fetched the last ${amount(e)} from ${e.from}.`],
  "tail-lost": [
    "primary",
    (e) => `${e.member} could not fetch the last ${amount(e)} from ${e.from} (${humanize(e.code)}).`,
  ],
  "failover-held-back": [
    "primary",
    (e) => `Primaries have failed too often: the failover is delayed by ${formatSeconds(e.forMs)}.`,
  ],
  "members-awaited": [
    "primary",
    (e) =>
      `The failover waits up to ${formatSeconds(e.forMs)} for ${joinWithAnd(e.members)}, which may have newer writes.`,
  ],
  "failover-completed": [
    "primary",
    (e) =>
      e.member === e.deposed
        ? `${e.member} is the primary again.`
        : `${e.member} replaced ${e.deposed} as the primary.`,
  ],
  "failover-aborted": ["primary", (e) => `No member took over from ${e.deposed} (${e.code}). Clients cannot write.`],
  "unexpectedly-writable": ["primary", (e) => `${e.member} accepts writes without a lease.`],
  "lease-without-end": ["primary", (e) => `${e.member} is silent, and its lease does not expire.`],
  "promises-outstanding": [
    "primary",
    (e) => `The failover waits until the promises of ${joinWithAnd(e.members)} have expired.`,
  ],
  "connectors-awaited": [
    "primary",
    (e) => `Waiting until the routes to ${e.member} have expired on ${joinWithAnd(e.hosts)}, which did not report.`,
  ],
  "electorate-empty": ["primary", (e) => `No other member can replace ${e.member}.`],
  "upstream-asked": ["primary", (e) => `${e.member} checked the old primary: ${humanize(e.answer)}.`, INTERNAL],
  "direct-sessions": [
    "primary",
    (e) =>
      `Clients of ${e.member} bypass the connectors, and will be left on a replica: ${e.sessions.map(formatDirectSessions).join("; ")}.`,
  ],
  "open-transactions": [
    "primary",
    (e) =>
      `The switch ${e.fate === "awaited" ? "waits for" : `has ${e.fate}`} open transactions on ${e.member}: ${formatTransactionLines(e).join("; ")}.`,
  ],
  "connectors-holding": ["primary", () => "Connectors hold new clients.", INTERNAL],
  "clients-let-in": [
    "primary",
    (e) => `The switch lets waiting clients in, because an idle transaction on ${e.member} may need a second session.`,
    INTERNAL,
  ],
  "sessions-purging": ["primary", (e) => `The sessions on ${e.member} are being terminated.`, INTERNAL],
  "sessions-purged": [
    "primary",
    (e) =>
      e.count === 1
        ? `1 session on ${e.member} was terminated.`
        : `${e.count} sessions on ${e.member} were terminated.`,
    INTERNAL,
  ],
  "readers-cut": ["primary", (e) => `Connectors will cut ${pluralize(e.count, "session")} of readers on ${e.member}.`],
  "readers-terminated": [
    "primary",
    (e) => `The promotion has terminated readers on ${e.member}: ${formatSessionLines(e).join("; ")}.`,
  ],
  "sessions-moved": [
    "primary",
    (e) =>
      `Connectors moved ${pluralize(e.moved, "session")}${e.cut.map((each) => `; cut ${formatCutCount(each)}`).join("")}.`,
  ],
  "transactions-flushing": ["primary", (e) => `The last transactions are being flushed (${e.member}).`, INTERNAL],
  "prior-primary-returning": [
    "primary",
    (e) => `${e.member} ${e.isDemoted ? "continues" : "is being restarted"} as a replica.`,
    INTERNAL,
  ],
  "prior-primary-not-back": ["primary", (e) => `${e.member} did not come back as a replica.`],
  "target-differs": [
    "primary",
    (e) =>
      e.count === 0
        ? `The target ${e.member} could not be compared with the primary.`
        : `The target ${e.member} is not configured like the primary: ${e.differences.map((each) => formatDifference(each, e)).join("; ")}.`,
  ],
  "target-has-defects": [
    "primary",
    (e) => `The target ${e.member} is not fit to be the primary. ${e.defects.join(" ")}`,
  ],
  "slots-missing": ["primary", (e) => `${e.member} lacks these logical replication slots: ${e.slots.join(", ")}.`],
  "slots-lost": [
    "primary",
    (e) => `${e.member} has taken over without these logical replication slots: ${e.slots.join(", ")}.`,
  ],
  "unlogged-tables-emptied": [
    "primary",
    (e) => `The switch empties these unlogged tables of ${e.member}: ${formatUnloggedTables(e)}.`,
  ],
  "switch-completed": ["primary", (e) => `The switch to ${e.member} is complete.`],
  "switch-target-failed": ["primary", (e) => `${e.member} has failed before the switch to it was complete.`],
  "switch-rolled-back": ["primary", (e) => `The switch failed (${humanize(e.code)}), and is being rolled back.`],
  "switch-undone": [
    "primary",
    (e) => `The switch was rolled back. ${e.serving ?? "No member"} was seen to serve clients.`,
  ],

  "datasource-changed": [
    "members",
    (e) => `${e.member} is ${e.to.toUpperCase()}${e.reason.kind === "none" ? "" : `: ${describeStateChange(e)}`}.`,
  ],
  "datasource-set": ["members", (e) => `${e.member} was set ${e.to.toUpperCase()}.`, INTERNAL],
  "member-strayed": ["members", (e) => `${e.member} has data of an epoch that the restored coordinator does not know.`],
  "agent-readmitted": ["members", (e) => `The agent of ${e.host} was accepted without its state.`],
  "agent-started": ["members", (e) => `The agent of ${e.host} started.`],
  "identity-forked": ["members", (e) => `Two agents report as ${e.host}. Both are refused.`],
  "identity-settled": ["members", (e) => `One agent is accepted as ${e.host} again.`],
  "log-lost": [
    "members",
    (e) =>
      `The data of ${e.member} is an older copy, or its log was reset: it ends at ${e.has.lsn}, and had reached ${e.had.lsn}.`,
  ],
  "log-regained": ["members", (e) => `${e.member} has caught up with what it had lost.`],
  "login-refused": ["members", (e) => e.detail],
  "replicator-set": ["members", (e) => `The replication of ${e.member} was set ${e.to.toUpperCase()}.`],
  "replicator-frozen": ["members", (e) => `${e.member} stopped receiving.`, INTERNAL],
  "catching-up": ["members", (e) => `${e.member} catches up with ${e.upstream}.`, INTERNAL],
  "replicator-awaited": ["members", (e) => `Waiting for the replication of ${e.member}.`, INTERNAL],
  "replicator-degraded": ["members", (e) => `The replication of ${e.member} is degraded.`, INTERNAL],
  "service-recovering": ["members", () => "All failed members are being recovered.", INTERNAL],
  "service-recovered": ["members", (e) => `${pluralize(e.count, "member was", "members were")} recovered.`, INTERNAL],
  "no-active-primary": ["members", () => "There is no primary to recover members from."],
  "recovery-found": ["members", (e) => `${e.member} needs a recovery.`, INTERNAL],
  "recovery-started": ["members", (e) => `${e.member} is being recovered.`],
  "recovery-verifying": ["members", (e) => `The server of ${e.member} is being checked.`, INTERNAL],
  "server-still-starting": ["members", (e) => `The server of ${e.member} is still starting.`, INTERNAL],
  "recovery-verified": ["members", (e) => `The server of ${e.member} answers.`, INTERNAL],
  "recovery-rebuilding": [
    "members",
    (e) => `${e.member} is being rebuilt. ${amount(e)} that only it has are saved first.`,
  ],
  "writes-lost": [
    "members",
    (e) =>
      `${e.member} has ${e.amount ? amount(e.amount) : "writes"} that the primary lacks, and that clients may have seen committed.`,
  ],
  "loss-acknowledged": ["members", (e) => `The lost writes of ${e.member} were acknowledged.`],
  "recovery-rebuilt": ["members", (e) => `${e.member} was rebuilt by ${e.how}.`],
  "recovery-using": ["members", (e) => `${e.member} is to follow ${e.primary}.`, INTERNAL],
  "role-changed": ["members", (e) => `${e.member} changed from ${e.from} to ${e.to}.`, INTERNAL],
  "recovery-completed": ["members", (e) => `${e.member} was recovered.`],
  "recovery-failed": [
    "members",
    (e) => `The recovery of ${e.member} failed: ${describeRecoveryFailure(e.code)}${e.detail ? ` (${e.detail})` : ""}.`,
  ],
  "provision-started": [
    "members",
    (e) => `${e.member} is being provisioned from ${e.fromBackup ? "a backup" : e.source}.`,
  ],
  "backup-started": ["members", (e) => `${e.member} began backup ${e.backup}, asked for by ${who(e)}.`],
  "backup-completed": ["members", (e) => `${e.member} completed backup ${e.backup}${e.label && `: ${e.label}`}.`],
  "backup-failed": ["members", (e) => `Backup ${e.backup} of ${e.member} failed (${humanize(e.code)}): ${e.detail}.`],
  "verify-started": ["members", (e) => `${e.member} began verification ${e.verify}, asked for by ${who(e)}.`],
  "verify-completed": [
    "members",
    (e) => `${e.member} has restored and read backup ${e.label}, in verification ${e.verify}.`,
  ],
  "verify-failed": [
    "members",
    (e) => `Verification ${e.verify} on ${e.member} failed (${humanize(e.code)}): ${e.detail}.`,
  ],
  "server-restarting": ["members", (e) => `The server of ${e.member} is being restarted.`],
  "delay-awaited": [
    "members",
    (e) => `The delayed replica ${e.member} runs again, and first applies what it had received.`,
  ],
  "restart-left-out": ["members", (e) => `${e.member} is not restarted, because it is ${e.state.toUpperCase()}.`],
  "upgrade-progress": ["members", (e) => `${describeUpgradeEvent(e)}.`],
  "system-accepted": ["members", (e) => `The upgraded cluster of ${e.member} was accepted.`],

  "sync-set-told": [
    "durability",
    (e) => `${e.member} was told to wait for ${e.k} of ${joinWithAnd(e.members)}.`,
    INTERNAL,
  ],
  "sync-set-taken": ["durability", (e) => `${e.member} uses sync set ${e.version}.`, INTERNAL],
  "sync-sets-covered": ["durability", (e) => `Sync set ${e.version} replaced the earlier ones.`, INTERNAL],
  "acknowledgements-missed": [
    "durability",
    (e) =>
      `Commits on ${e.member} have waited ${formatSeconds(e.forMs)} for ${joinWithAnd(e.members)}, and no longer do.`,
  ],
  "sync-degraded": [
    "durability",
    (e) =>
      `${e.available === 0 ? "No replica" : `Only ${e.available} of ${e.k} replicas`} can acknowledge commits.${e.onLoss === "block" ? " Commits wait." : ""}`,
  ],
  "condition-restored": [
    "durability",
    (e) => `The agent of ${e.member} corrected its server after ${formatSeconds(e.gapMs)} at most: ${e.detail}.`,
  ],
  "durability-broken": ["durability", (e) => `Commits on ${e.member} do not wait as promised: ${e.detail}.`],
  "durability-regained": ["durability", (e) => `Commits on ${e.member} wait for replicas again.`],
  "commits-unprotected": [
    "durability",
    (e) => `${e.member} may lack commits that ${e.deposed} acknowledged without waiting for a replica.`,
  ],
  "durability-unobserved": [
    "durability",
    (e) =>
      `${e.deposed} did not answer its agent for ${formatSeconds(e.forMs)}, so it is unknown whether its commits waited.`,
  ],
  "durability-changing": [
    "durability",
    (e) => `Durability is being changed from ${e.from} to ${e.to}${e.dropsDegrade ? ", and degrade is dropped" : ""}.`,
  ],
  "durability-changed": ["durability", (e) => `Durability is now ${e.to}.`],
  "durability-adapted": [
    "durability",
    (e) =>
      `With ${e.count} members, commits ${e.onLoss === "block" ? "wait" : "continue"} while no replica acknowledges them.`,
  ],
  "durability-unchanged": ["durability", (e) => `Durability was not changed: ${humanize(e.code)}.`],
  "durability-awaited": [
    "durability",
    (e) => `Durability is ${e.to}, but not yet in effect everywhere: ${humanize(e.code)}.`,
  ],

  "problem-raised": ["problems", (e) => `${SEVERITY_LABELS[e.severity]}: ${withFullStop(e.detail)}`],
  "problem-resolved": ["problems", (e) => `${e.replacedBy ? "Replaced" : "Resolved"}: ${withFullStop(e.detail)}`],

  "operator-command": ["operators", (e) => `${who(e)} gave the command ${formatCommand(e)}.`],
  "operator-refused": [
    "operators",
    (e) => `${who(e)} was refused the command ${formatCommand(e)}: ${humanize(e.code)}.`,
  ],
  "operation-cancelled": ["operators", (e) => `${who(e)} cancelled operation ${e.op}.`],
  "hosts-unconfirmed": [
    "operators",
    (e) => `An operator's request was not confirmed in time by ${e.hosts.join(", ")}.`,
  ],
  "policy-changed": ["operators", (e) => `The policy changed from ${e.from.toUpperCase()} to ${e.to.toUpperCase()}.`],
  "setting-changed": [
    "operators",
    (e) => `${who(e)} changed ${toSettingName(e.setting)} from ${String(e.from)} to ${String(e.to)}.`,
  ],
  "config-started": [
    "operators",
    (e) =>
      `${who(e)} asked for version ${e.number} of the configuration: ${[...e.names, ...(e.hasRules ? ["pg_hba.conf"] : [])].join(", ") || "nothing differs"}.`,
  ],
  "config-tried": [
    "members",
    (e) => `Version ${e.number} has passed its trial on ${joinWithAnd(e.members)}.`,
    INTERNAL,
  ],
  "config-restarting": [
    "members",
    (e) =>
      `The server of ${e.member} is restarted for the configuration${e.target ? `, by a switch to ${e.target}` : ""}.`,
  ],
  "config-applied": ["members", (e) => `${e.member} has version ${e.number} of the configuration.`],
  "config-failed": [
    "members",
    (e) =>
      withFullStop(`Version ${e.number} of the configuration failed${e.member ? ` on ${e.member}` : ""}: ${e.detail}`),
  ],
  "config-ended": [
    "operators",
    (e) =>
      `The change of the configuration ${e.outcome === "completed" ? "is complete" : "was given up"}: version ${e.number} is in force${e.unconfirmed.length > 0 ? `, but not confirmed by ${joinWithAnd(e.unconfirmed)}` : ""}.`,
  ],
  "config-adopted": [
    "coordinator",
    (e) => `The coordinator had forgotten version ${e.number} of the configuration, and took it from ${e.member}.`,
  ],
  "member-added": ["operators", (e) => `${who(e)} added the member ${e.member}.`],
  "member-changed": [
    "operators",
    (e) => `${who(e)} set ${e.member} to priority ${e.priority}, never-primary ${e.neverPrimary ? "on" : "off"}.`,
  ],
  "host-replaced": ["operators", (e) => `${who(e)} gave the name ${e.host} to a new host.`],
  "member-removed": ["operators", (e) => `${who(e)} removed the member ${e.member}.`],
  "site-changed": [
    "operators",
    (e) => `${who(e)} put ${joinWithAnd(e.hosts)} into ${e.site === null ? "no site" : `site ${e.site}`}.`,
  ],
  "router-added": ["operators", (e) => `${who(e)} added the router ${e.host}.`],
  "router-removed": ["operators", (e) => `${who(e)} removed the router ${e.host}.`],
  "connector-ordered": ["operators", (e) => `${who(e)} gave the command \`router ${e.host} ${e.order}\`.`],
  "dataservice-created": ["operators", (e) => `${who(e)} created the dataservice.`],
  "token-created": [
    "operators",
    (e) => `${who(e)} created the ${e.tokenKind} token of ${e.label ?? e.host ?? e.token}.`,
  ],
  "token-revoked": [
    "operators",
    (e) => `${who(e)} revoked the ${e.tokenKind} token of ${e.label ?? e.host ?? e.token}.`,
  ],
  rotation: [
    "operators",
    (e) =>
      e.stage === "asked"
        ? `${who(e)} asked for new secrets: ${joinWithAnd(e.secrets)}.`
        : `The rotation of ${joinWithAnd(e.secrets)} has ${e.stage === "ended" ? "ended" : `reached the stage '${e.stage}'`}.`,
  ],
  forbidden: ["operators", (e) => `The ${e.tokenKind} token ${e.token} was refused: it lacks the right '${e.right}'.`],
  "webhook-created": ["operators", (e) => `${who(e)} created a webhook to ${e.origin}.`],
  "webhook-deleted": ["operators", (e) => `${who(e)} deleted the webhook to ${e.origin}.`],
  "webhook-enabled": ["operators", (e) => `${who(e)} enabled the webhook to ${e.origin}.`],
  "webhook-disabled": ["operators", (e) => `The webhook to ${e.origin} was disabled: ${e.why}.`],
};

/** The event kinds to which a webhook can subscribe. */
export const EVENT_KINDS: readonly string[] = Object.keys(EVENTS);

/**
 * Builds the event for a refused command, so that the log also shows who tried it and whether with force. Spec: TOKEN-2
 */
export function refusedEvent(
  request: { command: OperatorRequest; by: string; force: boolean },
  code: string,
): RefusedEvent {
  const { command, by, force } = request;
  const member = "member" in command ? command.member : "to" in command ? command.to : null;
  return { kind: "operator-refused", command: command.kind, member, by, force, code, ...pickSiteFields(command) };
}

/** Hides a webhook's origin in an event, for a caller who may not manage webhooks. */
export function withoutOrigin(stored: StoredEvent): StoredEvent {
  return "origin" in stored.event ? { ...stored, event: { ...stored.event, origin: HIDDEN } } : stored;
}

/** Converts an event to its API form. An event whose kind only an earlier version knew has no text. */
export function toEventLine({ id, wallMs, event }: StoredEvent): EventLine {
  const { kind, ...data } = event;
  if (!Object.hasOwn(EVENTS, kind)) return { id, wallMs, kind, data };
  const [topic, describe, internal] = EVENTS[kind] as EventDefinition<LoggedEvent>;
  return { id, wallMs, kind, data, text: describe(event), topic, isInternal: internal !== undefined };
}

export function eventText(event: LoggedEvent): string {
  return (EVENTS[event.kind] as EventDefinition<LoggedEvent>)[1](event);
}
