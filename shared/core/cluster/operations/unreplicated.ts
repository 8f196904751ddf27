/**
 * Warns during a switch about what PostgreSQL does not replicate: unlogged tables, and logical replication slots that the
 * target lacks. Slots are named before the switch holds clients, and again when it has ended. Spec: SLOT-1
 */
import type { MemberName } from "../../../domain/names.ts";
import { emit, type StepContext } from "../state/context.ts";
import type { LogEvent } from "../state/events.ts";
import type { SwitchPlan } from "../state/state.ts";

/**
 * Warns about the slots that the target lacks, before any client has to wait for the switch. Returns them to be stored
 * in the plan, because the primary cannot report them once it is stopped.
 */
export function warnOfSlots(ctx: StepContext, { op, primary, target }: SwitchPlan): Pick<SwitchPlan, "missingSlots"> {
  const getSlots = (name: MemberName) => ctx.live.hosts[name]?.poll.server?.health.logicalSlots;
  const targetSlots = getSlots(target);
  const slots = targetSlots ? (getSlots(primary) ?? []).filter((slot) => !targetSlots.includes(slot)) : [];
  if (slots.length === 0) return {};
  emitWarning(ctx, { kind: "slots-missing", op, member: target, slots });
  return { missingSlots: slots };
}

/** Spec: LOSS-4 */
export function warnOfUnloggedTables(ctx: StepContext, { op, primary }: SwitchPlan): void {
  const tables = ctx.live.hosts[primary]?.poll.server?.health.unloggedTables;
  if (tables) emitWarning(ctx, { kind: "unlogged-tables-emptied", op, member: primary, ...tables });
}

export function emitLostSlots(ctx: StepContext, { op, target, missingSlots }: SwitchPlan): void {
  if (missingSlots) emitWarning(ctx, { kind: "slots-lost", op, member: target, slots: missingSlots });
}

/**
 * Emits the event, and also writes it to the transcript of a configuration change under way. The operator of `config
 * set --restart` reads that transcript, and not the switch's.
 */
function emitWarning(
  ctx: StepContext,
  entry: Extract<LogEvent, { kind: "slots-missing" | "slots-lost" | "unlogged-tables-emptied" }>,
): void {
  emit(ctx, entry, entry.op);
  const change = ctx.durable.config?.change;
  if (change) ctx.effects.push({ kind: "transcript", op: change.op, entry });
}
