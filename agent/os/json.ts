/** Reads JSON of a known shape: a file of the agent's own, or what a peer has sent. */
import type { z } from "zod";

/** Null if the text is not JSON, or has another shape. */
export function readJson<T>(text: string, schema: z.ZodType<T>): T | null {
  try {
    return schema.safeParse(JSON.parse(text)).data ?? null;
  } catch {
    return null;
  }
}
