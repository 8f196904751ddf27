/** Parses JSON of a known shape, from one of the agent's files or from a peer. */
import type { z } from "zod";

/** Returns null if the text is not JSON, or does not match the schema. */
export function readJson<T>(text: string, schema: z.ZodType<T>): T | null {
  try {
    return schema.safeParse(JSON.parse(text)).data ?? null;
  } catch {
    return null;
  }
}
