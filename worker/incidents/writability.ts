/**
 * Determines whether clients can write, as far as the coordinator can tell, and since when they cannot. A late poll
 * alone proves nothing. But if the WAL or binary log was growing steadily and stops at the same moment, writes have
 * stopped too. A wait for replicas is timed by the primary's agent, because waiting commits make the log grow too.
 *
 * An incident is dated back to its first symptom, or to the last write that a member has seen, and is called an upper
 * bound if clients may have written meanwhile. Time of which the coordinator can tell nothing is stated apart.
 * Spec: INCIDENT-1
 */
import { isSameStart } from "#shared/core/cluster/identity/duplicate-agents.ts";
import { isHolding } from "#shared/core/cluster/operations/switchover.ts";
import { writeRefusal } from "#shared/core/cluster/defects/refused-writes.ts";
import type { ClusterState, LiveHost } from "#shared/core/cluster/state/state.ts";
import { isMemberStream } from "#shared/domain/host-replacement.ts";
import { computeCoarsenessMs, LATE_POLL_MS, LogActivity, HANG_DETECTION_MS } from "./log-activity.ts";
import type { IncidentCause } from "./record.ts";

const COMMIT_HANG_MS = 2_000;
/** A synchronous primary is probed about this often, however rarely its agent polls. */
const PROBE_INTERVAL_MS = 1_000;

/** Why clients cannot write, and since when. The time is on the state machine's clock, `at`. */
export interface WriteBlocker {
  cause: IncidentCause;
  sinceAt: number;
  isAtMost: boolean;
}

interface Symptom {
  cause: IncidentCause;
  sinceAt: number;
  /** Whether this symptom alone proves that nobody can write. */
  isProof: boolean;
  /** The primary's agent has timed it, so the log is not needed to date it. */
  isMeasured?: boolean;
  /** Some clients may still be able to write. */
  isAtMost?: boolean;
}

export class Writability {
  log = new LogActivity();
  /** What may have blocked writes since they were last seen to be possible. */
  #suspected: WriteBlocker | null = null;
  /** The primary's last poll while clients could write. */
  #confirmedAt: number;

  /** A new instance of the coordinator knows only that writes were possible at `confirmedAt`. */
  constructor(confirmedAt: number) {
    this.#confirmedAt = confirmedAt;
    this.recordGap();
  }

  get suspected(): WriteBlocker | null {
    return this.#suspected;
  }

  get confirmedAt(): number {
    return this.#confirmedAt;
  }

  /** Records that reports are missing, so that writes may have stopped at any time since they were last confirmed. */
  recordGap(): void {
    this.#suspected ??= { cause: "agent-silent", sinceAt: this.#confirmedAt, isAtMost: true };
  }

