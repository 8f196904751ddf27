/**
 * Transfers the end of a dead primary's log, which no replica has received (the "tail"), from its agent to the
 * successor's. It is sent as raw segment bytes, in pieces. The log is only read, and only once its server is certain to
 * write no more. The response is signed, because it is written into the successor's log.
 */
import * as z from "zod";
import type { LogPoint } from "#shared/domain/messages.ts";
import type { Lsn } from "#shared/domain/position.ts";

export const TAIL = { method: "POST", path: "/tail" } as const;

const MAX_PIECE_BYTES = 4 * 1_024 * 1_024;
/** A piece is sent as base64. */
export const MAX_TAIL_RESPONSE_BYTES = Math.ceil(MAX_PIECE_BYTES / 3) * 4;

const zLsn = z.string().regex(/^[0-9A-Fa-f]{1,8}\/[0-9A-Fa-f]{1,8}$/);
export const zTailRequest = z.strictObject({
  epoch: z.int().min(1),
  /** The end point of the whole transfer. */
  until: z.strictObject({ timeline: z.int().min(1), lsn: zLsn }),
  from: zLsn,
  bytes: z.int().min(1).max(MAX_PIECE_BYTES),
  offset: z.int().min(0).optional(),
});

/** A request for one piece. */
export interface TailRequest {
  epoch: number;
  until: LogPoint;
  from: Lsn;
  bytes: number;
  /** See `TailRange`. */
  offset?: number | undefined;
}
