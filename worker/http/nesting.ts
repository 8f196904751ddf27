/**
 * Limits the nesting depth of a request body, because recursive code would overflow the stack on a deeply nested value.
 */
import type { MiddlewareHandler } from "hono";
import { HttpProblem } from "./problems.ts";

/** This is more than twice the depth of any valid request body. */
const MAX_DEPTH = 32;

/** This reads the whole body, so it must run after the size limit. */
export const shallowBody: MiddlewareHandler = async (c, next) => {
  if (c.req.raw.body !== null && isTooDeep(await c.req.text())) {
    const detail = `the whole body: it is nested more than ${MAX_DEPTH} deep: send what /docs describes`;
    throw new HttpProblem("invalid-request", detail);
  }
  return next();
};

function isTooDeep(json: string): boolean {
  let [depth, isInString] = [0, false];
  for (let at = 0; at < json.length && depth <= MAX_DEPTH; at += 1) {
    const sign = json[at];
    if (sign === '"') isInString = !isInString;
    else if (isInString) at += Number(sign === "\\");
    else if (sign === "[" || sign === "{") depth += 1;
    else if (sign === "]" || sign === "}") depth -= 1;
  }
  return depth > MAX_DEPTH;
}
