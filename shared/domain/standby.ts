/** A coordinator and its standby: their addresses, and what they tell each other. */

export interface Address {
  url: string;
  /** The certificates of its CA, as PEM; null for a public CA, and for plain http. */
  ca: string | null;
}

/** Two coordinators of a dataservice, as one of them stores it. Whichever does not decide is the standby. */
export interface Pair {
  /** When it was set up or ended, in wall time. The later of two pairs counts. */
  id: number;
  own: Address;
  other: Address;
  /** Neither takes over by itself any more. One that is superseded still refers agents to the other. */
  isEnded: boolean;
}

/** Whether there is a pair in which either takes over by itself. */
export function isInForce(pair: Pair | null | undefined): pair is Pair & { isEnded: false } {
  return pair?.isEnded === false;
}

/** The same pair, as the other coordinator stores it. */
export function mirrored(pair: Pair): Pair {
  return { ...pair, own: pair.other, other: pair.own };
}

/** What a coordinator says of itself to the other. */
export interface Standing {
  role: "deciding" | "taking-over" | "superseded";
  /** Its installation, or the one that it has copied, and the version of that state. */
  number: number;
  version: number;
}

/** The addresses that agents poll. `id` is that of the pair. */
export interface Coordinators {
  id: number;
  addresses: Address[];
}
