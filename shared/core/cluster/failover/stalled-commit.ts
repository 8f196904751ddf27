/**
 * A primary whose disk hangs: its processes live, and its clients wait. Its agent then tries a commit of its own. If
 * that gets no answer for `stallMs`, the reign is ended, provided that another member can take over. The same holds
 * for a primary that answers no new connection.
 */
import { eligibleMembers } from "./candidates.ts";
import { isHeard } from "../datasources.ts";
import type { PhaseOf } from "../state.ts";
import { isProtected, missingQuorums } from "../durability/sync-sets.ts";
import { isLossBeyondLimit } from "./no-primary.ts";
import type { StepContext } from "../context.ts";

type Reigning = PhaseOf<"reigning">;

/** Whether the living primary answers no commit or no new connection, and another member can take over. Spec: FENCE-2, FENCE-8 */
export function isStalled(ctx: StepContext, { primary, epoch }: Reigning): boolean {
  const { policy, settings, plan } = ctx.durable;
  const host = ctx.live.hosts[primary];
  // An older report says nothing about the disk now. A switch ends, or is undone, by itself.
  if (policy !== "automatic" || plan?.kind === "switch" || host?.handledAt !== ctx.live.at) return false;
  const { commitWaitMs, acceptWaitMs } = host.poll.server?.health ?? {};
  if (Math.max(commitWaitMs ?? 0, acceptWaitMs ?? 0) < settings.stallMs) return false;
  const others = eligibleMembers(ctx, { epoch }).filter((name) => name !== primary && isHeard(ctx, name));
  if (others.length === 0 || missingQuorums(ctx, others).length > 0) return false;
  // If only an operator could allow the successor, the disk is waited for.
  return isProtected(ctx) || !isLossBeyondLimit(ctx, { epoch, deposed: primary });
}

/** Which of the two ends the reign of a stalled primary. A disk that hangs may cause both. */
export function stallCause({ durable, live }: StepContext, { primary }: Reigning): "commit-stalled" | "not-accepting" {
  const commitWaitMs = live.hosts[primary]?.poll.server?.health.commitWaitMs ?? 0;
  return commitWaitMs >= durable.settings.stallMs ? "commit-stalled" : "not-accepting";
}
