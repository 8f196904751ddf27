/**
 * Measures how late each host's polls arrive, and stores the host's longest silence of each day. A late poll alone
 * proves nothing, because the coordinator may have been down, or its clock may have been set. So a silence counts only
 * if the host's own clocks show it, or if another host polled on time throughout.
 *
 * A network that fails for all hosts looks like the coordinator's absence, and is not counted. Neither is a cut during
 * which the coordinator restarts, or a new start of the agent. The silences are stored beside the state, without
 * changing its version, also while the dataservice is only watched. Spec: SETTING-6
 */
import { isSameStart } from "#shared/core/cluster/identity/duplicate-agents.ts";
import type { ClusterState, ClusterStep, LiveHost, ClusterRequest } from "#shared/core/cluster/state/state.ts";
import type { Poll } from "#shared/domain/messages.ts";
import type { HostName } from "#shared/domain/names.ts";
import { toleranceMs } from "#shared/domain/timing.ts";
import {
  DAY_MS,
  MAX_SILENCE_MS,
  type Silence,
  SILENCES_KEPT_MS,
  type Tolerance,
  evaluateTolerance,
} from "#shared/domain/tolerance.ts";
import type { Store, StoredSilences } from "./store.ts";

/**
 * A silence with a lost poll counts only if it is longer than this. A single lost poll can be the fault of either the
 * host or the coordinator, and the next poll follows within this time. Spec: SETTING-6
 */
const LOST_POLL_MS = 2_000;

export class Silences {
  readonly #store: Store;
  readonly #transaction: (change: () => void) => void;
  #stored: Map<HostName, StoredSilences>;
  /**
   * Since when all polls of a host have arrived on time, on the state machine's clock. A host is missing here while its
   * polls are refused.
   */
  readonly #onTimeSince = new Map<HostName, number>();

  constructor(store: Store, transaction: (change: () => void) => void) {
    this.#store = store;
    this.#transaction = transaction;
    this.#stored = store.silences();
  }

  /** Call this after the storage was replaced by a copy. */
  reload(): void {
    this.#stored = this.#store.silences();
    this.#onTimeSince.clear();
  }

  /** A poll causes a write only if it is the host's first, or ends the host's longest silence of the day so far. */
  afterStep(before: ClusterState, request: ClusterRequest, { state, answer, events }: ClusterStep): void {
    for (const event of events) {
      if (event.kind === "member-removed") this.#forget(event.member);
      if (event.kind === "host-replaced" || event.kind === "router-removed") this.#forget(event.host);
    }
    if (request.kind !== "poll") return;
    // A duplicate poll leaves the state unchanged, and is ignored.
    if (answer.kind === "reply" && state !== before) this.#recordPoll(before, request.poll, state);
    if (answer.kind === "refused" && answer.refusal.code !== "stale-poll") this.#onTimeSince.delete(request.poll.host);
  }

  view({ durable }: ClusterState, wallMs: number): Tolerance {
    const hosts = Object.keys(durable.identities).map((host) => {
      const { sinceWallMs = wallMs, silences = [] } = this.#stored.get(host) ?? {};
      return {
        host,
        isMember: Object.hasOwn(durable.members, host),
        observedMs: Math.min(Math.max(0, wallMs - sinceWallMs), SILENCES_KEPT_MS),
        silences: filterRecent(silences, wallMs).toSorted((a, b) => b.ms - a.ms),
      };
    });
    return evaluateTolerance(durable.settings, durable.durability, hosts);
  }

