/**
 * Adds the facts from each step of the state machine to an incident's record, even long after the incident has ended.
 * These functions mutate the record.
 */
import { getMemberEngine } from "#shared/core/cluster/members/engines.ts";
import type { FailoverCause, LogEvent } from "#shared/core/cluster/state/events.ts";
import { isLogReset } from "#shared/core/cluster/identity/lost-log.ts";
import { writeRefusal } from "#shared/core/cluster/defects/refused-writes.ts";
import type { ClusterState, ClusterStep } from "#shared/core/cluster/state/state.ts";
import { hasReached } from "#shared/domain/position.ts";
import { eventText } from "../object/events.ts";
import { findUnreplicated, hasFilters, recordSuccessor } from "./doubts.ts";
import { computeCoarsenessMs } from "./log-activity.ts";
import type { IncidentRecord, Span } from "./record.ts";
import type { WriteBlocker } from "./writability.ts";

const MAX_TIMELINE_STEPS = 40;
/** Polls reveal when a log grew only to within this margin. */
const TIMING_MARGIN_MS = 1_200;
/** The events that appear in the timeline. Their texts contain nothing that a client has sent. */
const TIMELINE_EVENT_KINDS: ReadonlySet<LogEvent["kind"]> = new Set([
  "operator-command",
  "sessions-purged",
  "primary-suspected",
  "suspicion-over",
  "primary-fencing",
  "promise-missing",
  "promises-outstanding",
  "connectors-awaited",
  "failover-held-back",
  "members-awaited",
  "read-quorum-awaited",
  "read-quorum-overridden",
  "tail-salvaged",
  "tail-lost",
  "candidate-chosen",
  "failover-aborted",
  "switch-rolled-back",
  "sync-degraded",
  "coordinator-took-over",
  "primary-opened",
]);
const UNINFORMATIVE_CAUSES: ReadonlySet<FailoverCause> = new Set(["retry", "switch-undone", "operator-asserted"]);
const PROOF_TEXTS: Record<string, string> = {
  released: "its agent confirms that",
  expired: "its lease has expired",
  revoked: "too few replicas acknowledge its commits",
  asserted: "an operator vouches for that",
};

/** Converts a time of the state machine's clock. */
export function toWallTime(at: number, { live }: ClusterState): number {
  return Math.round(live.wallMs - (live.at - at));
}

/**
 * Creates the record of a new incident. `last` is the state at the primary's last poll while clients could write, or
 * else the earliest state that this coordinator has.
 */
export function beginRecord(
  id: number,
  { cause, sinceAt, isAtMost }: WriteBlocker,
  last: ClusterState,
  now: ClusterState,
): IncidentRecord {
  const { reigns } = last.durable;
  const { member = "", epoch = 0, mintedWallMs = 0 } = reigns.findLast(({ opened }) => opened) ?? {};
  const { place, startedWallMs = 0 } = last.durable.identities[member] ?? {};
  const hosts = Object.values(last.live.hosts);
  const marginMs = computeReportAgeMs(last);
  const fresh = hosts.flatMap(({ poll, replay }) =>
    replay?.epoch === epoch && replay.freshAt !== null
      ? [[poll.host, toWallTime(replay.freshAt, last) - marginMs] as const]
      : [],
  );
  const targets = hosts.flatMap(({ poll }) => poll.connector?.targets ?? []).filter((each) => each.member === member);
  return {
    id,
    fromWallMs: toWallTime(sinceAt, now),
    toWallMs: null,
    isAtMost,
    cause,
    member,
    epoch,
    engine: getMemberEngine(last, member),
    successor: null,
    fencedWallMs: null,
    freshWallMs: Object.fromEntries(fresh),
    safeWallMs: mintedWallMs,
    assurance: null,
    doubts: [],
    bootId: parseBootId(place),
    ...(startedWallMs > toWallTime(sinceAt, now) && { isBootUnknown: true }),
    ...(hasFilters(last, member) && { filteredOn: member }),
    ...findUnreplicated(last, member),
    sessions: { open: targets.reduce((sum, { active }) => sum + active, 0) },
    timeline: [],
  };
}

