/** The times without writes. The console, the page and webhooks show these bodies, and add nothing to them. */
import * as z from "zod";

const zSpan = z.strictObject({ fromWallMs: z.number(), toWallMs: z.number() });

const zIncidentLine = z.strictObject({
  id: z.int(),
  /** In an `interruption` the primary has stayed. */
  kind: z.enum(["switch", "failover", "interruption"]),
  isPlanned: z.boolean(),
  fromWallMs: z.number(),
  /** Null while it lasts. */
  toWallMs: z.number().nullable(),
  durationMs: z.number(),
  /** Clients may have written for a part of that time. */
  isAtMost: z.boolean(),
  oldPrimary: z.string(),
  newPrimary: z.string().nullable(),
  cause: z.strictObject({ code: z.string(), text: z.string() }),
  loss: z.strictObject({
    /** `unknown` until there is a successor. */
    verdict: z.enum(["none", "unknown", "possible", "certain"]),
    /** Every write that may be lost was acknowledged in this time. */
    window: zSpan.nullable(),
    text: z.string(),
  }),
});

export const zIncident = zIncidentLine.extend({
  evidence: z.array(z.string()),
  sessions: z.string(),
  /** `atMs` counts from `fromWallMs`. */
  timeline: z.array(z.strictObject({ atMs: z.number(), text: z.string() })),
  unknowns: z.array(z.string()),
  todo: z.array(z.string()),
});

export const zIncidents = z.strictObject({
  /** Of the last 30 days, or since incidents are recorded. Null before the first primary. */
  availability: zSpan
    .extend({
      percent: z.number(),
      plannedMs: z.number(),
      unplannedMs: z.number(),
      /** In which the coordinator heard no member. It counts as available, unless it is part of an incident. */
      unobservedMs: z.number(),
    })
    .nullable(),
  /** The times that make up `unobservedMs`, the oldest first. */
  unobserved: z.array(zSpan),
  /** The newest first. */
  incidents: z.array(zIncidentLine),
});

export type IncidentLine = z.infer<typeof zIncidentLine>;
export type Incident = z.infer<typeof zIncident>;
export type Incidents = z.infer<typeof zIncidents>;
