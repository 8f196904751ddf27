/** A switch names the logical replication slots that its target lacks: their consumers miss changes. Spec: SLOT-1 */
import type { MemberName } from "../../../domain/names.ts";
import { emit, type StepContext } from "../context.ts";
import type { LogEvent } from "../events.ts";
import type { SwitchPlan } from "../state.ts";

/** Before any client is held. Returns the slots for the plan, because the stopped primary will not report them. */
export function warnOfSlots(ctx: StepContext, { op, primary, target }: SwitchPlan): Pick<SwitchPlan, "missingSlots"> {
  const slotsOf = (name: MemberName) => ctx.live.hosts[name]?.poll.server?.health.logicalSlots;
  const copies = slotsOf(target);
  const slots = copies ? (slotsOf(primary) ?? []).filter((slot) => !copies.includes(slot)) : [];
  if (slots.length === 0) return {};
  tell(ctx, { kind: "slots-missing", op, member: target, slots });
  return { missingSlots: slots };
}

export function emitLostSlots(ctx: StepContext, { op, target, missingSlots }: SwitchPlan): void {
  if (missingSlots) tell(ctx, { kind: "slots-lost", op, member: target, slots: missingSlots });
}

/** The operator of `config set --restart` reads the transcript of the change, not that of its switch. */
function tell(ctx: StepContext, entry: Extract<LogEvent, { kind: "slots-missing" | "slots-lost" }>): void {
  emit(ctx, entry, entry.op);
  const change = ctx.durable.config?.change;
  if (change) ctx.effects.push({ kind: "transcript", op: change.op, entry });
}
