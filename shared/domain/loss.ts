/** Lost writes: writes that clients may have seen committed, and that the current primary does not have. */
import type { MemberName } from "./names.ts";
import type { LogAmount } from "./position.ts";
import type { Epoch } from "./reign.ts";

export interface Loss {
  /** The id (incarnation) of the data directory that had the writes. */
  incarnation: string;
  /** Null if it is not known how much is lost, or whether anything is. */
  amount: LogAmount | null;
  wallMs: number;
  /**
   * Absent if an automatic rebuild found the loss. The member's host then keeps the saved data until an operator
   * acknowledges the loss.
   */
  foundBy?: "failover" | "operator";
  /** The newest epoch at the time when a failover found the loss. */
  epoch?: Epoch;
  /** Why even the member's own log may be missing some of the writes. Comparing logs can never disprove such a loss. */
  cause?: string;
  /** The evidence that the data differed from the primary's, although the logs need not show it. Spec: REBUILD-9 */
  conflict?: string;
  /** The operation that found the loss. */
  op?: number;
  /** The agent's report at the end of the rebuild: what it saved, and where. */
  report?: string;
  /** The member that had the writes, if it has since been removed. */
  of?: MemberName;
}

/**
 * An agent's report of a rebuild contains this text, in parentheses, if the agent has read all the WAL that it saved
 * and found no commit. Spec: LOSS-2
 */
export const NO_COMMIT = "it holds no commit";
/** How the report of a rebuild begins whose agent has found that the member's own transactions changed no data. */
export const ONLY_GTIDS_RESET = "a reset of its GTIDs, without a copy";

/** The report of a `provision --in-place` contains this text. Spec: RECOVER-6 */
export const DATA_DELETED = "the old data was deleted";
