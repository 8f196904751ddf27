/**
 * Turns events into sentences, for receivers that show text to people. Events that need no attention have none.
 *
 * An outage begins when the primary fails, and ends when a primary accepts writes again. All messages in between belong to
 * the same outage, however many failovers are tried, and no message is repeated.
 */
import type { LogEvent } from "#shared/core/cluster/events.ts";
import { isSetByOperator, type StateReason } from "#shared/domain/datasource.ts";

/** An outage that was reported to a webhook, and is not over. */
export interface Outage {
  /** The number of the event that began it. */
  since: number;
  /** The last message about it. */
  lastText: string;
}

export interface News {
  text: string;
  /** The outage that the message belongs to; null if it belongs to none. */
  outage: { since: number; isOver: boolean } | null;
}

export interface Happening {
  /** The event's number. */
  id: number;
  event: { kind: string };
  dataservice: string;
}

/** The message for an event, and the outage that is open after it. `outage` is the one that was open before. */
export function newsOf({ id, event, dataservice }: Happening, outage: Outage | null): [News | null, Outage | null] {
  // Events of other kinds match no case below.
  const happened = event as KnownEvent;
  if (happened.kind === "primary-opened") {
    if (outage === null) return [null, null];
    const text = `${dataservice} accepts writes again: ${happened.member} is the primary.`;
    return [{ text, outage: { since: outage.since, isOver: true } }, null];
  }
  const harm = outageText(happened, dataservice);
  if (harm === null) {
    const text = noteText(happened, dataservice);
    return [text === null ? null : { text, outage: null }, outage];
  }
  if (outage?.lastText === harm) return [null, outage];
  const since = outage?.since ?? id;
  return [
    { text: harm, outage: { since, isOver: false } },
    { since, lastText: harm },
  ];
}

/** The message if the event begins or continues an outage; else null. */
function outageText(event: KnownEvent, dataservice: string): string | null {
  if (event.kind === "failover-aborted") {
    return `${dataservice} accepts no writes: nobody could take over from ${event.deposed} (${event.code}).`;
  }
  if (event.kind !== "datasource-changed" || event.role !== "primary" || event.from !== "online") return null;
  const hasFailed = event.to === "failed" || event.to === "shunned";
  // It is no outage if an operator excluded the primary, or if another one has replaced it already.
  if (!hasFailed || isSetByOperator(event.reason) || event.reason.kind === "failed-over-to") return null;
  return `${event.member}, the primary of ${dataservice}, has failed: ${WHY[event.reason.kind]}.`;
}

type KnownEvent = LogEvent | WebhookEvent;
type Notes = {
  [K in KnownEvent["kind"]]?: (event: Extract<KnownEvent, { kind: K }>, dataservice: string) => string | null;
};

/** The messages about everything else that needs attention. */
const NOTES: Notes = {
  "datasource-changed": ({ member, role, to, reason }, s) =>
    role === "replica" && to === "failed" && !isSetByOperator(reason)
      ? `${member}, a replica of ${s}, has failed: ${WHY[reason.kind]}.`
      : null,
  "recovery-rebuilding": ({ member }, s) => `${member} of ${s} is being rebuilt. What only it has is saved first.`,
  "provision-started": ({ member, source, fromBackup }, s) =>
    `${member} of ${s} is being rebuilt ${fromBackup ? "from a backup" : `as a copy of ${source}`}.`,
  "backup-failed": ({ member, code }, s) =>
    code === "cancelled" ? null : `A backup of ${s} on ${member} has failed (${code}): \`backups\` says why.`,
  "writes-lost": ({ member }, s) =>
    `${s} lacks writes of ${member} that clients may have seen committed. They stay saved on its host at least until you type \`datasource ${member} acknowledge\`.`,
  "recovery-completed": ({ member }, s) => `${member} is back in ${s}.`,
  "switch-completed": ({ member }, s) => `The primary of ${s} was moved to ${member}.`,
  "possible-loss": ({ member, bytes, unit = "bytes", isUnacknowledged }, s) =>
    isUnacknowledged
      ? null
      : `${member} lacks ${bytes} ${unit} written by the last primary of ${s}: writes may be lost.`,
  "sync-degraded": ({ available, k, onLoss }, s) =>
    `Only ${available} instead of ${k} replicas acknowledge the commits of ${s}.${onLoss === "block" ? " Commits wait." : ""}`,
  "durability-broken": ({ member, detail }, s) => `Commits of ${s} do not wait as promised: on ${member}, ${detail}.`,
  "durability-regained": (_, s) => `Commits of ${s} wait for replicas again.`,
  "commits-unprotected": ({ member, deposed }, s) =>
    `${member} may lack commits of ${s} that ${deposed} has acknowledged without waiting for a replica.`,
  "durability-unobserved": ({ member, deposed, forMs }, s) =>
    `${deposed} did not answer its agent for ${Math.round(forMs / 1_000)} s. If its commits stopped waiting for replicas in that time, ${member} may lack commits of ${s}.`,
  "coordinator-behind-members": (_, s) => `The coordinator's storage is older than what the members of ${s} know.`,
  "coordinator-taking-over": (_, s) =>
    `A coordinator takes ${s} over. Nothing fails over until its members confirm that.`,
  "coordinator-took-over": (_, s) => `The coordinator has taken ${s} over, and decides.`,
  "coordinator-superseded": (_, s) => `A coordinator of ${s} has stopped deciding, because another has taken over.`,
  "standby-changed": ({ url, to }, s) => `The standby coordinator of ${s} at ${url} ${STANDBY_NEWS[to]}.`,
  "webhook-disabled": ({ origin }, s) => `The webhook to ${origin} is disabled, and gets no more events of ${s}.`,
};

export const STANDBY_NEWS = { current: "has a current copy", missing: "has no current copy", removed: "was removed" };

function noteText(event: KnownEvent, dataservice: string): string | null {
  const note = NOTES[event.kind] as ((event: KnownEvent, dataservice: string) => string | null) | undefined;
  return note?.(event, dataservice) ?? null;
}

export const WHY: Record<StateReason["kind"], string> = {
  none: "no reason is known",
  "dataserver-stopped": "its server has stopped",
  "manager-stopped": "its agent is silent",
  "manually-failed": "an operator said so",
  "manually-shunned": "an operator said so",
  "failed-over-to": "another member has replaced it",
  diverged: "it holds writes that the primary lacks",
  "needs-provision": "its data directory is incomplete",
  "identity-forked": "two agents speak for it",
  "log-lost": "its data directory is an older copy",
  "not-replicating": "it does not replicate",
  "log-removed": "the primary has deleted the WAL or binary log that it needs",
  "failsafe-shun": "it reached neither the coordinator nor enough other members",
  "failover-aborted": "nobody could take over",
};

/** The event log's entries about webhooks. */
interface AboutWebhook {
  /** The webhook's id. */
  webhook: string;
  /** The URL without its path, which may be a secret of the receiver. */
  origin: string;
}

interface WebhookChanged extends AboutWebhook {
  kind: "webhook-created" | "webhook-deleted" | "webhook-enabled";
  by: string;
}

/** The receiver answered that it wants no more messages. */
interface WebhookDisabled extends AboutWebhook {
  kind: "webhook-disabled";
  why: string;
}

export type WebhookEvent = WebhookChanged | WebhookDisabled;
