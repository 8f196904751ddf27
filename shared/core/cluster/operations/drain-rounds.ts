/**
 * Breaks the deadlock between a switch and a client that needs a second session inside a transaction: the switch waits
 * for the transaction, and the transaction for a connection that the switch holds.
 *
 * Nobody can see which waiting connection belongs to which transaction. So when a transaction has been idle for a while
 * (it has *stalled*), the switch begins another *round*: connectors let the waiting clients in once, and keep holding
 * later ones.
 *
 *   holding -> settling -> draining
 *      ^----------'-----------'
 *
 * The last round ignores stalls, and terminates what is still open after `drainMs`. Spec: SWITCH-12
 */
import type { Command, DrainRound } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { emit, forgetCommand, setStep, type StepContext } from "../state/context.ts";
import { isReporting } from "../members/datasources.ts";
import type { ClusterState, SwitchPlan } from "../state/state.ts";

/** Ordinary clients rarely leave a transaction idle for this long, and waiting clients hardly notice it. */
const FIRST_STALL_MS = 400;
/**
 * The time that counts as a stall doubles after this many rounds. Otherwise clients that merely pause inside their
 * transactions would be let in again and again. Spec: SWITCH-12
 */
const ROUNDS_PER_DOUBLING = 3;

function stallLimitMs(round: number): number {
  return FIRST_STALL_MS * 2 ** Math.floor(round / ROUNDS_PER_DOUBLING);
}

/** How long a transaction must be idle to end the present round. Returns null if no other round can follow. */
function findStallLimitMs({ durable, live }: ClusterState, { rounds }: SwitchPlan): number | null {
  const limitMs = stallLimitMs(rounds?.number ?? 0);
  const canLetIn = Object.values(live.hosts).some(({ poll }) => poll.connector);
  return canLetIn && !rounds?.isLast && limitMs < durable.settings.drainMs ? limitMs : null;
}

/**
 * Tells connectors the present round. Nobody may be let in from `draining` on, because the primary terminates new
 * sessions then.
 */
export function buildDrainRound({ durable: { plan, settings } }: ClusterState): { round?: DrainRound } {
  if (plan?.kind !== "switch" || (plan.step.kind !== "holding" && plan.step.kind !== "settling")) return {};
  const number = plan.rounds?.number ?? 0;
  // If some clients wait for their first session and others for their second, letting all in once only swaps the two
  // groups. So every other round stays open until the second group has begun its next transaction too. Then all wait
  // for their second session, and the next round lets all of them finish.
  const openMs = number > 0 && number % 2 === 0 ? stallLimitMs(number) / 4 : 0;
  // The other half of the time is needed to save the sessions that were let in.
  return { round: { op: plan.op, number, openMs, forMs: Math.floor(settings.drainMs / 2) } };
}

/** Adds the stall limit to a `shut` command as it is sent. */
export function withStallLimit(state: ClusterState, command: Command): Command {
  const { plan } = state.durable;
  if (command.kind !== "shut" || plan?.kind !== "switch") return command;
  const stallMs = findStallLimitMs(state, plan);
  return stallMs === null ? command : { ...command, stallMs };
}

/** Whether a connector has yet to report that it has let the waiting clients in for the present round. */
export function isLettingClientsIn({ live }: ClusterState, host: HostName, { rounds }: SwitchPlan): boolean {
  const reported = live.hosts[host]?.poll.connector?.round?.number;
  return rounds !== undefined && reported !== undefined && reported !== rounds.number;
}

/**
 * How long a transaction has been idle that keeps a session from being saved. Returns null if that is no reason for
 * another round.
 */
export function findConnectorStallMs(state: ClusterState, plan: SwitchPlan, waited: number): number | null {
  const limitMs = findStallLimitMs(state, plan);
  const stalls = Object.entries(state.live.hosts).map(([name, { poll }]) =>
    isReporting(state, name) ? (poll.connector?.round?.stalledMs ?? 0) : 0,
  );
  const stalledMs = Math.max(0, ...stalls);
  return limitMs !== null && Math.min(stalledMs, waited) >= limitMs ? stalledMs : null;
}

/**
 * Begins the next round. `ended` counts the sessions that the primary has terminated in the present one.
 *
 * A round is the last if the stall limit reaches `drainMs`, if one transaction has been idle for `drainMs`, or if
 * `switchMs` leaves no time for two more. Without `keep_sessions`, a few clients that take turns to stall can outlast
 * all rounds. The last round then terminates their transactions. Spec: SWITCH-12
 */
export function beginNextRound(
  ctx: StepContext,
  plan: SwitchPlan,
  { stalledMs, ended = 0 }: { stalledMs: number; ended?: number },
): void {
  const { op, primary, rounds } = plan;
  const { drainMs, flushMs, switchMs } = ctx.durable.settings;
  const number = (rounds?.number ?? 0) + 1;
  const leftMs = switchMs - (ctx.live.at - ctx.live.planAt);
  // A transaction that has stayed idle through all rounds of `drainMs` is not waiting for a connection.
  const isLast = stalledMs >= drainMs || leftMs < 2 * (drainMs + flushMs);
  if (number === 1) emit(ctx, { kind: "clients-let-in", op, member: primary }, op);
  forgetCommand(ctx, primary);
  const next = { number, ended: (rounds?.ended ?? 0) + ended, isLast };
  setStep(ctx, { ...plan, rounds: next, step: { kind: "holding" } });
}
