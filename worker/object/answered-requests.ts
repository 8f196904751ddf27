/**
 * Stores the responses to requests with an `Idempotency-Key`. When a client repeats a request because it got no
 * response, it gets the stored response, and the change is not applied again.
 *
 * The response is written in the same Durable Object event as the change, so the platform keeps both or neither. It is
 * encrypted, because it can contain a new token. The stored text has two lines of JSON: the response, and what the
 * hosts must confirm.
 */
import type { ConfirmationWait } from "#shared/core/cluster/operations/confirmations.ts";
import { refuse, type RpcResult, type Refused } from "../rpc-result.ts";
import type { Seal } from "../auth/mac.ts";
import type { AppliedChange } from "./dataservice.ts";

const RETENTION_MS = 86_400_000;
const MAX_KEPT = 1_000;

/** A request with an `Idempotency-Key`, which must take effect only once. */
export interface KeyedRequest {
  key: string;
  /** A hash of the request's method, path and body. */
  fingerprint: string;
}

interface StoredResponse {
  value: unknown;
  wait: ConfirmationWait | null;
  wallMs: number;
}

export class AnsweredRequests {
  readonly #sql: SqlStorage;
  readonly #seal: Seal;

  constructor(sql: SqlStorage, seal: Seal) {
    this.#sql = sql;
    this.#seal = seal;
  }

  /** Returns the stored result of this caller's earlier request with the same key, or null if the request is new. */
  find(caller: string, { key, fingerprint }: KeyedRequest, wallMs: number): AppliedChange<RpcResult<unknown>> | null {
    const [row] = this.#sql
      .exec<{ fingerprint: string; answer: string }>(
        "SELECT fingerprint, answer FROM answered_requests WHERE caller = ? AND key = ? AND wall_ms > ?",
        caller,
        key,
        wallMs - RETENTION_MS,
      )
      .toArray();
    if (!row) return null;
    if (row.fingerprint !== fingerprint) return { answer: refuseReusedKey(key), wait: null };
    const [value = "", wait = "null"] = this.#seal.decrypt(row.answer).split("\n");
    return {
      answer: { ok: true, value: JSON.parse(value) as unknown },
      wait: JSON.parse(wait) as ConfirmationWait | null,
    };
  }

  add(caller: string, { key, fingerprint }: KeyedRequest, { value, wait, wallMs }: StoredResponse): void {
    const { n } = this.#sql
      .exec<{ n: number }>(
        "INSERT OR REPLACE INTO answered_requests (caller, key, fingerprint, answer, wall_ms) VALUES (?, ?, ?, ?, ?) RETURNING n",
        caller,
        key,
        fingerprint,
        this.#seal.encrypt(`${JSON.stringify(value)}\n${JSON.stringify(wait)}`),
        wallMs,
      )
      .one();
    this.#sql.exec("DELETE FROM answered_requests WHERE n <= ? OR wall_ms <= ?", n - MAX_KEPT, wallMs - RETENTION_MS);
  }
}

function refuseReusedKey(key: string): Refused {
  return refuse(
    "idempotency-key-reused",
    `Idempotency-Key: '${key}' was sent with another request: use a new key for each request`,
  );
}
