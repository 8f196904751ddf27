/** Whether the target of a switch may take over from the stopped primary. */
import type { MemberServerReport } from "../../../domain/messages.ts";
import { comparePositions, coversPosition, type Position } from "../../../domain/position.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { Epoch } from "../../../domain/reign.ts";
import type { StepContext } from "../context.ts";
import type { SwitchFailure } from "../events.ts";
import { demotedPosition, isDemoted } from "../operations/demotion.ts";
import type { ClusterState, PhaseOf, SwitchPlan } from "../state.ts";
import { hasWholeLog } from "./final-log.ts";

/**
 * How long an orderly stop may take beyond the flush. After that the stop is hurried, and the switch undone. Finding out
 * how it has ended may take as long again.
 */
export const STOP_TIMEOUT_MS = 3_000;

/**
 * Whether the target has everything that the stopped primary wrote, its last checkpoint included. Only after an orderly
 * stop is it known where that ends: `unread` while the agent still reads that in the log.
 * Spec: SWITCH-4
 */
export function judgeHandover(
  state: ClusterState,
  { primary, target }: SwitchPlan,
): "complete" | "waiting" | "unread" | SwitchFailure {
  const stopped = state.live.hosts[primary]?.poll.server;
  const successor = state.live.hosts[target]?.poll.server;
  // A new instance of the coordinator has not heard the old primary yet.
  if (!state.live.hosts[primary]) return "waiting";
  if (!stopped) return "stop-not-clean";
  if (isDemoted(state)) return successor && hasAllOfDemoted(state, successor) ? "complete" : "waiting";
  if (stopped.position === null || stopped.shutdownLsn === null)
    return isStillRead(stopped) ? "unread" : "stop-not-clean";
  if (!successor?.position) return "waiting";
  const end: Position = { ...stopped.position, lsn: stopped.shutdownLsn };
  const { phase } = state.durable;
  const isFinal =
    successor.receiver.state !== "streaming" || (phase.kind === "collecting" && hasWholeLog(state, phase, target));
  return isFinal && comparePositions(successor.position, end) === "covers" ? "complete" : "waiting";
}

/** Remembers where the old primary's log has ended in good order, in case the switch is undone. */
export function noteSwitchEnd(ctx: StepContext, { op, primary }: SwitchPlan, epoch: Epoch): void {
  const stopped = ctx.live.hosts[primary]?.poll.server;
  const position = stopped?.shutdownLsn ? stopped.position : demotedPosition(ctx);
  if (position) ctx.live = { ...ctx.live, switchEnd: { op, epoch, position } };
}

/** Saved sessions continue with the winner of the new epoch, if it has all of that log. Spec: KEEP-4 */
export function noteHeir(ctx: StepContext, { cause, epoch }: PhaseOf<"collecting">, winner: MemberName): void {
  const [{ switchEnd }, position] = [ctx.live, ctx.live.hosts[winner]?.poll.server?.position];
  const end = switchEnd?.op === ctx.durable.plan?.op ? switchEnd : null;
  const from = cause === "switch" ? epoch : end && position && coversPosition(position, end.position) && end.epoch;
  if (from && ctx.durable.epoch > epoch) ctx.live = { ...ctx.live, handedOver: { from, to: ctx.durable.epoch } };
}

/** A demoted primary still sends its log. So a replica is not frozen before it has all of that. Spec: SWITCH-4 */
export function isReceivingRest(
  state: ClusterState,
  { proof }: PhaseOf<"collecting">,
  replica: MemberServerReport,
): boolean {
  return proof === "released" && isDemoted(state) && !hasAllOfDemoted(state, replica);
}

function hasAllOfDemoted(state: ClusterState, { position }: MemberServerReport): boolean {
  const end = demotedPosition(state);
  return end !== null && position !== null && coversPosition(position, end);
}

/** Without a shutdown checkpoint, the agent must first read the log to its end. */
export function isStillRead({ report, isWhole }: MemberServerReport): boolean {
  return report.state === "stopped" && !isWhole;
}
