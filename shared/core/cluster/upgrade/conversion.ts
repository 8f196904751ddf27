/** Where the switch of an upgrade leaves its usual way. */
import type { StepContext } from "../state/context.ts";
import type { SwitchPlan } from "../state/state.ts";
import { orderJob, setUpgrade, tell } from "./record.ts";

/**
 * Called when the switch's target has the stopped primary's whole log. Returns false if the target is to take over as in
 * any switch, because the upgrade has been given up. Spec: UPGRADE-2
 */
export function beginConversion(ctx: StepContext, { primary, target, isUpgrade }: SwitchPlan): boolean {
  const { position, shutdownLsn } = ctx.live.hosts[primary]?.poll.server ?? {};
  if (!isUpgrade || ctx.durable.upgrade?.step.kind !== "pausing" || !position || !shutdownLsn) return false;
  setUpgrade(ctx, {
    step: { kind: "entering" },
    end: { ...position, lsn: shutdownLsn },
    oldEpoch: ctx.durable.epoch,
    waiting: [primary],
  });
  tell(ctx, "converting", primary, { detail: target });
  orderJob(ctx, primary, "enter");
  return true;
}
