/** The messages with which members go on without a coordinator. */
import * as z from "zod";
import { MAX_PROMISE_MS } from "../settings.ts";
import { zCount, zMark, zName, zNames, zPosition, zSet } from "./common.ts";
import { MAX_JOURNAL_ENTRIES, MAX_LOCAL_REIGNS, OUTAGE_CAUSES } from "./limits.ts";

/** An unexpired promise not to take over, which this member has given to the primary `holder`. Spec: ALONE-4 */
export type PromiseReport = z.infer<typeof zPromise>;
export const zPromise = z.strictObject({
  holder: zName,
  epoch: zCount,
  remainingMs: z.number(),
  /**
   * Set for a long promise, which a member gives for longer than one lease while it reaches no coordinator either. The
   * holder can return it early, which ends it. `asker` is copied from the `PromiseRequest`.
   */
  long: z.strictObject({ id: zMark, asker: zMark }).optional(),
});

/** Identifies a long promise, and the member that gave it. Spec: ALONE-8 */
export type LongPromiseId = z.infer<typeof zLongPromiseIds>[number];
export const zLongPromiseIds = z.array(z.strictObject({ by: zName, id: zMark })).max(100);

/**
 * An epoch that a primary started without the coordinator. With `isCompared`, every other member's log was compared
 * with `fork`, and none had more. Spec: ALONE-9
 */
export type LocalReign = z.infer<typeof zLocalReigns>[number];
export const zLocalReigns = z
  .array(z.strictObject({ epoch: zCount, timeline: zCount, fork: zPosition, isCompared: zSet }))
  .max(MAX_LOCAL_REIGNS);

/**
 * The local epochs of another member, as its requests for promises have listed them. Its replicas follow it into these
 * epochs, so the coordinator must learn of them even if that member is lost.
 */
export type WitnessedReigns = z.infer<typeof zWitnessedReigns>;
export const zWitnessedReigns = z.strictObject({ holder: zName, reigns: zLocalReigns });

export type LocalOutage = Extract<LocalEvent, { kind: "outage" }>;
export type LocalEvent = z.infer<typeof zLocalEvent>;
const zLocalEvent = z.discriminatedUnion("kind", [
  /** A time in which the primary of `epoch` completed no writes. It ended at the time of its entry. */
  z.strictObject({
    kind: z.literal("outage"),
    epoch: zCount,
    cause: z.enum(OUTAGE_CAUSES),
    /** Null if the agent does not know when it began. */
    forMs: zCount.nullable(),
    /** It is counted from the last time that writes were known to be possible. */
    isAtMost: z.boolean(),
  }),
  z.strictObject({ kind: z.literal("server-started") }),
  /** The last primary has opened its server by itself. */
  z.strictObject({ kind: z.literal("resumed"), epoch: zCount }),
  /** An operator has run `rex agent continue`. */
  z.strictObject({ kind: z.literal("continued"), epoch: zCount, without: zNames }),
  /** After that order, commits have stopped waiting for these replicas. */
  z.strictObject({ kind: z.literal("commits-released"), without: zNames }),
]);

/**
 * What happened on a member while its coordinator did not reply. `id` grows with each entry, also across starts of the
 * agent, and `wallMs` is by the member's own clock. No decision depends on it, except on `commits-released`.
 * Spec: ALONE-14
 */
export type JournalEntry = z.infer<typeof zJournal>[number];
export const zJournal = z
  .array(z.strictObject({ id: zCount, wallMs: z.number(), event: zLocalEvent }))
  .max(MAX_JOURNAL_ENTRIES);

/**
 * The request for a promise not to take over. A primary that cannot reach the coordinator sends it to all other members
 * that could be elected.
 */
export type PromiseRequest = z.infer<typeof zPromiseRequest>;
export const zPromiseRequest = z.strictObject({
  holder: zName,
  epoch: z.int().min(1),
  /** How long the promise is binding, counted from when the other member receives the request. */
  bindsMs: z.int().min(1).max(MAX_PROMISE_MS),
  /** Identifies the holder's host: its `Poll.machine`, or else its `Poll.place`. */
  asker: zMark.optional(),
  /** Set if the holder started `epoch` without the coordinator: its last epoch that a coordinator started. */
  continues: z.int().min(1).optional(),
  /**
   * With a purpose, the response describes the giver's log. `resume` is for an epoch that the holder starts by itself,
   * and `trial` only asks whether that promise would be given. `continue` is for one that an operator has ordered. With
   * `catch-up` an open primary wants to know whether its commits can wait for the giver again.
   */
  purpose: z.enum(["trial", "resume", "continue", "catch-up"]).optional(),
  /** The holder's local epochs. With `resume` the last is the one that it is about to start. */
  localReigns: zLocalReigns.optional(),
});

/** What a member says about its own log, in response to a request with a `purpose`. */
export type PeerLog = z.infer<typeof zPeerLog>;
const zPeerLog = z.object({
  /** The present end of the log, and the furthest that it has reached, as far as they are known. */
  ends: z.array(zPosition).max(2),
  applied: z.number().nullable(),
  /** The server runs and has read all of its log, so it has nothing beyond `ends`. */
  isWhole: z.boolean(),
  /** It streams from the member that asks. */
  isStreaming: z.boolean(),
});

/** What comes with a promise. `extraMs` is set if it lasts longer than requested. An ordinary promise needs no body. */
export type PromiseTerms = Omit<z.infer<typeof zPromiseResponse>, "refusal">;
export const zPromiseResponse = z.object({
  refusal: zMark.optional(),
  extraMs: zCount.max(MAX_PROMISE_MS).optional(),
  log: zPeerLog.optional(),
});

/** With this, a connector that cannot reach the coordinator asks whether a replica may serve readers in this reign. */
export type ReaderRequest = z.infer<typeof zReaderQuestion>;
export const zReaderQuestion = z.strictObject({ primary: zName, epoch: z.int().min(1), maxLatencyMs: zCount });