  evaluate(before: ClusterState, state: ClusterState): WriteBlocker | "writable" | "unknown" {
    const { phase, durability } = state.durable;
    const { at, hosts, originAt } = state.live;
    if (originAt !== before.live.originAt) this.#restartClock(originAt - before.live.originAt);
    const closed = findClosedCause(state);
    const isAnyReporting = listMemberHosts(state).some((host) => isOnTime(state, host));
    const primary = "primary" in phase ? phase.primary : null;
    const symptom =
      primary === null || !isAnyReporting
        ? null
        : (findPrimarySymptom(state, primary) ?? findReplicaSymptom(state, primary));
    const polled = listMemberHosts(state).find(({ poll }) => poll !== before.live.hosts[poll.host]?.poll);
    // A synchronous primary's log also grows from commits that still wait for acknowledgement. Only its replicas' logs
    // show what was acknowledged.
    const trustsPrimary =
      durability !== "sync" ||
      polled?.poll.server?.sync?.k === 0 ||
      (symptom?.cause === "commits-wait" && !symptom.isMeasured);
    // A primary that has closed can be ahead of a replica that reported first, which is no growth.
    const isOpen = polled?.poll.server?.phase === "open";
    if (polled && (polled.poll.host === primary ? trustsPrimary && isOpen : isFollowing(polled, primary)))
      this.log.recordPoll(state, polled, before.live.hosts[polled.poll.host]);
    const isLate = (polled && isDisturbed(before, state, polled)) || isRouterLate(state);
    const disturbance = closed ?? symptom?.cause ?? (isLate ? "disturbed" : null);
    if (disturbance !== null) this.log.recordDisturbance(at, disturbance);

    // An agent polls at once when its server dies, but a refusal of writes waits for its next poll.
    const isFoundLate = symptom?.cause === "writes-refused" && computeCoarsenessMs(state) > 0;
    if (!isAnyReporting || isFoundLate || (polled && couldNotReport(before, polled))) this.recordGap();
    const since = { sinceAt: at, isAtMost: false, ...this.#suspected };
    // An incident that begins here had no proof before, so clients may have written since an earlier symptom.
    if (closed !== null)
      return { ...since, cause: closed, isAtMost: since.isAtMost || at - since.sinceAt > LATE_POLL_MS };
    if (!isAnyReporting) return "unknown";
    if (symptom?.isMeasured)
      return (this.#suspected = { cause: symptom.cause, sinceAt: symptom.sinceAt, isAtMost: false });
    if (symptom) return this.#evaluateSymptom(state, symptom, since);
    this.#suspected = null;
    this.#confirmedAt = hosts[primary ?? ""]?.handledAt ?? at;
    return "writable";
  }

  /** After a coordinator takeover, the clock `at` starts from 0 again. A suspicion outlasts that. */
  #restartClock(elapsedMs: number): void {
    this.log = new LogActivity();
    this.#confirmedAt -= elapsedMs;
    if (this.#suspected) this.#suspected = { ...this.#suspected, sinceAt: this.#suspected.sinceAt - elapsedMs };
    this.recordGap();
  }

  #evaluateSymptom(
    state: ClusterState,
    { cause, sinceAt, isProof, isAtMost: isUpperBound = false }: Symptom,
    since: Omit<WriteBlocker, "cause">,
  ): WriteBlocker | "writable" | "unknown" {
    const { growth, wasSteady } = this.log;
    const isGrowing = state.live.at - growth.seenAt <= maxPollGapMs(state);
    const coarsenessMs = computeCoarsenessMs(state);
    const isDated = wasSteady && growth.isExact && growth.toAt >= sinceAt - HANG_DETECTION_MS - coarsenessMs;
    const earliestAt = Math.max(growth.toAt, Math.min(sinceAt, since.sinceAt));
    // A primary that does not report may still serve its clients, unless its commits wait for replicas.
    const isSilent = cause === "agent-silent" || cause === "unresponsive";
    const isAtMost = isSilent ? !isDated || state.durable.durability !== "sync" : !isDated && since.isAtMost;
    const isEnded = isProof && (cause === "server-died" || cause === "commits-wait" || cause === "writes-refused");
    const isDatedByLog = isDated && !(isEnded && isGrowing);
    const isCoarse = coarsenessMs > 0 && (isDatedByLog || since.isAtMost || (cause === "commits-wait" && !isProof));
    const datedAt = isDatedByLog ? growth.toAt : earliestAt;
    this.#suspected = { cause, sinceAt: datedAt, isAtMost: isAtMost || isUpperBound || isCoarse };
    if (isGrowing && !isEnded) return wasSteady && growth.fromAt >= sinceAt ? "writable" : "unknown";
    return isProof || isDated ? this.#suspected : "unknown";
  }
}

/**
 * Returns "switch" while a switch makes clients wait. Otherwise returns why no primary accepts writes, or null if one
 * does.
 */
function findClosedCause(state: ClusterState): IncidentCause | null {
  const { phase, plan } = state.durable;
  if (plan?.kind === "switch" && isHolding(plan.step) && !isOpenOn(state, plan.target)) return "switch";
  if (phase.kind === "reigning" && phase.opened) return null;
  return "cause" in phase ? phase.cause : "no-primary";
}

function isFollowing({ poll }: LiveHost, primary: string | null): boolean {
  const receiver = poll.server?.receiver;
  return receiver !== undefined && "upstream" in receiver && primary !== null && receiver.upstream === primary;
}

/** Whether the agent could not report for a while, so that what this poll shows may have begun earlier. */
function couldNotReport(before: ClusterState, { poll }: LiveHost): boolean {
  const previous = before.live.hosts[poll.host];
  return poll.unansweredMs !== undefined || (previous !== undefined && !isSameStart(previous.poll, poll));
}

/** Whether this poll shows that its host was paused, or that packets were lost. */
function isDisturbed(before: ClusterState, state: ClusterState, { poll, handledAt }: LiveHost): boolean {
  const previous = before.live.hosts[poll.host];
  const dueMs = Math.max(state.durable.settings.pollMs, previous?.reply?.nextPollMs ?? 0);
  const isLate = previous !== undefined && handledAt - previous.handledAt > dueMs + LATE_POLL_MS / 2;
  return isLate || poll.unansweredMs !== undefined || poll.server?.health.upstreamWaitMs !== undefined;
}

/** Whether a router has just fallen silent. If the log stops growing then, its clients were the ones that wrote. */
function isRouterLate(state: ClusterState): boolean {
  const { at, hosts } = state.live;
  return Object.values(hosts).some(
    (host) => !host.poll.server && !isOnTime(state, host) && at - host.handledAt < state.durable.settings.silentMs,
  );
}

function findPrimarySymptom(state: ClusterState, primary: string): Symptom | null {
  const { at, hosts } = state.live;
  const host = hosts[primary];
  const server = host?.poll.server;
  if (!host || !server || !isOnTime(state, host))
    return { cause: "agent-silent", sinceAt: host?.handledAt ?? at, isProof: false };
  const { commitWaitMs, acceptWaitMs, ackWaitMs, noSpaceMs, troubles } = server.health;
  if (server.report.state === "stopped") return { cause: "server-died", sinceAt: host.handledAt, isProof: true };
  // A coordinator that is taking over ends no reign, so it can hear of a primary that has already closed.
  if (server.phase === "fencing" || server.phase === "closed")
    return { cause: "no-primary", sinceAt: host.handledAt, isProof: true };
  const refusal = writeRefusal(state, primary);
  if (refusal) return { cause: "writes-refused", sinceAt: refusal.seenAt, isProof: true, isAtMost: !refusal.isTotal };
  // A smart shutdown refuses new clients, while the sessions that it waits for can still write.
  if (troubles.some(({ code, names }) => code === "server-stopping" && names?.length))
    return { cause: "writes-refused", sinceAt: host.handledAt, isProof: true, isAtMost: true };
  const waits = [
    ["disk-full", noSpaceMs],
    ["commit-stalled", commitWaitMs],
    ["not-accepting", acceptWaitMs],
  ] as const;
  const [cause, ms] = waits.find(([, each]) => each) ?? [];
  if (cause && ms) return { cause, sinceAt: host.handledAt - ms, isProof: (commitWaitMs ?? 0) >= COMMIT_HANG_MS };
  // The agent's timer starts at the first probe that sees the wait, on average half an interval late. The end is seen up
  // to one interval late too, so adding a whole interval here could overstate the wait by two.
  if (ackWaitMs)
    return {
      cause: "commits-wait",
      sinceAt: host.handledAt - ackWaitMs - PROBE_INTERVAL_MS / 2,
      isProof: true,
      isMeasured: true,
    };
  return server.report.state === "running"
    ? null
    : { cause: "unresponsive", sinceAt: host.unanswered?.from ?? at, isProof: false };
}

/**
 * Returns a symptom if fewer synchronous replicas are seen to stream than commits need. It is not proof while enough
 * replicas may still be streaming: one whose agent is silent may still acknowledge commits.
 */
function findReplicaSymptom(state: ClusterState, primary: string): Symptom | null {
  const { at, hosts } = state.live;
  const { k = 0, members: streams = [] } = hosts[primary]?.poll.server?.sync ?? {};
  const possible = streams
    .map((stream) => Object.values(hosts).find(({ poll }) => isMemberStream(stream, poll.host)))
    .filter((host) => {
      const { receiver, report } = host?.poll.server ?? {};
      return (
        !receiver ||
        report?.state === "unresponsive" ||
        (receiver.state === "streaming" && receiver.upstream === primary)
      );
    });
  // A replica that hears no replies slows its polls down. The primary reports it if commits wait for that replica.
  const isHeard = (host: LiveHost): boolean =>
    isOnTime(state, host) ||
    (host.poll.unansweredMs !== undefined && at - host.handledAt < state.durable.settings.silentMs);
  const seen = possible.filter((host) => host && isHeard(host) && host.poll.server?.report.state === "running");
  if (seen.length >= k) return null;
  const isProof = possible.length < k;
  return {
    cause: "commits-wait",
    sinceAt: isProof ? at : Math.max(...possible.map((host) => host?.handledAt ?? at)),
    isProof,
  };
}

function isOpenOn({ durable: { phase } }: ClusterState, member: string): boolean {
  return phase.kind === "reigning" && phase.opened && phase.primary === member;
}

function listMemberHosts({ live }: ClusterState): LiveHost[] {
  return Object.values(live.hosts).filter(({ poll }) => poll.server);
}

function isOnTime(state: ClusterState, { handledAt, reply, poll }: LiveHost): boolean {
  // An agent that hears no replies waits for each one to time out before it polls again.
  const timeoutMs = poll.unansweredMs === undefined ? 0 : state.durable.settings.pollTimeoutMs;
  const gapMs = Math.max(maxPollGapMs(state), (reply?.nextPollMs ?? 0) + LATE_POLL_MS);
  return state.live.at - handledAt <= gapMs + timeoutMs;
}

export function maxPollGapMs({ durable }: ClusterState): number {
  return durable.settings.pollMs + LATE_POLL_MS;
}
