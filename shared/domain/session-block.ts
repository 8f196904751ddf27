/**
 * The result of the `shut` command, which a primary's agent reports once new sessions are blocked and no old session is
 * left, or once it has ended the block because a transaction has stalled.
 */

const SUCCESSOR_HAS_ALL = "heir-has-all";
const STALLED = "stalled";

export interface BlockResult {
  /** How many sessions were terminated. */
  ended: number;
  /** Whether the successor has confirmed that it has flushed everything that the sessions wrote. */
  hasSuccessorAll: boolean;
  /** Set if sessions are left, and the block has ended: how long one of their transactions has been idle. */
  stalledMs?: number;
}

/** Encodes the result for `CommandResult.value`: `2`, `2 heir-has-all` or `2 stalled 400`. */
export function encodeBlockResult({ ended, hasSuccessorAll, stalledMs }: BlockResult): string {
  if (stalledMs !== undefined) return `${ended} ${STALLED} ${stalledMs}`;
  return hasSuccessorAll ? `${ended} ${SUCCESSOR_HAS_ALL}` : String(ended);
}

/** Parses the output of `encodeBlockResult`. Unknown text counts as no sessions and no confirmation. */
export function parseBlockResult(value: string): BlockResult {
  const [ended, flag, stalledMs] = value.split(" ");
  const stall = flag === STALLED && { stalledMs: Number(stalledMs) || 0 };
  return { ended: Number(ended) || 0, hasSuccessorAll: flag === SUCCESSOR_HAS_ALL, ...stall };
}
