/**
 * Limits how often the tokens of operators and viewers may send requests: a program that sends them without a pause would
 * delay the agents' polls. Agents are never limited, because their polls extend the primary's lease.
 */

import { refuse, type Refused } from "../rpc-result.ts";
import type { Caller } from "./token.ts";

/**
 * This leaves room for a console of the first release, which follows an operation with 40 requests a second at first,
 * and then 10.
 */
const PER_SECOND = 50;
const BURST = 500;
/** A client that was rate-limited may retry after this many seconds. */
export const RETRY_AFTER_S = 1;

interface Bucket {
  left: number;
  atMs: number;
}

/** A token-bucket rate limiter, with one bucket for each API token. */
export class RateLimiter {
  readonly #buckets = new Map<string, Bucket>();

  /**
   * Counts one request against the caller's bucket, and refuses it if the bucket is empty. The caller's token must be
   * valid. Spec: TOKEN-4
   */
  refuse(caller: Caller, nowMs: number): Refused | null {
    if (caller.kind === "admin" || (caller.kind === "token" && caller.token.kind === "agent")) return null;
    const id = caller.kind === "token" ? caller.token.id : caller.kind;
    const { left, atMs } = this.#buckets.get(id) ?? { left: BURST, atMs: nowMs };
    const available = Math.min(BURST, left + (Math.max(0, nowMs - atMs) / 1_000) * PER_SECOND);
    const isAllowed = available >= 1;
    this.#buckets.set(id, { left: isAllowed ? available - 1 : available, atMs: nowMs });
    if (isAllowed) return null;
    return refuse("too-many-requests", `token ${id} sends more than ${PER_SECOND} requests a second: send fewer`);
  }
}
