/**
 * The result of the `shut` command, which a primary's agent reports once new sessions are blocked and no old session is
 * left.
 */

const SUCCESSOR_HAS_ALL = "heir-has-all";

export interface BlockResult {
  /** How many sessions were terminated. */
  ended: number;
  /** Whether the successor has confirmed that it has flushed everything that the sessions wrote. */
  hasSuccessorAll: boolean;
}

/** Encodes the result for `CommandResult.value`: `2`, or `2 heir-has-all`. */
export function encodeBlockResult({ ended, hasSuccessorAll }: BlockResult): string {
  return hasSuccessorAll ? `${ended} ${SUCCESSOR_HAS_ALL}` : String(ended);
}

/** Parses the output of `encodeBlockResult`. Unknown text counts as no sessions and no confirmation. */
export function parseBlockResult(value: string): BlockResult {
  const [ended, flag] = value.split(" ");
  return { ended: Number(ended) || 0, hasSuccessorAll: flag === SUCCESSOR_HAS_ALL };
}
