/**
 * Tests of whether members can connect to each other's servers at the addresses that their agents report. Protocol
 * version 4.
 */
import type { MemberName } from "./names.ts";
import type { ReceivedCode } from "./problems/meanings.ts";

/** What one connection attempt has found. */
export interface ReachFinding {
  /** A refused login counts as reached. */
  isReached: boolean;
  /** The server's host name could not be resolved. */
  isUnresolved?: true | undefined;
  /**
   * Why the server refuses the login, or what the login would be used for: replication on another member's server, and
   * the agent's work on its own.
   */
  refusal?:
    | { code: ReceivedCode; detail: string; names?: string[] | undefined; remedy?: string | undefined }
    | undefined;
}

/** The result of the last connection attempt for a `ReachOrder`. */
export interface ReachResult extends ReachFinding {
  member: MemberName;
  id: string;
  /** The time from the first to the last of the consecutive attempts with this result. */
  forMs: number;
}
