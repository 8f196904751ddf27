/**
 * Turns events into notifications, for receivers that show text to people. Events that need no attention have none.
 *
 * Lasting conditions are reported by `problem-raised` and `problem-resolved`. Other events have a message only if no
 * problem says the same.
 *
 * An outage begins when the primary fails, or with a problem that keeps clients from writing, and ends when a primary
 * accepts writes again. All messages in between belong to the same outage, however many failovers are tried, and no
 * message is repeated. Spec: PROBLEM-4
 */
import { listCodes, meaningOf } from "#shared/domain/problems/meanings.ts";
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import { OUTAGE, type ProblemEvent } from "#shared/core/cluster/problems/raised.ts";
import { isSetByOperator, type StateReason } from "#shared/domain/datasource.ts";
import { withFullStop, type Severity } from "#shared/domain/problems/declare.ts";
import { describeWatchedLoss } from "#shared/domain/watch.ts";
import type { Incident } from "#shared/protocol/incidents.ts";
import { formatOutage } from "#shared/protocol/incident-text.ts";

/** An outage that was reported to a webhook, and is not over. */
export interface Outage {
  /** The id of the event that started the outage. */
  since: number;
  /** The last message about it. */
  lastText: string;
  /** The codes of the problems that would only repeat that message. */
  covers?: string[];
}

export interface WebhookNotification {
  text: string;
  /** The pager incident that the message belongs to, or null if nobody should be paged. */
  incident: { key: string; isOver: boolean } | null;
}

export interface WebhookInput {
  /** The event's id. */
  id: number;
  event: { kind: string };
  dataservice: string;
  /** Set for an event that gives clients a primary again, or that resolves `writes-lost`. */
  incident?: Incident | undefined;
}

export const SEVERITY_LABELS: Record<Severity, string> = { critical: "Critical", warning: "Warning", info: "Notice" };

/**
 * Returns the notification for an event, and the outage that is open after the event. `outage` is the one that was open
 * before it.
 */
export function buildNotification(
  { id, event, dataservice, incident }: WebhookInput,
  outage: Outage | null,
): [WebhookNotification | null, Outage | null] {
  // The cast is safe, because events of other kinds match no case below.
  const known = event as KnownEvent;
  const end = describeOutageEnd(known, dataservice);
  if (end !== null)
    return [
      outage && { text: end + summarizeIncident(incident), incident: { key: `outage/${outage.since}`, isOver: true } },
      null,
    ];
  const update = describeOutageEvent(known, dataservice);
  if (update === null) return [buildOtherNotification(known, dataservice, incident), outage];
  const isCovered = known.kind === "problem-raised" && outage?.covers?.includes(known.code) === true;
  if (isCovered || outage?.lastText === update.lastText) return [null, outage];
  const since = outage?.since ?? id;
  return [
    { text: update.lastText, incident: { key: `outage/${since}`, isOver: false } },
    { since, ...update },
  ];
}

function summarizeIncident(incident: Incident | undefined): string {
  return incident
    ? ` No writes for ${formatOutage(incident)}. ${incident.loss.text} See \`incidents ${incident.id}\`.`
    : "";
}

function describeOutageEnd(event: KnownEvent, dataservice: string): string | null {
  if (event.kind === "primary-opened") return `${dataservice} accepts writes again: ${event.member} is the primary.`;
  const isOver = event.kind === "problem-resolved" && event.cause === OUTAGE && event.replacedBy === undefined;
  return isOver ? problemText(event, dataservice) : null;
}

const FAILOVER_PROBLEMS = listCodes(({ code }) => code === "primary-silent" || meaningOf(code).writes === "wait");

/** Returns the message if the event starts or continues an outage, and null otherwise. */
function describeOutageEvent(event: KnownEvent, dataservice: string): Omit<Outage, "since"> | null {
  if (event.kind === "problem-raised")
    return event.cause === OUTAGE ? { lastText: problemText(event, dataservice) } : null;
  if (event.kind === "failover-aborted") {
    const lastText = `${dataservice} accepts no writes: no member could take over from ${event.deposed} (${event.code}).`;
    return { lastText, covers: [...FAILOVER_PROBLEMS, event.code] };
  }
  if (event.kind !== "datasource-changed" || event.role !== "primary" || event.from !== "online") return null;
  const hasFailed = event.to === "failed" || event.to === "shunned";
  // It is no outage if an operator excluded the primary, or if another one has replaced it already.
  if (!hasFailed || isSetByOperator(event.reason) || event.reason.kind === "failed-over-to") return null;
  const lastText = `${event.member}, the primary of ${dataservice}, has failed: ${describeStateChange(event)}.`;
  return { lastText, covers: FAILOVER_PROBLEMS };
}