/** The position in a poll comes from the probe before it, so it can be older than the poll by this much. */
function computeReportAgeMs({ durable: { settings } }: ClusterState): number {
  return settings.pollMs + settings.pollTimeoutMs;
}

/**
 * Records which replicas have the position that was stored with the primary's lease. A restarted coordinator knows
 * nothing else about how current they were, and would put all writes of the epoch in doubt.
 */
export function recordLeasedPosition(record: IncidentRecord, state: ClusterState): void {
  const { lease, live } = state;
  if (lease?.epoch !== record.epoch || !lease.position || lease.grantedWallMs === 0) return;
  for (const [name, { poll }] of Object.entries(live.hosts))
    if (name !== record.member && poll.server?.position && hasReached(poll.server.position, lease.position))
      record.freshWallMs[name] ??= lease.grantedWallMs - computeReportAgeMs(state);
}

/** Adds the events of this step to the incident that is in progress. */
export function recordEvents(record: IncidentRecord, { state, events }: ClusterStep): void {
  const { wallMs } = state.live;
  const add = (text: string): void => addStep(record, wallMs, text);
  if (state.durable.epoch === record.epoch) Object.assign(record, findUnreplicated(state, record.member));
  for (const event of events) {
    if (TIMELINE_EVENT_KINDS.has(event.kind)) add(eventText(event));
    if (event.kind === "primary-opened") record.successor = event.member;
    if (event.kind === "sessions-purged") record.sessions.terminated = event.count;
    if (event.kind === "reign-ended") {
      [record.fencedWallMs, record.successor] = [wallMs, null];
      if (event.epoch === record.epoch && event.cause === "found-in-recovery") record.found = "read-only";
      add(`${event.member} can no longer write: ${PROOF_TEXTS[event.proof] ?? event.proof}.`);
    }
    const cause = findNamedCause(event, state);
    // It replaces the incident's own cause, which was only derived from the first symptom.
    if (cause && "epoch" in event && event.epoch === record.epoch && !UNINFORMATIVE_CAUSES.has(cause)) {
      if (record.cause === "commits-wait") add("Before this failure, commits had waited for a replica.");
      record.cause = cause;
    }
    if (event.kind === "upgrade-progress" && event.news === "converting") record.cause = "switch-of-upgrade";
    if (event.kind === "primary-fencing" && event.epoch === record.epoch) record.isFencedByOrder = true;
    if (event.kind === "epoch-minted") recordSuccessor(record, event, { state, events });
    if (event.kind === "promise-missing" && event.epoch === record.epoch) record.missingPromise = event.detail;
  }
  if (state.live.hosts[record.member]?.poll.server?.health.noSpaceMs) record.wasDiskFull = true;
  const refusal = writeRefusal(state, record.member);
  if (refusal) record.refusal ??= refusal.detail;
}

/** Returns why the primary has failed, if the state machine says so with this event. */
function findNamedCause(event: LogEvent, { durable: { phase } }: ClusterState): FailoverCause | null {
  if (event.kind === "failover-started" || event.kind === "primary-fencing") return event.cause;
  // No failover starts in these two cases.
  if (event.kind === "reign-ended" && phase.kind === "vacant") return phase.cause;
  return event.kind === "electorate-empty" ? "agent-silent" : null;
}

/**
 * Moves the incident's start forward to the last write that a member reports. This applies only if the start is an
 * estimate, as it is after a coordinator outage.
 */
export function recordLastWrite(record: IncidentRecord, state: ClusterState): void {
  const { durable, live } = state;
  const { poll, sentAt = 0 } = Object.values(live.hosts).find(({ handledAt }) => handledAt === live.at) ?? {};
  if (!poll || !record.isAtMost) return;
  const stoppedWallMs = toWallTime(live.at - (poll.outageMs ?? Infinity), state);
  if (poll.host === record.member && stoppedWallMs > record.fromWallMs) moveStart(record, stoppedWallMs);
  if (poll.logGrewMsAgo === undefined || poll.epochSeen > record.epoch) return;
  // The growth is dated by the probe that saw it, which can be a poll interval later.
  const wallMs = toWallTime(sentAt - poll.logGrewMsAgo - computeCoarsenessMs(state), state);
  if (poll.host === record.member) record.logEndWallMs = wallMs;
  // A synchronous primary's log also grows from commits that still wait for acknowledgement, so its growth does not
  // prove that clients could write.
  if (poll.host === record.member && durable.durability === "sync") return;
  // A replica that was away receives old log when it returns.
  const hasRestarted = (durable.identities[poll.host]?.startedWallMs ?? 0) > record.fromWallMs;
  if (hasRestarted || wallMs > (record.logEndWallMs ?? Infinity) + TIMING_MARGIN_MS) return;
  if (wallMs > record.fromWallMs) moveStart(record, wallMs);
}

