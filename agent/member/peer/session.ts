/** A connector's question about a session, which the primary's agent answers. Spec: COMMIT-2 */
import * as z from "zod";

export const SESSION = { method: "POST", path: "/session" } as const;

/** These become part of a query. */
const zToken = z.string().regex(/^[\d:,-]*$/);
export const zSessionQuestion = z.object({ session: z.int(), since: zToken.optional(), mark: zToken.optional() });
export const zSessionState = z.object({
  port: z.int().nullable(),
  isEncrypted: z.boolean(),
  activity: z.enum(["idle", "running", "flushing", "waiting"]),
  ageMs: z.number(),
  snapshot: zToken,
  mark: zToken,
  isReplicated: z.boolean(),
});
