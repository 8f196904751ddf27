/** Too few replicas for synchronous commits: the event, and the refusal of what would cause it. */
import { emitOnce, type StepContext } from "../context.ts";
import type { PhaseOf } from "../state.ts";
import type { MemberName } from "../../../domain/names.ts";
import { livingPrimary } from "../datasources.ts";
import { type Answer, refused } from "../responses.ts";
import { membersFit } from "./sync-sets.ts";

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

/** Why synchronous commits would wait without `name`; null when enough replicas are left that can acknowledge them. */
export function refuseFewer(work: StepContext, name: MemberName): Answer | null {
  const { dataservice, durability, members, syncPolicy } = work.durable;
  if (durability !== "sync") return null;
  const primary = livingPrimary(work);
  const left =
    primary === null
      ? Object.values(members).filter((other) => other.name !== name && !other.neverPrimary).length - 1
      : membersFit(work, primary, []).filter((other) => other !== name).length;
  if (left >= syncPolicy.k) return null;
  return refused(
    "wrong-state",
    `each commit in '${dataservice}' waits for ${syncPolicy.k} replicas, and without '${name}' there would be ${left}: add or recover another member first, or \`set durability\``,
  );
}
