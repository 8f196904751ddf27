/**
 * Stores the answers to requests with an `Idempotency-Key`. A client that got no answer sends the same request again. It gets
 * the stored answer, and nothing is changed a second time.
 *
 * The answer is written in the same event as the change, so the platform keeps both or neither. It is encrypted, because it
 * can contain a new token.
 */
import { refuse, type Answer, type Refused } from "../answer.ts";
import type { Seal } from "../auth/mac.ts";

const KEPT_MS = 86_400_000;
const MAX_KEPT = 1_000;

/** A request that is to count once. */
export interface KeyedRequest {
  key: string;
  /** A hash of all that the request asks for. */
  fingerprint: string;
}

export class AnsweredRequests {
  readonly #sql: SqlStorage;
  readonly #seal: Seal;

  constructor(sql: SqlStorage, seal: Seal) {
    this.#sql = sql;
    this.#seal = seal;
  }

  /** The answer that the same request of this caller has got; null for a new request. */
  find(caller: string, { key, fingerprint }: KeyedRequest, wallMs: number): Answer<unknown> | null {
    const [row] = this.#sql
      .exec<{ fingerprint: string; answer: string }>(
        "SELECT fingerprint, answer FROM answered_requests WHERE caller = ? AND key = ? AND wall_ms > ?",
        caller,
        key,
        wallMs - KEPT_MS,
      )
      .toArray();
    if (!row) return null;
    if (row.fingerprint !== fingerprint) return otherRequest(key);
    return { ok: true, value: JSON.parse(this.#seal.open(row.answer)) as unknown };
  }

  add(caller: string, { key, fingerprint }: KeyedRequest, { value, wallMs }: { value: unknown; wallMs: number }): void {
    const { n } = this.#sql
      .exec<{ n: number }>(
        "INSERT OR REPLACE INTO answered_requests (caller, key, fingerprint, answer, wall_ms) VALUES (?, ?, ?, ?, ?) RETURNING n",
        caller,
        key,
        fingerprint,
        this.#seal.close(JSON.stringify(value)),
        wallMs,
      )
      .one();
    this.#sql.exec("DELETE FROM answered_requests WHERE n <= ? OR wall_ms <= ?", n - MAX_KEPT, wallMs - KEPT_MS);
  }
}

function otherRequest(key: string): Refused {
  return refuse("idempotency-key-reused", `Idempotency-Key: '${key}' was sent with another request: give each its own`);
}
