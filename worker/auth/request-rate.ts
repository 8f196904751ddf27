/**
 * Limits how often the tokens of operators and viewers may send requests: a program that sends them without a pause would
 * delay the agents' polls. Agents are never limited, because their polls extend the primary's lease.
 */

import { refuse, type Refused } from "../answer.ts";
import type { Caller } from "./token.ts";

/** A console of the first release that follows an operation asks 40 times a second at first, then 10 times. */
const PER_SECOND = 50;
const BURST = 500;
/** After this time a token that was refused may ask again. */
export const RETRY_AFTER_S = 1;

interface Bucket {
  left: number;
  atMs: number;
}

/** One bucket of requests for each token. It fills again with time. */
export class RequestRate {
  readonly #buckets = new Map<string, Bucket>();

  /** Takes one request from the bucket of a valid token; refuses when that is empty. Spec: TOKEN-4 */
  refuse(caller: Caller, nowMs: number): Refused | null {
    if (caller.kind === "admin" || (caller.kind === "token" && caller.token.kind === "agent")) return null;
    const id = caller.kind === "token" ? caller.token.id : caller.kind;
    const { left, atMs } = this.#buckets.get(id) ?? { left: BURST, atMs: nowMs };
    const filled = Math.min(BURST, left + (Math.max(0, nowMs - atMs) / 1_000) * PER_SECOND);
    const isFree = filled >= 1;
    this.#buckets.set(id, { left: isFree ? filled - 1 : filled, atMs: nowMs });
    if (isFree) return null;
    return refuse("too-many-requests", `token ${id} sends more than ${PER_SECOND} requests a second: send fewer`);
  }
}