/**
 * Extends a finished incident to cover the time in which the log did not grow. Clients may have been able to write
 * during part of that time.
 */
export function widenRecord(record: IncidentRecord, { fromWallMs, toWallMs }: Span): void {
  const endWallMs = record.toWallMs ?? toWallMs;
  const isPlanned = /^(?:switch|operator)/.test(record.cause);
  if (!isPlanned && record.fromWallMs - fromWallMs > TIMING_MARGIN_MS) {
    moveStart(record, fromWallMs);
    record.isAtMost = true;
  }
  if (toWallMs - endWallMs <= TIMING_MARGIN_MS) return;
  addStep(record, endWallMs, "The primary is ready, but its log does not grow yet.");
  [record.toWallMs, record.isAtMost] = [toWallMs, true];
}

export function moveStart(record: IncidentRecord, wallMs: number): void {
  for (const step of record.timeline) step.atMs = Math.max(0, step.atMs + record.fromWallMs - wallMs);
  record.fromWallMs = wallMs;
}

export function addStep({ timeline, fromWallMs }: IncidentRecord, wallMs: number, text: string): void {
  if (timeline.at(-1)?.text === text) return;
  timeline.push({ atMs: Math.max(timeline.at(-1)?.atMs ?? 0, wallMs - fromWallMs), text });
  if (timeline.length > MAX_TIMELINE_STEPS)
    timeline.splice(MAX_TIMELINE_STEPS / 2, 2, {
      atMs: timeline[MAX_TIMELINE_STEPS / 2]?.atMs ?? 0,
      text: "(More is in the events.)",
    });
}

export function endRecord(record: IncidentRecord, { durable: { reigns }, live: { wallMs } }: ClusterState): void {
  const { member = record.member, epoch = record.epoch } = reigns.findLast(({ opened }) => opened) ?? {};
  record.toWallMs = Math.max(record.fromWallMs, wallMs);
  record.successor = member;
  if (epoch !== record.epoch) record.fencedWallMs ??= wallMs;
}

/**
 * Records what the old primary's agent reports about the cause. That report may arrive hours later. Spec: INCIDENT-3
 */
export function recordEvidence(record: IncidentRecord, { state: { live }, events }: ClusterStep): void {
  if (events.some((event) => event.kind === "host-replaced" && event.host === record.member)) record.wasReplaced = true;
  const host = live.hosts[record.member];
  if (record.wasReplaced || host?.handledAt !== live.at) return;
  const { serverExit, place, released, releaseCause } = host.poll;
  // A standby that has just taken over can learn from another member that the reign has ended, but not why.
  const isExplained = releaseCause === "server-died" || releaseCause === "lease-lost";
  if (record.cause === "release-unexplained" && released === record.epoch && isExplained) record.cause = releaseCause;
  if (serverExit?.epoch === record.epoch && record.fencedWallMs !== null) record.exit = serverExit;
  if (record.cause === "log-lost" && isLogReset({ live }, record.member)) record.found = "log-reset";
  if (record.bootId !== null && (parseBootId(place) ?? record.bootId) !== record.bootId) record.hasRebooted = true;
  const isNewAgent = events.some((event) => event.kind === "agent-started" && event.host === record.member);
  if (record.bootId !== null && isNewAgent) record.hasAgentRestarted = true;
  // An agent that has been away finds its lease expired, but that was not the cause.
  if (record.cause === "lease-lost" && (record.hasRebooted || record.hasAgentRestarted)) record.cause = "agent-silent";
  if (record.toWallMs !== null) record.bootId = null;
}

function parseBootId(place: string | null | undefined): string | null {
  return place?.split("/")[0] ?? null;
}
