/** What `rex agent --check` has found on a host, as its agent tells the coordinator. */

export interface CheckResult {
  /** The name of the line in `rex agent --check`. */
  name: string;
  /** `fail` stops a failover or the agent, `warning` hurts one. */
  level: "fail" | "warning";
  found: string;
  /** Empty if there is none. */
  remedy: string;
}

export interface CheckReport {
  /** The `check` of the reply that asked for it. */
  id: string;
  /** Failures first. What is well is left out. */
  results: CheckResult[];
}

/** The limits of a report: its results, and the characters of their names and other texts. */
export const MAX_CHECK = { results: 50, name: 200, text: 1_000 } as const;

/** How long the coordinator waits for a report. The parts of a check have shorter limits of their own. */
export const CHECK_TIMEOUT_MS = 20_000;
