/**
 * How a failed request is answered: with problem details (RFC 9457) that say what was wrong, with which value, and what
 * to do. Handlers and middleware throw a `Refusal`; `problemOf` turns it, and every other error, into the response.
 */
import type { Context } from "hono";
import { HTTPException } from "hono/http-exception";
import type { ContentfulStatusCode } from "hono/utils/http-status";
import type { Address } from "#shared/domain/standby.ts";
import { problem, type ErrorCode } from "#shared/protocol/errors.ts";
import type { Answer } from "../answer.ts";
import { RETRY_AFTER_S } from "../auth/request-rate.ts";

/** Ends a request with the problem of this code. */
export class Refusal extends Error {
  readonly code: ErrorCode;
  readonly coordinator: Address | undefined;

  constructor(code: ErrorCode, detail: string, coordinator?: Address) {
    super(detail);
    this.name = "Refusal";
    this.code = code;
    this.coordinator = coordinator;
  }
}

/** The value of an object's answer; throws its refusal. */
export function valueOf<T>(answer: Answer<T>): T {
  if (answer.ok) return answer.value;
  throw new Refusal(answer.code, answer.detail, answer.coordinator);
}

/** The response to a request that ended with `error`. */
export function problemOf(error: Error, c: Context): Response {
  if (error instanceof Refusal) return problemResponse(c, error.code, error.message, error.coordinator);
  if (error instanceof SyntaxError || (error instanceof HTTPException && error.status < 500)) {
    return problemResponse(
      c,
      "invalid-request",
      "the whole body: it is no JSON: send one JSON object as application/json",
    );
  }
  // Any other error comes from the Durable Object or the way to it. What the request has done is then unknown.
  console.error(JSON.stringify({ message: "request failed", path: c.req.path, error: String(error) }));
  return problemResponse(c, "coordinator-unavailable", "the dataservice's object did not answer: try again");
}

export function problemResponse(c: Context, code: ErrorCode, detail: string, coordinator?: Address): Response {
  const body = { ...problem(code, detail), coordinator };
  if (code === "unauthorized") c.header("WWW-Authenticate", "Bearer");
  if (code === "too-many-requests") c.header("Retry-After", String(RETRY_AFTER_S));
  return c.body(JSON.stringify(body), body.status as ContentfulStatusCode, {
    "Content-Type": "application/problem+json",
  });
}
