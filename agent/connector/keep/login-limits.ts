/**
 * Limits on clients that have not logged in yet. The limits apply to the whole process, because they protect its event
 * loop. Spec: TLS-4
 */

/** The same as the default of PostgreSQL's `authentication_timeout`. */
const LOGIN_TIMEOUT_MS = 60_000;
const MAX_LOGINS = 2_000;
/**
 * Each TLS handshake computes a signature, which blocks the event loop for some milliseconds. All signatures that are
 * due run in the same iteration of the loop, so their number is limited.
 */
const MAX_CONCURRENT_HANDSHAKES = 32;
/** A handshake that takes longer than this is closed if others are waiting. */
const HANDSHAKE_TIMEOUT_MS = 3_000;

/** The functions that evict the pending logins, oldest first. */
const logins = new Set<() => void>();

/**
 * Calls `close` if the login times out, or if it is the oldest when there are too many. Returns the function to call
 * when the login is over.
 */
export function beginLogin(close: () => void): () => void {
  const end = (): void => {
    clearTimeout(timer);
    logins.delete(evict);
  };
  const evict = (): void => {
    end();
    close();
  };
  const timer = setTimeout(evict, LOGIN_TIMEOUT_MS);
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

/**
 * Calls `begin` when a slot is free, and `close` if the handshake keeps others waiting. Returns the function to call
 * when the handshake is over.
 */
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
    if (running.size >= MAX_CONCURRENT_HANDSHAKES) return;
    waiting.delete(handshake);
    const timer = setTimeout(() => (waiting.size > 0 ? handshake.close() : timer.refresh()), HANDSHAKE_TIMEOUT_MS);
    running.set(handshake, timer);
    handshake.begin();
  }
}
