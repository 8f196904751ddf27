/**
 * Changes settings while the dataservice runs. Agents use some of the settings too, and learn of a change only with
 * their next poll. Until then the coordinator uses whichever value is safe:
 * - An earlier, longer lease may still be running. The coordinator waits for its end (`longestValidity`,
 *   lease/lease.ts).
 * - Agents may still poll at an earlier, longer interval. They do not count as silent before it has passed
 *   (silence.ts).
 * - Agents get a longer interval only once the lease is long enough for it (reply/poll-interval.ts).
 *   Spec: SETTING-2, SETTING-3
 */
import { type Settings, SETTINGS } from "../../../domain/settings.ts";
import { emit, type StepContext } from "../state/context.ts";
import { isReignChanging } from "../members/datasources.ts";
import { yieldToOperator } from "../operations/rejoin.ts";
import { type ClusterResponse, refuseWhileRestoring, refuseOperationUnderWay } from "../state/responses.ts";
import { isRestoring } from "../state/voucher.ts";
import type { SettingsChange, SettingsEvent } from "../../../domain/settings-change.ts";

/** Applies a change. Settings that it leaves out keep their values. */
export function settingsAfter(settings: Settings, change: SettingsChange): Settings {
  return { ...settings, ...Object.fromEntries(Object.entries(change).filter(([, value]) => value !== undefined)) };
}

/** Makes the change, or refuses it. Spec: SETTING-4 */
export function changeSettings(
  ctx: StepContext,
  { change, by }: Pick<SettingsEvent, "change" | "by">,
): ClusterResponse {
  const before = ctx.durable.settings;
  const after = settingsAfter(before, change);
  const changed = (Object.keys(change) as (keyof Settings)[]).filter(
    (setting) => JSON.stringify(after[setting]) !== JSON.stringify(before[setting]),
  );
  if (changed.length === 0) return { kind: "none" };
  const refusal = changed.every((setting) => SETTINGS[setting].anyTime) ? null : refuseIfBusy(ctx);
  if (refusal) return refusal;
  ctx.durable = { ...ctx.durable, settings: after };
  if (after.pollMs < before.pollMs) rememberSlowPolls(ctx, before.pollMs);
  for (const setting of changed) {
    emit(ctx, { kind: "setting-changed", setting, from: before[setting], to: after[setting], by });
  }
  return { kind: "none" };
}

function refuseIfBusy(ctx: StepContext): ClusterResponse | null {
  if (isRestoring(ctx)) return refuseWhileRestoring(ctx);
  yieldToOperator(ctx);
  return ctx.durable.operation === null && !isReignChanging(ctx) ? null : refuseOperationUnderWay(ctx);
}

/**
 * Remembers the old, longer interval. Each agent keeps it until its next poll, and must not count as silent meanwhile.
 */
function rememberSlowPolls(ctx: StepContext, pollMs: number): void {
  const slowed = Object.entries(ctx.durable.identities).map(([host, identity]) => {
    const slowPollMs = Math.max(identity.slowPollMs, pollMs);
    return [host, Object.assign({}, identity, { slowPollMs })] as const;
  });
  ctx.durable = { ...ctx.durable, identities: Object.fromEntries(slowed) };
}
