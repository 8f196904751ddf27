/** What `rex agent --check` has found on a host, as its agent tells the coordinator. */

export interface CheckResult {
  /** The stable code of the requirement. */
  code: string;
  /** The name of the line in `rex agent --check`, for people. */
  name: string;
  /** The other member, the slot or the setting that it is about. */
  subject?: string | undefined;
  /** The codes under which the same may be known already, of the subject if that is a member, or else of this host. */
  sameAs?: string[] | undefined;
  /** `fail` stops a failover or the agent, `warning` hurts one. */
  level: "fail" | "warning";
  found: string;
  /** Empty if there is none. */
  remedy: string;
}

/** Problems for `sameAs`. A former primary stays down until it is recovered. */
export const NO_DATA = ["needs-provision", "provisioning"];
const SERVER_DOWN = [...NO_DATA, "dataserver-stopped", "server-stopping"];
export const AGENT_DOWN = ["agent-silent", "manager-stopped", "primary-silent"];
export const OTHER_DOWN = [...SERVER_DOWN, ...AGENT_DOWN];
export const UNANSWERED = [...SERVER_DOWN, "failed-over-to", "manually-failed", "login-refused", "no-connection-free"];

/** The limits of a report: its results, the characters of their names and other texts, and those of all results as JSON. */
export const MAX_CHECK = { results: 50, name: 200, text: 1_000, json: 32_000 } as const;

/** How long the coordinator waits for a report. The parts of a check have shorter limits of their own. */
export const CHECK_TIMEOUT_MS = 20_000;

/** What the coordinator knows of a host's checks. Times are in `at`. */
export interface HostCheck {
  /** What a check's results depend on, as of the host's last poll, and since when that is so. */
  basis: string;
  basisAt: number;
  /** When something else last went first. */
  busyAt: number;
  /** An operator waits for a check that has not begun. */
  isRequested: boolean;
  /** The earliest time for that check. */
  notBeforeAt: number;
  running: { id: string; at: number; basis: string; isRequested: boolean } | null;
  /** `at`: when that check began. `confirmed`: its failures that the check before it has found too. */
  last: { results: CheckResult[]; confirmed: CheckResult[]; at: number; basis: string } | null;
  /** When a check timed out; null if one has reported since. */
  timedOutAt: number | null;
  /** How many checks in a row have timed out. */
  timeouts: number;
}

export type HostChecks = Readonly<Record<string, HostCheck>>;
