/**
 * What a method of a Durable Object returns: a value or a refusal. A refusal is an expected outcome, not an error, so
 * it is returned as data. The HTTP API turns it into problem details.
 */
import type { ErrorCode, ProblemDetails } from "#shared/protocol/errors.ts";

export interface Refused extends Pick<ProblemDetails, "code" | "detail" | "coordinator" | "loss"> {
  ok: false;
  /** The agent must fence its server. The HTTP route turns this flag into a signed `fenceOrder`. */
  mustFence?: true;
}

export type RpcResult<T> = { ok: true; value: T } | Refused;

export function refuse(code: ErrorCode, detail: string): Refused {
  return { ok: false, code, detail };
}

/** Selects one page of a list. */
export interface PageRequest {
  /** The `next` value of the previous page, or undefined for the first page. */
  cursor?: number | undefined;
  limit: number;
}

/** Builds a page from `rows`. The caller fetches `limit + 1` rows, so an extra row means that there is a next page. */
export function buildPage<T>(
  rows: T[],
  limit: number,
  getCursor: (row: T) => number,
): { page: T[]; next: number | null } {
  const page = rows.slice(0, limit);
  const last = page.at(-1);
  return { page, next: rows.length > limit && last !== undefined ? getCursor(last) : null };
}

/** The context of an operator's change to tokens or webhooks. Such changes bypass the cluster's state machine. */
export interface ChangeContext<Store> {
  store: Store;
  dataservice: string;
  /** The caller's name in the event log. */
  by: string;
  wallMs: number;
}
