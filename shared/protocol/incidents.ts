/**
 * The schemas of incidents, the periods in which no writes were possible. The console, the status page and webhooks
 * show these bodies, and add nothing to them.
 */
import * as z from "zod";

const zSpan = z.strictObject({ fromWallMs: z.number(), toWallMs: z.number() });

const zIncidentLine = z.strictObject({
  id: z.int(),
  /** In an `interruption` the primary did not change. */
  kind: z.enum(["switch", "failover", "interruption"]),
  isPlanned: z.boolean(),
  fromWallMs: z.number(),
  /** Null while it lasts. */
  toWallMs: z.number().nullable(),
  durationMs: z.number(),
  /** The duration is an upper bound: clients may have been able to write for a part of it. */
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
  /** Covers the last 30 days, or the time since recording began. Null before the first primary. */
  availability: zSpan
    .extend({
      percent: z.number(),
      plannedMs: z.number(),
      unplannedMs: z.number(),
      /**
       * The time in which the coordinator was away, or lacked the reports that show whether clients can write. It does
       * not count as available, and can overlap incidents.
       */
      unobservedMs: z.number(),
    })
    .nullable(),
  /** The times that make up `unobservedMs`, the oldest first. */
  unobserved: z.array(zSpan),
  /** Present if agents poll rarely. A pause in writes up to this long can fall between two polls, and be missing. */
  resolutionMs: z.number().optional(),
  /** The newest first. */
  incidents: z.array(zIncidentLine),
});

export type IncidentLine = z.infer<typeof zIncidentLine>;
export type Incident = z.infer<typeof zIncident>;
export type Incidents = z.infer<typeof zIncidents>;
