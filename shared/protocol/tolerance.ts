/**
 * `GET /v1/dataservices/{s}/tolerance`: how long a disturbance the timing settings tolerate, and how close the hosts
 * have come to that limit.
 */
import * as z from "zod";
import { zName } from "../domain/wire/common.ts";

const zSilence = z.strictObject({
  ms: z.number().describe("how much later than it was due the host's poll came"),
  endedWallMs: z.number(),
});

const zUsage = z.strictObject({
  day: z
    .strictObject({
      workerRequests: z.number(),
      objectRequests: z.number(),
      rowsRead: z.number(),
      rowsWritten: z.number(),
    })
    .describe("at rest, with a scrape each minute"),
  freePlanPercent: z.number().describe("of the daily limit that is reached first"),
  plan: z.string().describe("`free` up to 75 percent, otherwise `paid`"),
  detail: z.string(),
  remedy: z.string(),
  commands: z.array(z.string()).describe("the console's commands that the remedy names"),
});

export const zTolerance = z.strictObject({
  timing: z.string().nullable().describe("null if the settings are none of the tested timings"),
  toleranceMs: z.number().describe("the longest disturbance that is harmless, under the durability in force"),
  observedMs: z.number().describe("how far back the members' silences are known, 30 days at most"),
  longest: zSilence.extend({ host: zName }).nullable().describe("of all members"),
  affordable: z
    .string()
    .nullable()
    .describe(
      "the shortest timing that outlasts it, null if none does; at least `default` until every member was observed for 7 days",
    ),
  hosts: z.array(
    z.strictObject({
      host: zName,
      isMember: z.boolean(),
      observedMs: z.number(),
      silences: z.array(zSilence).describe("the longest of each day, the longest first"),
    }),
  ),
  detail: z.string(),
  remedy: z.string(),
  commands: z.array(z.string()).describe("the console's commands that the remedy names; they are alternatives"),
  usage: zUsage
    .optional()
    .describe("what this timing uses of a Cloudflare account; absent on a self-hosted coordinator"),
});

export type ToleranceView = z.infer<typeof zTolerance>;
