/** Limits on clients that have not logged in yet. They are the process's, as is the thread that they protect. Spec: TLS-4 */

/** As PostgreSQL's `authentication_timeout`. */
const LOGIN_MS = 60_000;
const MAX_LOGINS = 2_000;
/** A signature takes the agent's thread for some milliseconds, and all that are due come in one turn of its loop. */
const HANDSHAKES_AT_A_TIME = 32;
/** A handshake that takes longer is ended if others wait. */
const HANDSHAKE_MS = 3_000;

/** What ends each of them, the oldest first. */
const logins = new Set<() => void>();

/** Calls `close` if the login takes too long, or is the oldest of too many. Returns what to call when it is over. */
export function beginLogin(close: () => void): () => void {
  const end = (): void => {
    clearTimeout(timer);
    logins.delete(evict);
  };
  const evict = (): void => {
    end();
    close();
  };
  const timer = setTimeout(evict, LOGIN_MS);
  const [oldest] = logins;
  if (logins.size >= MAX_LOGINS) oldest?.();
  logins.add(evict);
  return end;
}

interface Handshake {
  begin: () => void;
  close: () => void;
}

const waiting = new Set<Handshake>();
const running = new Map<Handshake, NodeJS.Timeout>();

/** Calls `begin` when it is this handshake's turn, and `close` if it keeps others waiting. Returns what to call when it is over. */
export function queueHandshake(handshake: Handshake): () => void {
  waiting.add(handshake);
  beginHandshakes();
  return () => {
    waiting.delete(handshake);
    clearTimeout(running.get(handshake));
    running.delete(handshake);
    beginHandshakes();
  };
}

function beginHandshakes(): void {
  for (const handshake of waiting) {
    if (running.size >= HANDSHAKES_AT_A_TIME) return;
    waiting.delete(handshake);
    const timer = setTimeout(() => (waiting.size > 0 ? handshake.close() : timer.refresh()), HANDSHAKE_MS);
    running.set(handshake, timer);
    handshake.begin();
  }
}
