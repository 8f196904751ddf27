/** Builds the error response for a request whose parameters or body do not match the schema of its route. */
import type { Context } from "hono";
import type { z } from "zod";
import { redactSecrets } from "#shared/domain/secret-text.ts";
import { HttpProblem } from "./problems.ts";

/** Names and values in error messages are truncated to this length. */
const MAX_QUOTED_LENGTH = 80;

type Validation = { target: string } & ({ success: true } | { success: false; error: z.ZodError });

/**
 * The hook that runs after each validation. `explain` may find a better reason for the refusal than the schema does.
 */
export function refuseInput(
  result: Validation,
  c: Context,
  explain: (body: unknown) => HttpProblem | null = () => null,
): Promise<never> | undefined {
  return result.success ? undefined : refuse(result.target, result.error, { c, explain });
}

async function refuse(
  target: string,
  error: z.ZodError,
  { c, explain }: { c: Context; explain: (body: unknown) => HttpProblem | null },
): Promise<never> {
  const input = await readInput(target, c);
  const detail = describeInvalidInput(error, input);
  throw (target === "json" ? explain(input) : null) ?? new HttpProblem("invalid-request", detail);
}

export function describeInvalidInput({ issues: [issue] }: z.ZodError, input: unknown): string {
  return issue ? describeIssue(issue, input) : "the request is not of the documented shape";
}

async function readInput(target: string, c: Context): Promise<unknown> {
  switch (target) {
    case "json":
      return c.req.json();
    case "query":
      return c.req.query();
    case "header":
      return c.req.header();
    default:
      return c.req.param();
  }
}

/** Describes a schema violation: the field's path, its value, and what is allowed. */
function describeIssue(issue: z.core.$ZodIssue, input: unknown): string {
  const path = issue.code === "unrecognized_keys" ? [...issue.path, issue.keys[0] ?? ""] : issue.path;
  const field = path.length === 0 ? "the whole body" : path.map((key) => redactAndTruncate(String(key))).join(".");
  const value = isSecret(path.at(-1)) ? "what was given" : formatValue(valueAt(input, path));
  return `${field}: ${value} is not accepted: ${describeAllowed(issue)}`;
}

function describeAllowed(issue: z.core.$ZodIssue): string {
  if (issue.code === "unrecognized_keys") return "there is no such field: leave it out";
  if (issue.code === "invalid_value") return `use one of ${issue.values.map(formatValue).join(", ")}`;
  return issue.message;
}

function valueAt(input: unknown, path: readonly PropertyKey[]): unknown {
  return path.reduce<unknown>((value, key) => {
    const isObject = typeof value === "object" && value !== null;
    return isObject && Object.hasOwn(value, key) ? (value as Record<PropertyKey, unknown>)[key] : undefined;
  }, input);
}

function formatValue(value: unknown): string {
  // JSON cannot express a missing field, nor a bigint among the values that a schema allows.
  const text = typeof value === "bigint" ? `${value}` : (JSON.stringify(value, hideSecrets) ?? "nothing");
  return redactAndTruncate(text);
}

/** Removes secrets from a caller's input and truncates it, so that a response can quote it. */
export function redactAndTruncate(text: string): string {
  const safe = redactSecrets(text);
  return safe.length > MAX_QUOTED_LENGTH ? `${safe.slice(0, MAX_QUOTED_LENGTH)}...` : safe;
}

function hideSecrets(key: string, value: unknown): unknown {
  return isSecret(key) ? "..." : value;
}

/** Whether the value of this field must not be shown. */
function isSecret(field: PropertyKey | undefined): boolean {
  return field === "secret" || field === "token" || field === "routingKey";
}
