/**
 * Tracks the end of the primary's WAL or binary log, as the members report it. The log of a busy server grows between
 * any two polls. If it stops growing, clients either cannot write or have nothing to write. Only a disturbance at the
 * same time tells the two apart. Spec: INCIDENT-1
 */
import type { ClusterState, LiveHost } from "#shared/core/cluster/state/state.ts";
import { positionNumber } from "#shared/domain/position.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import type { IncidentCause } from "./record.ts";

/** A poll counts as late when it is overdue by this much. */
export const LATE_POLL_MS = 1_000;
/** An agent notices a hanging commit within this time. */
export const HANG_DETECTION_MS = 4_000;
/** A log that has grown continuously for this long belongs to a busy server. */
const STEADY_MS = 2_500;
/** A log that is seen not to grow for this long counts as idle. */
const IDLE_MS = 800;
/**
 * Blocked clients resume writing within this time of the last sign of a disturbance. A longer pause means that they
 * have nothing to write.
 */
const CLIENT_RETURN_MS = 20_000;
/**
 * How long to remember a pause in writes that came without any disturbance. Its length shows how long the applications
 * pause by themselves, so shorter pauses are not reported as stalls. Spec: INCIDENT-1
 */
const USUAL_PAUSE_MEMORY_MS = 60_000;

/**
 * A period in which a busy server's log did not grow during a disturbance. The times are on the state machine's clock,
 * `at`.
 */
export interface Stall {
  fromAt: number;
  toAt: number;
  cause: IncidentCause;
}

/** By how much less exactly polls date a change than they do at the default interval. */
export function computeCoarsenessMs({ durable }: ClusterState): number {
  return Math.max(0, durable.settings.pollMs - DEFAULT_SETTINGS.pollMs);
}

export class LogActivity {
  /**
   * The latest period in which the log grew without a pause. `seenAt` is when a poll last showed growth. If `isExact`
   * is false, `toAt` is only a lower bound.
   */
  readonly growth = { fromAt: -Infinity, toAt: -Infinity, seenAt: -Infinity, isExact: true };
  /** The end of the log, and when a member last confirmed that it ends there. */
  #end = { epoch: 0, position: 0, checkedAt: -Infinity };
  #isIdle = true;
  /** The current pause. It lasts from the end of steady growth until growth is steady again. */
  #pause: { fromAt: number; disturbance: Disturbance | null } | null = null;
  #disturbance: Disturbance | null = null;
  #usualPause = { ms: 0, at: -Infinity };
  #stall: Stall | null = null;

  get wasSteady(): boolean {
    return this.growth.toAt - this.growth.fromAt >= STEADY_MS;
  }

  /**
   * Returns the stall that ended with the last poll, or null. Later polls report the same stall again, possibly longer,
   * until the log grows steadily.
   */
  takeStall(): Stall | null {
    const stall = this.#stall;
    this.#stall = null;
    return stall;
  }

  recordDisturbance(at: number, cause: IncidentCause): void {
    this.#disturbance = { at, cause };
    const pause = this.#pause;
    if (!pause) return;
    if (pause.disturbance) pause.disturbance = { at, cause: moreSpecific(pause.disturbance.cause, cause) };
    else if (at - pause.fromAt <= HANG_DETECTION_MS) pause.disturbance = { at, cause };
  }

  /** Processes a poll from the primary, or from a replica that follows the primary's log. `previous` came before it. */
  recordPoll(state: ClusterState, { poll, sentAt }: LiveHost, previous: LiveHost | undefined): void {
    const {
      durable,
      live: { at },
    } = state;
    if (!poll.server?.position || poll.server.report.state !== "running") return;
    const [position, { epoch, settings }] = [positionNumber(poll.server.position), durable];
    const pause = this.#pause;
    if (pause && at - (pause.disturbance?.at ?? pause.fromAt) > CLIENT_RETURN_MS) this.#pause = null;
    // On a busy host, a poll can repeat the result of an earlier probe. Its unchanged position then does not show that
    // the log has stopped growing. A probe is known to be new only if it followed a reply that the last poll lacked.
    const isNewProbe = poll.server.lookedAfter === poll.nonce && poll.nonce !== previous?.poll.nonce;
    const isRepeated = position === this.#end.position && !isNewProbe;
    if (epoch !== this.#end.epoch) this.#recordIdle();
    else if (position < this.#end.position || isRepeated) return;
    else if (position === this.#end.position && sentAt - this.growth.seenAt >= IDLE_MS) this.#recordIdle();
    else if (position > this.#end.position) {
      const { checkedAt } = this.#end;
      const isPrompt = at - checkedAt <= settings.pollMs + LATE_POLL_MS;
      const reportedAt =
        poll.logGrewMsAgo === undefined
          ? null
          : Math.max(checkedAt, sentAt - poll.logGrewMsAgo - computeCoarsenessMs(state));
      // Between rare polls the midpoint could be seconds off. The bounds are used instead, so that no pause is shortened.
      const isRare = isPrompt && at - checkedAt > DEFAULT_SETTINGS.pollMs + LATE_POLL_MS;
      const grewAt = isRare ? checkedAt : isPrompt ? (checkedAt + at) / 2 : reportedAt;
      this.#recordGrowth(grewAt ?? checkedAt, at, { isExact: grewAt !== null, isRare });
    }
    this.#end = { epoch, position, checkedAt: at };
  }

  #recordIdle(): void {
    if (this.#isIdle) return;
    this.#isIdle = true;
    if (!this.wasSteady) return;
    const fromAt = this.growth.toAt;
    const isDisturbed = this.#disturbance !== null && this.#disturbance.at >= fromAt - 2 * LATE_POLL_MS;
    this.#pause = { fromAt, disturbance: isDisturbed ? this.#disturbance : null };
  }

  #recordGrowth(grewAt: number, seenAt: number, { isExact, isRare }: { isExact: boolean; isRare: boolean }): void {
    const fromAt = !this.#isIdle ? this.growth.fromAt : isRare ? seenAt : grewAt;
    Object.assign(this.growth, { fromAt, toAt: grewAt, seenAt, isExact });
    this.#isIdle = false;
    // A single log record may come from the server itself, so it does not end the pause.
    if (!this.#pause || grewAt - fromAt < IDLE_MS / 2) return;
    const { fromAt: pausedAt, disturbance } = this.#pause;
    if (this.wasSteady) this.#pause = null;
    const ms = fromAt - pausedAt;
    const usualMs = seenAt - this.#usualPause.at <= USUAL_PAUSE_MEMORY_MS ? this.#usualPause.ms : 0;
    if (ms <= usualMs) return;
    // The disturbance explains the pause if writes resumed soon enough after it. TCP doubles its retransmission timeout
    // after each lost packet, so after the disturbance ends, clients can stay blocked for as long again as it lasted.
    const isExplained = disturbance && fromAt - disturbance.at <= disturbance.at - pausedAt + HANG_DETECTION_MS;
    if (isExplained) this.#stall = { fromAt: pausedAt, toAt: fromAt, cause: disturbance.cause };
    else if (this.wasSteady) this.#usualPause = { ms, at: seenAt };
  }
}

interface Disturbance {
  at: number;
  cause: IncidentCause;
}

function moreSpecific(first: IncidentCause, later: IncidentCause): IncidentCause {
  return first === "disturbed" ? later : first;
}
