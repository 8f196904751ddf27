/** The event `sync-degraded`: fewer replicas can acknowledge commits than the operator has asked for. */
import { emitOnce, type StepContext } from "../context.ts";
import type { PhaseOf } from "../state.ts";

const KEY = '{"kind":"sync-degraded"';

/**
 * Reports each shortage once. The replicas of a new dataservice get `silentMs` to begin streaming: nothing has degraded
 * while they do.
 * Spec: SYNC-5
 */
export function reportShortage(work: StepContext, { primary, proof }: PhaseOf<"reigning">, available: number): void {
  const { syncPolicy, settings } = work.durable;
  const { k, onLoss } = syncPolicy;
  if (available >= k) return forgetShortage(work);
  if (proof === "founded" && work.live.at - work.live.phaseAt < settings.silentMs) return;
  emitOnce(work, { kind: "sync-degraded", member: primary, k, available, onLoss });
}

function forgetShortage(work: StepContext): void {
  const reported = work.live.reported.filter((key) => !key.startsWith(KEY));
  if (reported.length < work.live.reported.length) work.live = { ...work.live, reported };
}
