/** Limits how deep a body is nested: whatever walks a value that is deep enough runs out of stack. */
import type { MiddlewareHandler } from "hono";
import { HttpProblem } from "./problems.ts";

/** No body of the API is half as deep. */
const MAX_DEPTH = 32;

/** The size of the body must have been limited before. */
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
