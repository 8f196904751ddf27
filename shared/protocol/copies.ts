/** The schemas for copies of a coordinator's storage, which are made for its standby, for a move, and for a backup. */
import * as z from "zod";
import { zAddress, zName } from "../domain/wire/common.ts";

/**
 * A request with this header must be answered by the active coordinator. A standby refuses it, instead of answering
 * from its copy.
 */
export const DECIDING_HEADER = "interrex-deciding";
/** The limit for a copy's JSON. The Durable Object holds all rows of a copy in memory at once. */
export const MAX_COPY_BYTES = 32 * 1_048_576;

const zCount = z.int().min(0);

export const zPair = z.strictObject({ id: zCount, own: zAddress, other: zAddress, isEnded: z.boolean() });

export const MAX_OWN_CHANGES = { revoked: 2_000, others: 50, text: 300 };

/** What operators have changed at a coordinator, newest first. The other may have taken over without it. */
const zOwnChanges = z.object({
  revoked: z.array(z.string().max(64)).max(MAX_OWN_CHANGES.revoked).describe("the ids of tokens"),
  others: z
    .array(z.object({ id: zCount, wallMs: z.number(), text: z.string().max(MAX_OWN_CHANGES.text) }))
    .max(MAX_OWN_CHANGES.others)
    .describe("events"),
});
export type OwnChanges = z.infer<typeof zOwnChanges>;

/**
 * The state of one coordinator of a pair. Unknown fields are ignored, because the two are upgraded one after the other.
 */
export const zSide = z.object({
  role: z.enum(["deciding", "taking-over", "superseded"]),
  number: zCount,
  version: zCount,
  creation: z.string().describe("differs between two dataservices of one name"),
  pair: zPair.nullable(),
  cursor: z.string().describe("of the copy that it holds; empty if it needs a whole one"),
  changes: zOwnChanges.optional().describe("while a whole copy is about to replace its storage"),
});
export type Side = z.infer<typeof zSide>;

export const zPairing = z.strictObject({ pair: zPair, other: zSide.nullable() });
export type Pairing = z.infer<typeof zPairing>;

const zTable = z.strictObject({
  columns: z.array(z.string().regex(/^[a-z][a-z\d_]*$/)),
  rows: z.array(z.array(z.union([z.string(), z.number(), z.null()]))),
  kept: z.array(z.tuple([z.int(), z.int()])).describe("the ranges of keys whose earlier rows stay"),
});

export const zCopy = z.strictObject({
  dataservice: zName,
  creation: z.string(),
  mac: z.string().describe("shows whether both coordinators have one secret"),
  migration: zCount.describe("the version of the tables"),
  since: z.string().describe("the cursor of the copy that this continues; empty if it is whole"),
  cursor: z.string(),
  tables: z.record(z.string(), zTable),
});
export type Copy = z.infer<typeof zCopy>;

export const zSecrets = z.strictObject({
  secret: z.string(),
  authority: z.string().nullable().describe("the key and certificate of its own CA, as PEM"),
});
export type CoordinatorSecrets = z.infer<typeof zSecrets>;