  #recordPoll(before: ClusterState, poll: Poll, { durable: { settings }, live: { at, wallMs } }: ClusterState): void {
    const { host } = poll;
    const known = before.live.hosts[host];
    const last = known && this.#onTimeSince.has(host) && isSameStart(known.poll, poll) ? known : undefined;
    const lateMs = last ? at - nextPollDueAt(last) : 0;
    const isLate = lateMs > settings.pollTimeoutMs;
    const hasLostPoll = !last || poll.seq > last.poll.seq + 1 || replyWaitMs(last, poll) > settings.pollTimeoutMs;
    if (isLate || hasLostPoll) this.#onTimeSince.set(host, at);
    const ms = Math.max(
      agentPauseMs(before, poll, last),
      last && isLate ? this.#witnessedMs(before, nextPollDueAt(last), at) : 0,
    );
    const isOutage = Math.max(ms, lateMs) > Math.max(MAX_SILENCE_MS, toleranceMs(settings, "async"));
    const minMs = Math.max(settings.pollTimeoutMs, hasLostPoll ? LOST_POLL_MS : 0);
    this.#record(host, ms > minMs && !isOutage ? Math.round(ms / 100) * 100 : 0, wallMs);
  }

  /**
   * Returns for how long after `fromAt` some other host kept polling on time without a break. For that long, the
   * coordinator was evidently reachable.
   */
  #witnessedMs({ durable: { settings }, live }: ClusterState, fromAt: number, at: number): number {
    const ends = Object.entries(live.hosts).map(([name, other]) => {
      const sinceAt = this.#onTimeSince.get(name) ?? Infinity;
      if (sinceAt > fromAt || other.handledAt <= fromAt + settings.pollTimeoutMs) return fromAt;
      // If the coordinator itself was stalled, all hosts' polls arrive together afterwards. So after a short silence,
      // another host's poll that has only just arrived proves nothing.
      if (at - fromAt < LOST_POLL_MS && at - other.handledAt < settings.pollTimeoutMs) return fromAt;
      return at <= nextPollDueAt(other) + settings.pollTimeoutMs ? at : other.handledAt;
    });
    return Math.max(fromAt, ...ends) - fromAt;
  }

  #record(host: HostName, ms: number, wallMs: number): void {
    if (ms === 0 && this.#stored.has(host)) return;
    const { sinceWallMs = wallMs, silences = [] } = this.#stored.get(host) ?? {};
    const today = silences.find(({ endedWallMs }) => Math.floor(endedWallMs / DAY_MS) === Math.floor(wallMs / DAY_MS));
    if (today && today.ms >= ms) return;
    const others = filterRecent(silences, wallMs).filter((silence) => silence !== today);
    const next = { sinceWallMs, silences: ms > 0 ? [...others, { ms, endedWallMs: wallMs }] : others };
    this.#transaction(() => this.#store.saveSilences(host, next));
    this.#stored.set(host, next);
  }

  #forget(host: HostName): void {
    this.#transaction(() => this.#store.deleteSilences(host));
    this.#stored.delete(host);
    this.#onTimeSince.delete(host);
  }
}

function nextPollDueAt({ handledAt, reply }: LiveHost): number {
  return handledAt + (reply?.nextPollMs ?? 0);
}

/**
 * Returns how long the agent waited for the reply to its previous poll, or Infinity if it gave up. An agent that gave
 * up polls on its own schedule, not at the interval in that reply.
 */
function replyWaitMs(last: LiveHost, { nonce, nonceClocks }: Poll): number {
  return nonceClocks && nonce === last.reply?.nonce ? nonceClocks.monoMs - last.poll.clocks.monoMs : Infinity;
}

/**
 * Returns how much later than told the agent sent this poll, counted from the last reply. It uses the agent's monotonic
 * and boot clocks, which nobody can set.
 */
function agentPauseMs({ durable }: ClusterState, poll: Poll, last: LiveHost | undefined): number {
  const { clocks, nonceClocks, unansweredMs = 0 } = poll;
  if (!nonceClocks) return 0;
  // The agent did not accept the last reply, so its clock readings belong to an earlier one.
  if (last && last.reply?.nonce !== poll.nonce) return 0;
  const assignedMs =
    last?.reply?.nextPollMs ?? Math.max(durable.settings.pollMs, durable.identities[poll.host]?.slowPollMs ?? 0);
  return Math.max(clocks.monoMs - nonceClocks.monoMs, clocks.bootMs - nonceClocks.bootMs) - unansweredMs - assignedMs;
}

/** This also drops silences that are dated in the future, by a clock that was far ahead. */
function filterRecent(silences: readonly Silence[], wallMs: number): Silence[] {
  return silences.filter(({ endedWallMs }) => endedWallMs > wallMs - SILENCES_KEPT_MS && endedWallMs < wallMs + DAY_MS);
}
