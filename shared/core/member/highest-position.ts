/**
 * Tracks the furthest position that this member's log has reached, in order to detect a log that has become shorter.
 *
 * A server never loses what it has flushed, neither by a crash nor by a restart. If its log ends earlier than before,
 * its data directory was replaced by an older copy, which may lack acknowledged commits. Spec: ID-14
 */
import { furtherPosition, hasReached, syncedPosition } from "../../domain/position.ts";
import { isDataInDoubt, setDurable, type StepContext } from "./context.ts";

/** Records how far the log reaches, in `durable.furthest`. */
export function recordHighestPosition(ctx: StepContext): void {
  const { durable, live } = ctx;
  const { position, applied, report } = live.view;
  // Positions that could later cause a false alarm are skipped. Before the bootstrap and during a rebuild, nothing
  // relies on the log. And the end of a stopped server's log may be only in the page cache, and be lost if the host
  // crashes.
  if (!durable.founded || isDataInDoubt(ctx) || position === null || report.state === "stopped") return;
  const synced = syncedPosition(position, applied);
  if (synced === null) return;
  const furthest = furtherPosition(durable.furthest, synced);
  if (furthest !== durable.furthest) setDurable(ctx, { furthest });
}

/** Whether a writable server has less log than it had before. Spec: ID-14 */
export function hasLostLog({ live, durable }: Pick<StepContext, "live" | "durable">): boolean {
  const { report, position } = live.view;
  const { furthest: mark } = durable;
  if (report.state !== "running" || !report.writable || position === null || mark === null) return false;
  return !hasReached(position, mark);
}
