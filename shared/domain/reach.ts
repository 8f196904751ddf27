/**
 * Tests of whether members can connect to each other's servers at the addresses that their agents report. Protocol
 * version 4.
 */
import type { MemberName } from "./names.ts";

/** The result of the last connection attempt for a `ReachOrder`. A refused login counts as reached. */
export interface ReachResult {
  member: MemberName;
  id: string;
  isReached: boolean;
  /** The server's host name could not be resolved. Protocol version 6. */
  isUnresolved?: true | undefined;
  /** The time from the first to the last of the consecutive attempts with this result. */
  forMs: number;
}
