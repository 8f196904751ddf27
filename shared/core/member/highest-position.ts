/**
 * The furthest position that this member's log has reached, and how a shorter log is recognised (Spec: ID-14).
 *
 * A server loses nothing that it has flushed, neither by a crash nor by a restart. If its log ends earlier than before,
 * its data directory is an older copy, and lacks what the server may have acknowledged.
 */
import { furtherPosition, hasReached, syncedPosition } from "../../domain/position.ts";
import { isDataInDoubt, setDurable, type StepContext } from "./context.ts";

/**
 * Notes how far the log reaches. The log of an unfounded member is not relied on. That of a dead server may only be in
 * the kernel's memory, and be lost with the host.
 */
export function recordHighestPosition(ctx: StepContext): void {
  const { durable, live } = ctx;
  const { position, applied, report } = live.view;
  if (!durable.founded || isDataInDoubt(ctx) || position === null || report.state === "stopped") return;
  const synced = syncedPosition(position, applied);
  if (synced === null) return;
  const mark = furtherPosition(durable.furthest, synced);
  if (mark !== durable.furthest) setDurable(ctx, { furthest: mark });
}

/** Whether a server that accepts writes has less log than before. Spec: ID-14 */
export function hasLostLog({ live, durable }: Pick<StepContext, "live" | "durable">): boolean {
  const { report, position } = live.view;
  const { furthest: mark } = durable;
  if (report.state !== "running" || !report.writable || position === null || mark === null) return false;
  return !hasReached(position, mark);
}
