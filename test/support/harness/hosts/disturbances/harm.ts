/** Decides whether a disturbance did harm, from what the long-lived sessions saw and from the rows that were lost. */

/** What a disturbance would also cost on servers without a failover system. That does not count as harm. */
export interface UnavoidableCost {
  /** How long packets were dropped. */
  droppedMs?: number;
  /** The servers whose sessions have to wait for the dropped packets. */
  waiting?: string[];
  rebooted?: string;
}

export interface SessionReport {
  via: "connector" | "reader" | "direct";
  server: string;
  longestWaitMs: number;
  /** The error that ended the session, or null. */
  error: string | null;
  isHanging: boolean;
}

/** What the sessions saw since the last report. */
export interface SessionsReport {
  sessions: SessionReport[];
  /** The server that accepts writes. */
  primary: { before: string; now: string | null };
  acknowledged: number;
  lost: number;
}

const MAX_EXTRA_WAIT_MS = 2_000;
/** Linux's minimum TCP retransmission timeout. */
const MIN_RTO_MS = 200;
/** This allows for the round-trip time, and for the kernel's coarse timers. */
const RTO_SLACK = 1.1;

/**
 * Returns how long TCP alone makes a session wait. TCP doubles its retransmission timeout, so after 10 s of dropped
 * packets even a plain server responds only in the 13th or 14th second.
 */
export function computeTcpWaitMs(droppedMs: number): number {
  const attempts = Math.ceil(Math.log2(droppedMs / MIN_RTO_MS + 1));
  return Math.round(RTO_SLACK * MIN_RTO_MS * (2 ** attempts - 1));
}

/**
 * Returns an empty list if the disturbance was harmless. Each server has a direct session, so no server can be stopped
 * unnoticed.
 */
export function listHarms(
  { sessions, primary, lost }: SessionsReport,
  { droppedMs = 0, waiting = [], rebooted }: UnavoidableCost,
): string[] {
  const harms = sessions.flatMap(({ via, server, longestWaitMs, error, isHanging }) => {
    const who = `the ${via} session on ${server}`;
    if (isHanging) return `${who} hangs`;
    if (server === rebooted) return [];
    if (error !== null) return `${who} was cut (${error})`;
    const allowedMs = MAX_EXTRA_WAIT_MS + (waiting.includes(server) ? computeTcpWaitMs(droppedMs) : 0);
    return longestWaitMs > allowedMs ? `${who} waited for ${longestWaitMs} ms, of ${allowedMs} allowed` : [];
  });
  if (primary.now !== primary.before) harms.unshift(`${primary.now ?? "nobody"} has replaced ${primary.before}`);
  if (lost > 0) harms.unshift(`${lost} acknowledged rows are lost`);
  return [...new Set(harms)];
}
