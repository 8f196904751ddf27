/** `GET /v1/dataservices/{s}/production`: what a dataservice still lacks for production. */
import * as z from "zod";
import { PRODUCTION_TOPICS } from "../domain/production.ts";

const zItem = z.strictObject({
  topic: z.string().describe(PRODUCTION_TOPICS.join(", ")),
  lacks: z
    .string()
    .nullable()
    .describe("a stable code; null if nothing is lacking, `unknown` while members do not report"),
  detail: z.string(),
  commands: z
    .array(z.strictObject({ host: z.string().nullable(), line: z.string() }))
    .describe("lines for a shell, with words in capitals to fill in; `host` is null where any console will do"),
});

export const zProduction = z.strictObject({ items: z.array(zItem) });
