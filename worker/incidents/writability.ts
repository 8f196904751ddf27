/**
 * Whether clients can write, as far as the coordinator can tell, and since when they cannot. An agent that is late proves nothing.
 * But if the WAL or binary log has grown steadily, and stops growing just then, writes have stopped too.
 * Spec: INCIDENT-1
 */
import { isHolding } from "#shared/core/cluster/operations/switchover.ts";
import type { ClusterState, LiveHost } from "#shared/core/cluster/state.ts";
import type { Cause } from "./record.ts";

/** A poll is late, and a log has stopped, this long after its time. */
const LATE_MS = 1_000;
/** A log that has grown for so long is that of a busy server. */
const STEADY_MS = 2_500;
/** An agent notices a commit that hangs within this time. */
const NOTICE_MS = 4_000;
const HANGING_MS = 2_000;

/** Times are in `at`. */
export interface Obstacle {
  cause: Cause;
  sinceAt: number;
  isAtMost: boolean;
}

interface Symptom {
  cause: Cause;
  sinceAt: number;
  /** Whether it means by itself that nobody can write. */
  isProof: boolean;
}

export class Writability {
  /** The last run of polls that all found the log longer. */
  #growth = { fromAt: -Infinity, toAt: -Infinity, seenAt: -Infinity };
  /** Since writes were last seen to be possible. */
  #suspected: Obstacle | null = null;

  /** After a takeover `at` counts from 0 again. */
  moveOrigin(byMs: number): void {
    for (const key of ["fromAt", "toAt", "seenAt"] as const) this.#growth[key] -= byMs;
    if (this.#suspected) this.#suspected.sinceAt -= byMs;
  }

  /** The coordinator has heard nobody since then. */
  noteGap(fromAt: number): void {
    this.#growth.fromAt = Infinity;
    this.#suspected ??= { cause: "no-primary", sinceAt: fromAt, isAtMost: true };
  }

  judge(state: ClusterState): Obstacle | "writable" | "unknown" {
    const { phase, plan, durability } = state.durable;
    const { at } = state.live;
    const since = { sinceAt: at, isAtMost: false, ...this.#suspected };
    if (plan?.kind === "switch" && isHolding(plan.step) && !isOpenOn(state, plan.target))
      return { ...since, cause: "switch" };
    if (phase.kind !== "reigning" || !phase.opened)
      return { ...since, cause: "cause" in phase ? phase.cause : "no-primary" };
    if (!members(state).some((host) => isOnTime(state, host))) return "unknown";
    const symptom = primarySymptom(state, phase.primary) ?? replicasSymptom(state, phase.primary);
    this.#noteGrowth(state, phase.primary, durability !== "sync" || symptom?.cause === "commits-wait");
    const { fromAt, toAt, seenAt } = this.#growth;
    const [wasSteady, isGrowing] = [toAt - fromAt >= STEADY_MS, at - seenAt <= pauseMs(state)];
    if (!symptom) {
      this.#suspected = null;
      return "writable";
    }
    const { cause } = symptom;
    const isDated = wasSteady && toAt >= symptom.sinceAt - NOTICE_MS;
    const earliestAt = Math.max(toAt, Math.min(symptom.sinceAt, since.sinceAt));
    // A primary that nobody hears may serve its clients, unless its commits wait for replicas.
    const isUnheard = cause === "agent-silent" || cause === "unresponsive";
    const isAtMost = isUnheard ? !isDated || durability !== "sync" : !isDated && since.isAtMost;
    const isEnded = symptom.isProof && (cause === "server-died" || cause === "commits-wait");
    this.#suspected = { cause, sinceAt: isDated && !(isEnded && isGrowing) ? toAt : earliestAt, isAtMost };
    if (isGrowing && !isEnded) return wasSteady && fromAt >= symptom.sinceAt ? "writable" : "unknown";
    return symptom.isProof || isDated ? this.#suspected : "unknown";
  }

  /** By the replicas; also by the primary if its commits need none, or too few of them are heard. */
  #noteGrowth(state: ClusterState, primary: string, trustsPrimary: boolean): void {
    for (const { poll, received } of members(state)) {
      if (!received || received.at <= this.#growth.seenAt || (poll.host === primary && !trustsPrimary)) continue;
      const { after, at } = received;
      const isPrompt = at - after <= pauseMs(state);
      const toAt = Math.max(this.#growth.toAt, isPrompt ? (after + at) / 2 : after);
      const isContinued = at - this.#growth.seenAt <= pauseMs(state);
      if (isPrompt)
        this.#growth = { fromAt: isContinued ? Math.min(this.#growth.fromAt, toAt) : toAt, toAt, seenAt: at };
    }
  }
}

function primarySymptom(state: ClusterState, primary: string): Symptom | null {
  const { at, hosts } = state.live;
  const host = hosts[primary];
  const server = host?.poll.server;
  if (!host || !server || !isOnTime(state, host))
    return { cause: "agent-silent", sinceAt: host?.handledAt ?? at, isProof: false };
  const { commitWaitMs, acceptWaitMs, noSpaceMs } = server.health;
  if (server.report.state === "stopped") return { cause: "server-died", sinceAt: host.handledAt, isProof: true };
  if (server.phase === "fencing") return { cause: "no-primary", sinceAt: host.handledAt, isProof: true };
  const waits = [
    ["disk-full", noSpaceMs],
    ["commit-stalled", commitWaitMs],
    ["not-accepting", acceptWaitMs],
  ] as const;
  const [cause, ms] = waits.find(([, each]) => each) ?? [];
  if (cause && ms) return { cause, sinceAt: host.handledAt - ms, isProof: (commitWaitMs ?? 0) >= HANGING_MS };
  return server.report.state === "running"
    ? null
    : { cause: "unresponsive", sinceAt: host.unanswered?.from ?? at, isProof: false };
}

/** A replica whose agent is silent may still acknowledge commits. */
function replicasSymptom(state: ClusterState, primary: string): Symptom | null {
  const { at, hosts } = state.live;
  const { k = 0, members: names = [] } = hosts[primary]?.poll.server?.sync ?? {};
  const possible = names
    .map((name) => hosts[name])
    .filter((host) => {
      const { receiver, report } = host?.poll.server ?? {};
      return (
        !receiver ||
        report?.state === "unresponsive" ||
        (receiver.state === "streaming" && receiver.upstream === primary)
      );
    });
  const seen = possible.filter((host) => host && isOnTime(state, host) && host.poll.server?.report.state === "running");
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

function members({ live }: ClusterState): LiveHost[] {
  return Object.values(live.hosts).filter(({ poll }) => poll.server);
}

function isOnTime(state: ClusterState, { handledAt, reply }: LiveHost): boolean {
  return state.live.at - handledAt <= Math.max(pauseMs(state), (reply?.nextPollMs ?? 0) + LATE_MS);
}

function pauseMs({ durable }: ClusterState): number {
  return durable.settings.pollMs + LATE_MS;
}
