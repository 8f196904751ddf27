/**
 * Decides whether this agent may send the successor the end of its dead primary's log, which replication has not
 * delivered.
 */
import type { LogPoint } from "../../domain/messages.ts";
import { lsnDistance } from "../../domain/position.ts";
import type { Epoch } from "../../domain/reign.ts";
import { isDataInDoubt } from "./context.ts";
import type { MemberState } from "./state.ts";

/** What a successor requests: the log of `epoch`, up to `until`. */
export interface RequestedTail {
  epoch: Epoch;
  until: LogPoint;
}

/**
 * Whether the requested log may be read from this disk. The server must be stopped and that epoch released, so that the
 * log can no longer change. The request must not reach beyond the log's end. Spec: PEER-2
 */
export function mayGiveTail(state: MemberState, { epoch, until }: RequestedTail): boolean {
  const { durable, phase, live } = state;
  const { report, tail } = live.view;
  const isDead = phase.kind === "closed" && report.state === "stopped" && !isDataInDoubt(state);
  if (!isDead || tail === null || durable.attempted !== epoch || durable.released < epoch) return false;
  return until.timeline === tail.timeline && lsnDistance(tail.lsn, until.lsn) >= 0n;
}