function buildOtherNotification(
  event: KnownEvent,
  dataservice: string,
  corrected: Incident | undefined,
): WebhookNotification | null {
  if (event.kind !== "problem-raised" && event.kind !== "problem-resolved") {
    const text = noteText(event, dataservice);
    return text === null ? null : { text, incident: null };
  }
  const isOver = event.kind === "problem-resolved";
  // A problem that was replaced by another, or ended by a recovery, needs no message here. The new problem or the event
  // `recovery-completed` has its own.
  const isReportedElsewhere = isOver && (event.replacedBy !== undefined || event.isRecovered === true);
  if (event.severity === "info" || isReportedElsewhere) return null;
  const incident = event.severity === "critical" ? { key: event.cause, isOver } : null;
  const outcome = corrected && `Resolved in ${dataservice}, incident ${corrected.id}: ${corrected.loss.text}`;
  return { text: outcome ?? problemText(event, dataservice), incident };
}

function problemText(event: ProblemEvent, dataservice: string): string {
  if (event.kind === "problem-resolved") return `Resolved in ${dataservice}: ${withFullStop(event.detail)}`;
  return `${SEVERITY_LABELS[event.severity]} in ${dataservice}: ${withFullStop(event.detail)} ${event.remedy}`.trim();
}

/** `madeAs` is the id that the change's event had at the other coordinator. */
export type UndoneChange = { kind: "change-undone"; madeAs: number; madeWallMs: number; change: string };

type KnownEvent = LogEvent | ProblemEvent | WebhookEvent | UndoneChange;
type Notes = {
  [K in KnownEvent["kind"]]?: (event: Extract<KnownEvent, { kind: K }>, dataservice: string) => string | null;
};

/** The messages about everything else that needs attention. */
const NOTES: Notes = {
  "watched-loss": (event, s) => `${s} is watched. ${describeWatchedLoss(event)}`,
  "watched-loss-over": (event, s) => `${s} is watched. ${describeWatchedLoss(event)}`,
  "adoption-ended": ({ member, lacking }, s) =>
    `Interrex manages ${s} now${lacking.length === 0 ? `: ${member} is the primary` : `, but the adoption of ${lacking.join(", ")} was not completed`}.`,
  "recovery-rebuilding": ({ member }, s) =>
    `${member} of ${s} is being rebuilt. Transactions that only this member has are saved first.`,
  "provision-started": ({ member, source, fromBackup }, s) =>
    `${member} of ${s} is being rebuilt ${fromBackup ? "from a backup" : `as a clone of ${source}`}.`,
  "recovery-completed": ({ member }, s) => `${member} is back in ${s}.`,
  "switch-completed": ({ member }, s) => `The primary of ${s} was moved to ${member}.`,
  "durability-broken": ({ member, detail }, s) => `Commits of ${s} do not wait as promised: on ${member}, ${detail}.`,
  "durability-regained": (_, s) => `Commits of ${s} wait for replicas again.`,
  "coordinator-behind-members": (_, s) => `The coordinator's storage is older than what the members of ${s} know.`,
  "coordinator-taking-over": (_, s) =>
    `A coordinator takes ${s} over. Nothing fails over until its members confirm that.`,
  "coordinator-took-over": (_, s) => `The coordinator has taken ${s} over, and is now active.`,
  "coordinator-superseded": (_, s) => `A coordinator of ${s} is no longer active, because another has taken over.`,
  "standby-changed": ({ url, to }, s) =>
    to === "removed" ? `The standby coordinator of ${s} at ${url} was removed.` : null,
  "change-undone": ({ change }, s) => `A takeover of ${s} lacked this change, which is undone: ${change}`,
  "webhook-disabled": ({ origin }, s) => `The webhook to ${origin} is disabled, and gets no more events of ${s}.`,
};

function noteText(event: KnownEvent, dataservice: string): string | null {
  const note = NOTES[event.kind] as ((event: KnownEvent, dataservice: string) => string | null) | undefined;
  return note?.(event, dataservice) ?? null;
}

export function describeStateChange({
  reason,
  isLeaseLost,
}: Extract<KnownEvent, { kind: "datasource-changed" }>): string {
  return isLeaseLost ? "its lease ran out, so its agent fenced the server" : REASON_TEXTS[reason.kind];
}

const REASON_TEXTS: Record<StateReason["kind"], string> = {
  none: "no reason is known",
  "dataserver-stopped": "its server has stopped",
  "manager-stopped": "its agent is silent",
  "manually-failed": "an operator said so",
  "manually-shunned": "an operator said so",
  "failed-over-to": "another member has replaced it",
  diverged: "it holds writes that the primary lacks",
  "needs-provision": "its data directory is incomplete",
  "identity-forked": "two agents report as this member",
  "log-lost": "its data directory is an older copy, or its log was reset",
  "not-replicating": "it does not replicate",
  "log-removed": "the primary has deleted the WAL or binary log that it needs",
  "failsafe-shun": "it reached neither the coordinator nor enough other members",
  "failover-aborted": "no member could take over",
};

/** The fields that all events about a webhook have. */
interface WebhookEventFields {
  /** The webhook's id. */
  webhook: string;
  /** The URL without its path, which may be a secret of the receiver. */
  origin: string;
}

interface WebhookChanged extends WebhookEventFields {
  kind: "webhook-created" | "webhook-deleted" | "webhook-enabled";
  by: string;
}

/** The receiver answered that it wants no more messages. */
interface WebhookDisabled extends WebhookEventFields {
  kind: "webhook-disabled";
  why: string;
}

export type WebhookEvent = WebhookChanged | WebhookDisabled;
