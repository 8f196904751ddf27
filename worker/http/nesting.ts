/**
 * Limits the nesting depth of a request body, because recursive code would overflow the stack on a deeply nested value.
 */
import type { MiddlewareHandler } from "hono";
import { HttpProblem } from "./problems.ts";

/** This is more than twice the depth of any valid request body. */
const MAX_DEPTH = 32;

/** This reads the whole body, so it must run after the size limit. */
export const limitBodyDepth: MiddlewareHandler = async (c, next) => {
  if (c.req.raw.body !== null && isTooDeep(await c.req.text())) {
    const detail = `the whole body: it is nested more than ${MAX_DEPTH} deep: send what /docs describes`;
    throw new HttpProblem("invalid-request", detail);
  }
  return next();
};

function isTooDeep(json: string): boolean {
  let [depth, isInString] = [0, false];
  for (let index = 0; index < json.length && depth <= MAX_DEPTH; index += 1) {
    const char = json[index];
    if (char === '"') isInString = !isInString;
    else if (isInString) index += Number(char === "\\");
    else if (char === "[" || char === "{") depth += 1;
    else if (char === "]" || char === "}") depth -= 1;
  }
  return depth > MAX_DEPTH;
}
