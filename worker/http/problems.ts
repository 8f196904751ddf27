/**
 * Turns failures into problem details (RFC 9457) that say what was wrong, with which value, and what to do. Handlers
 * and middleware throw an `HttpProblem`, and `errorToResponse` converts it, like every other error, into the response.
 */
import type { Context } from "hono";
import { HTTPException } from "hono/http-exception";
import type { ContentfulStatusCode } from "hono/utils/http-status";
import { explainObjectError } from "#shared/domain/cloudflare.ts";
import { problem, type ErrorCode, type ProblemDetails } from "#shared/protocol/errors.ts";
import type { RpcResult } from "../rpc-result.ts";
import { RETRY_AFTER_S } from "../auth/request-rate.ts";

/** The fields that some refusals have besides their code and detail. */
type ProblemExtras = Pick<ProblemDetails, "coordinator" | "loss" | "fenceOrder">;

/** Thrown to end a request with the problem that has this code. */
export class HttpProblem extends Error {
  readonly code: ErrorCode;
  readonly extras: ProblemExtras;

  constructor(code: ErrorCode, detail: string, extras: ProblemExtras = {}) {
    super(detail);
    this.name = "HttpProblem";
    this.code = code;
    this.extras = extras;
  }
}

/** Returns the value of a Durable Object's result, or throws its refusal as an `HttpProblem`. */
export function unwrap<T>(result: RpcResult<T>): T {
  if (result.ok) return result.value;
  const { ok: _, code, detail, ...extras } = result;
  throw new HttpProblem(code, detail, extras);
}

export function errorToResponse(error: Error, c: Context): Response {
  if (error instanceof HttpProblem) return problemResponse(c, error.code, error.message, error.extras);
  if (error instanceof SyntaxError || (error instanceof HTTPException && error.status < 500)) {
    return problemResponse(
      c,
      "invalid-request",
      "the whole body: it is not JSON: send one JSON object as application/json",
    );
  }
  // Any other error comes from the Durable Object or the connection to it, so it is unknown whether the request took
  // effect.
  console.error(JSON.stringify({ message: "request failed", path: c.req.path, error: String(error) }));
  const limit = explainObjectError(error.message);
  if (limit !== null) return problemResponse(c, "coordinator-unavailable", `${limit.detail}: ${limit.remedy}`);
  return problemResponse(c, "coordinator-unavailable", "the dataservice's object did not answer: try again");
}

export function problemResponse(c: Context, code: ErrorCode, detail: string, extras: ProblemExtras = {}): Response {
  const body = { ...problem(code, detail), ...extras };
  if (code === "unauthorized") c.header("WWW-Authenticate", "Bearer");
  if (code === "too-many-requests") c.header("Retry-After", String(RETRY_AFTER_S));
  return c.body(JSON.stringify(body), body.status as ContentfulStatusCode, {
    "Content-Type": "application/problem+json",
  });
}
