/** Checks whether the target of a switch has the stopped primary's complete log, and so may take over. */
import type { MemberServerReport } from "../../../domain/messages.ts";
import { comparePositions, coversPosition, type Position } from "../../../domain/position.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { Epoch } from "../../../domain/reign.ts";
import type { StepContext } from "../state/context.ts";
import type { SwitchFailure } from "../state/events.ts";
import { demotedPosition, isDemoted } from "../operations/demotion.ts";
import type { ClusterState, PhaseOf, SwitchPlan } from "../state/state.ts";
import { hasCompleteLog } from "./final-log.ts";

/**
 * How long the primary's clean shutdown may take, once the target has its log. After that the agent stops it by force,
 * and the switch is undone. Finding out how the shutdown has ended may take as long again. Spec: SWITCH-4, SWITCH-5
 */
export const STOP_TIMEOUT_MS = 3_000;

/**
 * Checks whether the target has everything that the stopped primary wrote, including its shutdown checkpoint. The end
 * of the log is known only after a clean shutdown. Returns `unread` while the agent is still searching the log for that
 * checkpoint. Spec: SWITCH-4
 */
export function evaluateHandover(
  state: ClusterState,
  { primary, target }: SwitchPlan,
): "complete" | "waiting" | "unread" | SwitchFailure {
  const stopped = state.live.hosts[primary]?.poll.server;
  const successor = state.live.hosts[target]?.poll.server;
  // The coordinator has restarted, and the old primary has not reported to it yet.
  if (!state.live.hosts[primary]) return "waiting";
  if (!stopped) return "stop-not-clean";
  if (isDemoted(state)) return successor && hasAllOfDemoted(state, successor) ? "complete" : "waiting";
  if (stopped.position === null || stopped.shutdownLsn === null)
    return isLogBeingRead(stopped) ? "unread" : "stop-not-clean";
  if (!successor?.position) return "waiting";
  const end: Position = { ...stopped.position, lsn: stopped.shutdownLsn };
  const { phase } = state.durable;
  const isFinal =
    successor.receiver.state !== "streaming" || (phase.kind === "collecting" && hasCompleteLog(state, phase, target));
  return isFinal && comparePositions(successor.position, end) === "covers" ? "complete" : "waiting";
}

/** Records where the old primary's log ended at its clean stop. That is needed if the switch is undone. */
export function recordSwitchEnd(ctx: StepContext, { op, primary }: SwitchPlan, epoch: Epoch): void {
  const stopped = ctx.live.hosts[primary]?.poll.server;
  const position = stopped?.shutdownLsn ? stopped.position : demotedPosition(ctx);
  if (position) ctx.live = { ...ctx.live, switchEnd: { op, epoch, position } };
}

/**
 * Records that the new epoch's primary has every commit of an earlier epoch. Only then may connectors move their saved
 * sessions to it. That is the epoch that has just ended if `hasAllCommits` is set, or the one that an undone switch has
 * left. The record is in memory only, so a coordinator that restarts lets no session move. Spec: KEEP-4
 */
export function recordHandover(
  ctx: StepContext,
  { epoch }: PhaseOf<"collecting">,
  winner: MemberName,
  hasAllCommits: boolean,
): void {
  const [{ switchEnd }, position] = [ctx.live, ctx.live.hosts[winner]?.poll.server?.position];
  const end = switchEnd?.op === ctx.durable.plan?.op ? switchEnd : null;
  const from = hasAllCommits ? epoch : end && position && coversPosition(position, end.position) && end.epoch;
  if (from && ctx.durable.epoch > epoch) ctx.live = { ...ctx.live, handedOver: { from, to: ctx.durable.epoch } };
}

/**
 * Whether a replica still lacks log of a demoted primary. That server keeps running and sending, so the replica must
 * not be frozen yet. Spec: SWITCH-4
 */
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

/**
 * Whether the agent is still reading its stopped server's log. Without a shutdown checkpoint, only that finds the end.
 * Agents read the log as it grows, so a switch rarely has to wait for this. Spec: SWITCH-4
 */
export function isLogBeingRead({ report, isWhole }: MemberServerReport): boolean {
  return report.state === "stopped" && !isWhole;
}
