/**
 * Notices that a session has just taken a named or advisory lock. Such a lock cannot move, but most are released within
 * moments, so a switch waits for them as for a transaction. This only decides when a session is saved: the save itself
 * asks the server. Spec: SWITCH-12
 */
import { HEAD_BYTES, readRequestHead } from "../begin-request.ts";

/** A lock that is older is probably held for good, as by the leader of a group of workers. */
const RECENT_MS = 2_000;
const TAKE = /\b(?:get_lock|pg_(?:try_)?advisory_lock(?:_shared)?)\s*\(/gi;
const RELEASE = /\b(?:release_lock|pg_advisory_unlock(?:_shared)?)\s*\(/gi;
const RELEASE_ALL = /\b(?:release_all_locks|pg_advisory_unlock_all)\s*\(/i;

export function takesLock(request: Buffer): boolean {
  return readRequestHead(request).search(TAKE) >= 0;
}

const [LOWER_CASE_BIT, LETTER_C, LETTER_K] = [0x20, 0x63, 0x6b];

/** Looks for the "ck" of "lock" in the raw bytes, because decoding every request would slow all sessions down. */
function mayMentionLock(request: Buffer): boolean {
  const end = Math.min(request.length, HEAD_BYTES);
  for (let index = 1; index < end; index += 1) {
    const isK = ((request[index] ?? 0) | LOWER_CASE_BIT) === LETTER_K;
    if (isK && ((request[index - 1] ?? 0) | LOWER_CASE_BIT) === LETTER_C) return true;
  }
  return false;
}

export class RecentLocks {
  readonly #now: () => number;
  #count = 0;
  #takenMs = -Infinity;

  constructor(now: () => number) {
    this.#now = now;
  }

  /** For how much longer the session's locks are waited for. */
  get remainingMs(): number {
    return this.#count > 0 ? Math.max(0, this.#takenMs + RECENT_MS - this.#now()) : 0;
  }

  inspect(request: Buffer): void {
    if (!mayMentionLock(request)) return;
    const text = readRequestHead(request);
    if (!/_(?:un)?lock/i.test(text)) return;
    // An attempt that has failed is never released, so the count starts over.
    if (this.remainingMs === 0) this.#count = 0;
    const [taken, released] = [text.match(TAKE)?.length ?? 0, text.match(RELEASE)?.length ?? 0];
    if (taken > 0) this.#takenMs = this.#now();
    this.#count = RELEASE_ALL.test(text) ? 0 : Math.max(0, this.#count + taken - released);
  }
}
