/** What a poll reports about the host's connector, and the routes that a reply gives it. */
import * as z from "zod";
import { zCount, zName, zSet, zText, zUpstream } from "./common.ts";
import { MAX_CLIENTS, MAX_FORECAST_ENTRIES } from "./limits.ts";

/** `reason` is one of `CUT_REASONS`, or one that only a newer agent knows. */
export type CutCount = z.infer<typeof zCutCount>;
const zCutCount = z.strictObject({ reason: z.string().regex(/^[a-z-]{1,64}$/), count: zCount });

/** What happened to a connector's sessions in the latest switch or failover. */
export type SessionMoves = z.infer<typeof zSessionMoves>;
const zSessionMoves = z.strictObject({
  /** The epoch in which the switch began, or that the failover has ended. */
  epoch: zCount,
  /**
   * The switch's operation number, set once the connector has prepared for that switch: it has read the database's
   * catalogs and saved the state of the idle sessions.
   */
  preparedFor: zCount.optional(),
  /** Sessions that may still move, and need their old server for that. */
  leaving: zCount,
  /** Sessions whose state is saved, and that wait for their next server. */
  parked: zCount,
  moved: zCount,
  cut: z.array(zCutCount).max(50),
});

/** `target` is set for readers on a replica, which are cut only by a switch to that member. */
export type WouldCut = z.infer<typeof zWouldCut>;
const zWouldCut = zCutCount.extend({ target: zName.optional() });

export type FailoverForecast = NonNullable<CutForecast["failover"]>;
export type CutForecast = z.infer<typeof zCutForecast>;
const zCutForecast = z.strictObject({
  keepsSessions: z.boolean(),
  /** The open sessions that a switch would cut. Entries with a count of 0 are left out. */
  wouldCut: z.array(zWouldCut).max(MAX_FORECAST_ENTRIES),
  /**
   * What a failover that loses nothing would do to the writers' open sessions, if they were idle. Absent if the
   * connector does not keep sessions in a failover.
   */
  failover: z.strictObject({ kept: zCount, cut: z.array(zCutCount).max(50) }).optional(),
});

export type ConnectorOrigin = NonNullable<ConnectorReport["origin"]>;
export type RoundReport = NonNullable<ConnectorReport["round"]>;
export type ConnectorReport = z.infer<typeof zConnectorReport>;
export const zConnectorReport = z.strictObject({
  pid: zCount,
  state: z.enum(["online", "offline", "on-hold"]),
  /** How many connections were accepted since the connector started, and how many of them are open. */
  created: zCount,
  active: zCount,
  /** The same counts for each member that served the connections. */
  targets: z.array(z.strictObject({ member: zName, created: zCount, active: zCount })).max(100),
  /**
   * What is needed to recognise the connector's sessions on a server: the host's addresses without the loopback
   * interface's, and the most sessions that it has recently had with one server. Absent with `send_proxy`, and until
   * every connector process has reported.
   */
  origin: z
    .strictObject({ addresses: z.array(zText(MAX_CLIENTS.text)).max(MAX_CLIENTS.addresses), peak: zCount })
    .optional(),
  /** Present with `keep_sessions`, from the first switch on. */
  sessions: zSessionMoves.optional(),
  forecast: zCutForecast.optional(),
  /**
   * Present while a switch holds new connections: the latest `DrainRound` whose waiting clients have been let in, and
   * the longest time that a transaction has been idle whose session is still to be saved.
   */
  round: z.strictObject({ number: zCount, stalledMs: zCount }).optional(),
});

export type SessionPreparation = z.infer<typeof zSessionPreparation>;
const zSessionPreparation = z.strictObject({
  op: zCount,
  target: zName,
  /**
   * How long readers on the target have to finish their transactions before the connector makes new clients wait. If
   * absent, the switch waits for those readers while clients are already waiting.
   */
  readersMs: zCount.optional(),
});

/** One attempt of a switch to wait for the open transactions. Every round after round 0 lets the waiting clients in. */
export type DrainRound = z.infer<typeof zDrainRound>;
const zDrainRound = z.strictObject({
  op: zCount,
  number: zCount,
  /** Clients that arrive within this time are let in too. */
  openMs: zCount,
  /** For how long a connector may let statements outside of transactions pass. */
  forMs: zCount,
});

/** Where a connector sends traffic. Once `validMs` has passed, the connector forwards nothing. */
export type Route = z.infer<typeof zRoute>;
export const zRoute = z.discriminatedUnion("service", [
  z.strictObject({
    service: z.literal("read-write"),
    epoch: zCount,
    target: zUpstream.nullable(),
    /** While this is set, open sessions continue and new connections wait. */
    hold: z.boolean(),
    validMs: zCount,
    /** How long ago the target last polled. */
    heardMsAgo: zCount.optional(),
    /** The target of the switch for which new connections wait. */
    switchTo: zName.optional(),
    /** For how much longer clients are to wait for a primary, even beyond `hold_timeout_ms`. */
    holdMs: zCount.optional(),
    /** The switch for which the connector is to save idle sessions, while clients continue. */
    prepareFor: zSessionPreparation.optional(),
    /** Set while the primary does not block sessions yet, so that clients may be let in. */
    round: zDrainRound.optional(),
    /** Set if this epoch began with a switch from that earlier epoch, and so has all of its commits. */
    inherits: zCount.optional(),
    /** No commit waits for a replica, so no cancel can end such a wait. */
    isAsync: zSet,
  }),
  /** The replicas that may serve readers. None has data older than `maxLatencyMs`. */
  z.strictObject({
    service: z.literal("read-only"),
    epoch: zCount,
    targets: z.array(zUpstream).max(100),
    maxLatencyMs: zCount,
    validMs: zCount,
  }),
]);
