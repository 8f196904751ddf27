/** Judges a disturbance by what long sessions saw, and by the rows. */

/** What a disturbance would cost on bare servers too. */
export interface Cost {
  /** For so long packets were dropped. */
  droppedMs?: number;
  /** The servers whose sessions need these packets. */
  waiting?: string[];
  rebooted?: string;
}

export interface SessionSeen {
  via: "connector" | "reader" | "direct";
  server: string;
  longestWaitMs: number;
  /** Why it has ended. */
  error: string | null;
  isHanging: boolean;
}

/** Since the last report. */
export interface Seen {
  sessions: SessionSeen[];
  /** The server that accepts writes. */
  primary: { before: string; now: string | null };
  acknowledged: number;
  lost: number;
}

const MAX_EXTRA_WAIT_MS = 2_000;
/** Linux's least timeout of a retransmission. */
const MIN_RTO_MS = 200;
/** The round trip comes on top of it, and the kernel's timers are coarse. */
const RTO_SLACK = 1.1;

/** TCP doubles its pauses: after 10 s without packets a bare server answers in the 13th or 14th second. */
function bareWaitMs(droppedMs: number): number {
  const attempts = Math.ceil(Math.log2(droppedMs / MIN_RTO_MS + 1));
  return Math.round(RTO_SLACK * MIN_RTO_MS * (2 ** attempts - 1));
}

/** Empty if it was harmless. Each server has a direct session, so none is stopped unnoticed. */
export function harmsOf({ sessions, primary, lost }: Seen, { droppedMs = 0, waiting = [], rebooted }: Cost): string[] {
  const harms = sessions.flatMap(({ via, server, longestWaitMs, error, isHanging }) => {
    const who = `the ${via} session on ${server}`;
    if (isHanging) return `${who} hangs`;
    if (server === rebooted) return [];
    if (error !== null) return `${who} was cut (${error})`;
    const allowedMs = MAX_EXTRA_WAIT_MS + (waiting.includes(server) ? bareWaitMs(droppedMs) : 0);
    return longestWaitMs > allowedMs ? `${who} waited for ${longestWaitMs} ms, of ${allowedMs} allowed` : [];
  });
  if (primary.now !== primary.before) harms.unshift(`${primary.now ?? "nobody"} has replaced ${primary.before}`);
  if (lost > 0) harms.unshift(`${lost} acknowledged rows are lost`);
  return [...new Set(harms)];
}
