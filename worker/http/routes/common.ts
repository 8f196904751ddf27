/** Schemas and helpers that the OpenAPI definitions of the routes share. */
import { z } from "@hono/zod-openapi";
import { zShownLoss } from "#shared/protocol/api.ts";
import { ERRORS, type ErrorCode } from "#shared/protocol/errors.ts";
import { zAddress, zName } from "#shared/domain/wire/common.ts";

const zProblem = z
  .object({
    type: z.string(),
    title: z.string(),
    status: z.int(),
    code: z.enum(Object.keys(ERRORS) as [ErrorCode, ...ErrorCode[]]),
    detail: z.string(),
    retryable: z.boolean(),
    coordinator: zAddress.optional().describe("from a standby, and after a move: the active coordinator"),
    loss: zShownLoss.optional().describe("with `loss-not-accepted`: the value for `acceptLoss` that accepts this loss"),
    fenceOrder: z.string().optional().describe("for an agent without state: the signed order to stop its server"),
  })
  .openapi("Problem");

/** The last sentence in the description of each route that waits for the hosts to confirm a change. */
export const WAITS_FOR_HOSTS =
  "The answer comes when the agents have confirmed the change, or after 4.5 s: the header `Interrex-Unconfirmed` then names the hosts that have not, and `the standby` if a takeover would undo the change.";

export const zPath = z.object({ s: zName.describe("the dataservice's name") });
export const zPathWithId = zPath.extend({
  id: z.string().regex(/^[0-9a-f]{12}$/, { error: "must be the id that the list shows" }),
});
export const zNumber = z.coerce.number().int().min(1).max(Number.MAX_SAFE_INTEGER);

/** The query parameters of a paginated list. */
export const zPage = (maxLimit: number) =>
  z.object({
    cursor: zNumber.optional().describe("`next` of the page before"),
    limit: z.coerce.number().int().min(1).max(maxLimit).default(100),
  });

/** The `Idempotency-Key` header, which requests that change something accept. */
export const zIdempotencyHeader = z.object({
  "idempotency-key": z
    .string()
    .regex(/^[\x21-\x7e]{1,255}$/, { error: "must be 1 to 255 visible characters of ASCII" })
    .optional()
    .describe(
      "Of your choice: for a day the same request with the same key is answered again, and changes nothing more",
    ),
});

export const SECURITY = [{ token: [] }];

export const json = <T extends z.ZodType>(schema: T, description: string) => ({
  description,
  content: { "application/json": { schema } },
});
export const body = <T extends z.ZodType>(schema: T) => ({
  required: true,
  content: { "application/json": { schema } },
});
export const errorResponses = {
  default: { description: "Refused", content: { "application/problem+json": { schema: zProblem } } },
};
