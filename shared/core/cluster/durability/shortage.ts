/**
 * Emits the event `sync-degraded`, which says that fewer replicas can acknowledge commits than the operator has asked
 * for.
 */
import { emitOnce, type StepContext } from "../state/context.ts";
import { areCommitsLocal } from "./default.ts";
import type { PhaseOf } from "../state/state.ts";

const EVENT_KEY_PREFIX = '{"kind":"sync-degraded"';

/**
 * Reports, once per shortage, that fewer than `k` replicas can acknowledge. The replicas of a new dataservice first get
 * `silentMs` to begin streaming. During that time a shortage is reported only if the sync set's `k` is lowered because
 * of it (`isLowered`). Spec: SYNC-5
 */
export function reportShortage(
  ctx: StepContext,
  { primary, proof }: PhaseOf<"reigning">,
  { available, isLowered }: { available: number; isLowered: boolean },
): void {
  const { syncPolicy, settings } = ctx.durable;
  const { k, onLoss } = syncPolicy;
  if (available >= k || areCommitsLocal(ctx)) return forgetShortage(ctx);
  if (!isLowered && proof === "founded" && ctx.live.at - ctx.live.phaseAt < settings.silentMs) return;
  emitOnce(ctx, { kind: "sync-degraded", member: primary, k, available, onLoss });
}

function forgetShortage(ctx: StepContext): void {
  const reported = ctx.live.reported.filter((key) => !key.startsWith(EVENT_KEY_PREFIX));
  if (reported.length < ctx.live.reported.length) ctx.live = { ...ctx.live, reported };
}
