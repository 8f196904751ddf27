/** A coordinator and its standby: their addresses, and the status that they exchange. */
import type { CoordinatorAddress } from "./messages.ts";

/** The two coordinators of a dataservice, as one of them stores them. Whichever is not active is the standby. */
export interface StandbyPair {
  /** The wall time at which the pair was set up or ended. Of two records, the later one wins. */
  id: number;
  own: CoordinatorAddress;
  other: CoordinatorAddress;
  /**
   * The pair was ended, so neither coordinator takes over automatically any more. The one that is not active still
   * refers agents to the other.
   */
  isEnded: boolean;
}

/** Whether there is a pair whose standby takes over automatically. */
export function isPairActive(pair: StandbyPair | null | undefined): pair is StandbyPair & { isEnded: false } {
  return pair?.isEnded === false;
}

/** The same pair, as the other coordinator stores it. */
export function mirrorPair(pair: StandbyPair): StandbyPair {
  return { ...pair, own: pair.other, other: pair.own };
}

/** The status that a coordinator reports to the other one. `deciding` means active. */
export interface PairStatus {
  role: "deciding" | "taking-over" | "superseded";
  /**
   * The coordinator's number, which grows with each takeover, and the version of its state. A standby reports the
   * number of the coordinator whose state it has copied.
   */
  number: number;
  version: number;
}
