/** The results of `rex agent --check` on a host, as its agent reports them to the coordinator. */
import { hasTrait, listCodes } from "./problems/meanings.ts";

export interface CheckResult {
  /** The stable code of the requirement. */
  code: string;
  /** The name of the line in `rex agent --check`, for people. */
  name: string;
  /** The other member, the slot or the setting that the result is about. */
  subject?: string | undefined;
  /**
   * The codes of problems or check results that report the same thing, so that it is not shown twice. They are looked
   * for among those of `subject` if that is a member, and otherwise among those of this host.
   */
  sameAs?: string[] | undefined;
  /** A `fail` would prevent a failover or stop the agent. A `warning` would make a failover worse. */
  level: "fail" | "warning";
  found: string;
  /** Empty if there is no remedy. */
  remedy: string;
}

/**
 * This and the following lists are problem codes for `CheckResult.sameAs`. They include the states that a failover
 * leaves, because a former primary's server stays down until it is recovered.
 */
export const NO_DATA_CODES = listCodes((each) => hasTrait(each, "no-data"));
export const AGENT_DOWN_CODES = listCodes((each) => hasTrait(each, "agent-down"));
export const OTHER_MEMBER_DOWN_CODES = listCodes((each) => hasTrait(each, "no-data", "server-down", "agent-down"));
export const NO_RESPONSE_CODES = listCodes((each) => hasTrait(each, "no-data", "server-down", "no-response"));

/**
 * The limits of a report: the number of results, and the length in characters of a name, of any other text, and of all
 * results as JSON.
 */
export const MAX_CHECK = { results: 50, name: 200, text: 1_000, json: 32_000 } as const;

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
