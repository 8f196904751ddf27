/** The results of `rex agent --check` on a host, as its agent reports them to the coordinator. */
import { hasTrait, listCodes } from "./problems/meanings.ts";
import type { CheckResult } from "./messages.ts";

/**
 * This and the following lists are problem codes for `CheckResult.sameAs`. They include the states that a failover
 * leaves, because a former primary's server stays down until it is recovered.
 */
export const NO_DATA_CODES = listCodes((each) => hasTrait(each, "no-data"));
export const AGENT_DOWN_CODES = listCodes((each) => hasTrait(each, "agent-down"));
export const OTHER_MEMBER_DOWN_CODES = listCodes((each) => hasTrait(each, "no-data", "server-down", "agent-down"));
export const NO_RESPONSE_CODES = listCodes((each) => hasTrait(each, "no-data", "server-down", "no-response"));

/** How long the coordinator waits for a report. The parts of a check have shorter timeouts of their own. */
export const CHECK_TIMEOUT_MS = 20_000;

/** What the coordinator knows about a host's checks. Times are on the coordinator's `at` clock. */
export interface HostCheck {
  /**
   * A summary of the facts that the results depend on, as of the host's last poll, and when it last changed. A change
   * makes a new check due.
   */
  basis: string;
  basisAt: number;
  /** When the host's check was last postponed because other work had priority. */
  busyAt: number;
  /** An operator has requested a check that has not started yet. */
  isRequested: boolean;
  /** The earliest start of the requested check. */
  notBeforeAt: number;
  running: { id: string; at: number; basis: string; isRequested: boolean } | null;
  /**
   * The last completed check. `at` is when it started. `confirmed` holds the failures that the check before it also
   * found.
   */
  last: { results: CheckResult[]; confirmed: CheckResult[]; at: number; basis: string } | null;
  /** When the last check timed out; null if a check has reported since. */
  timedOutAt: number | null;
  /** How many checks in a row have timed out. */
  timeouts: number;
}

export type HostChecks = Readonly<Record<string, HostCheck>>;
