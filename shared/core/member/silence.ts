/** How long the coordinator has been silent, as a member counts it. */
import type { Clocks } from "../../domain/clocks.ts";
import type { MemberState } from "./state.ts";

/** A member acts by itself once a reply is this late. Until then a short disturbance leaves everything to the coordinator. */
const ALONE_AFTER_MS = 10_000;
const LATE_AFTER_MS = 2_000;

/** The time since the last reply of a coordinator that decides, or since this process began. */
export function computeSilenceMs({ live }: Pick<MemberState, "live">, clocks: Clocks): number {
  return clocks.monoMs - (live.lastAnsweredAt ?? clocks).monoMs;
}

/** The time until this member acts without the coordinator; 0 if it does. Spec: ALONE-10 */
export function msUntilAlone(state: Pick<MemberState, "live">, clocks: Clocks): number {
  // A coordinator that turns this agent away is not silent, and may have promoted the other agent of that name.
  const turnedAwayMs = clocks.monoMs - (state.live.turnedAwayAt?.monoMs ?? -Infinity);
  const silenceMs = Math.min(computeSilenceMs(state, clocks), turnedAwayMs);
  return Math.max(0, state.live.nextPollMs + ALONE_AFTER_MS - silenceMs);
}

/** Whether a reply is so late that the coordinator may have missed something. */
export function isReplyLate(state: Pick<MemberState, "live">, clocks: Clocks): boolean {
  return computeSilenceMs(state, clocks) >= state.live.nextPollMs + LATE_AFTER_MS;
}
