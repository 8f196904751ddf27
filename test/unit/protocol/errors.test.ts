import { describe, expect, it } from "vitest";
import type { RequestRefusal } from "#shared/core/cluster/state/state.ts";
import { ERRORS, problem, type ErrorCode } from "#shared/protocol/errors.ts";

/** The compiler refuses this when the machine can refuse with a code that the table lacks. */
const everyRefusal: RequestRefusal["code"] extends ErrorCode ? true : never = true;

describe("the table of error codes", () => {
  const entries = Object.entries(ERRORS);

  it("covers every refusal of the coordinator's state machine", () => {
    expect(everyRefusal).toBe(true);
    expect(entries.length).toBeGreaterThan(20);
  });

  it.each(entries)("%s has a kebab-case name, an HTTP error status and a unique title", (code, { status, title }) => {
    expect(code).toMatch(/^[a-z]+(-[a-z]+)*$/);
    expect(status).toBeGreaterThanOrEqual(400);
    expect(status).toBeLessThanOrEqual(599);
    expect(entries.filter(([, other]) => other.title === title)).toHaveLength(1);
  });

  it.each(entries)("%s is marked retryable in line with its HTTP status", (_, { status, retryable }) => {
    // What the server could not do may be tried again, and so may what came too often. Of the client's other errors only
    // conflicts can pass by themselves.
    const allowed = status >= 500 || status === 429 ? [true] : status === 409 ? [true, false] : [false];
    expect(allowed).toContain(retryable);
  });

  it("is used to build an error response in the format of RFC 9457", () => {
    expect(problem("unknown-member", "member: 'db9' is no member")).toEqual({
      type: "urn:interrex:error:unknown-member",
      title: "No such member",
      status: 404,
      code: "unknown-member",
      detail: "member: 'db9' is no member",
      retryable: false,
    });
  });
});
