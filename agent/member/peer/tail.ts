/**
 * The end of a dead primary's log, on its way from its agent to the successor's: raw bytes of the segments, piece by
 * piece. It is only read, and only from a server that is dead and whose epoch is released. The answer is signed,
 * because it goes into a server's log.
 */
import * as z from "zod";
import type { LogPoint } from "#shared/domain/messages.ts";
import type { Lsn } from "#shared/domain/position.ts";

export const TAIL = { method: "POST", path: "/tail" } as const;

const LONGEST_PIECE_BYTES = 4 * 1_024 * 1_024;
/** A piece travels in base64. */
export const LONGEST_ANSWER_BYTES = Math.ceil(LONGEST_PIECE_BYTES / 3) * 4;

const zLsn = z.string().regex(/^[0-9A-Fa-f]{1,8}\/[0-9A-Fa-f]{1,8}$/);
export const zTailRequest = z.strictObject({
  epoch: z.int().min(1),
  /** The point up to which the log is wanted in all. */
  until: z.strictObject({ timeline: z.int().min(1), lsn: zLsn }),
  from: zLsn,
  bytes: z.int().min(1).max(LONGEST_PIECE_BYTES),
  offset: z.int().min(0).optional(),
});

/** Asks for one piece. */
export interface TailRequest {
  epoch: number;
  until: LogPoint;
  from: Lsn;
  bytes: number;
  /** See `TailRange`. */
  offset?: number | undefined;
}
