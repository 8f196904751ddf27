/**
 * Starts a stopped server read-only without a command: when the agent starts, and while the coordinator is silent.
 * Spec: ALONE-10
 */
import { type Clocks, smallestElapsedMs } from "../../domain/clocks.ts";
import { isLeftStopped } from "../../domain/messages.ts";
import { buildStartTask, hasNoUsableData, isExcluded, startPhaseTask, type StepContext } from "./context.ts";
import { addToJournal } from "./journal.ts";
import { msUntilAlone } from "./silence.ts";
import type { MemberState, RunningTask } from "./state.ts";

const START_DEADLINE_MS = 60_000;
/** The pause after a start doubles with each one, until the server has run for twice the longest pause. */
const PAUSE_MS = { first: 2_000, longest: 60_000 };

export function startServer(ctx: StepContext): RunningTask {
  return startPhaseTask(ctx, buildStartTask(ctx, START_DEADLINE_MS), null);
}

export function startIfDue(ctx: StepContext): void {
  const { phase, live, clocks } = ctx;
  const isIdle = phase.kind === "closed" && phase.running === null && live.view.report.state === "stopped";
  if (isIdle !== (live.stoppedSince !== null))
    ctx.live = { ...live, stoppedSince: isIdle ? clocks : null, isFoundStopped: false };
  // The start of a new agent is decided at once. A later change of the policy leaves it to the coordinator.
  if (ctx.live.isFoundStopped && !mayStartUnasked(ctx)) ctx.live = { ...ctx.live, isFoundStopped: false };
  if (msUntilStart(ctx, clocks) !== 0) return;
  if (!ctx.live.isFoundStopped) recordLocalStart(ctx);
  ctx.live = { ...ctx.live, stoppedSince: null, isFoundStopped: false };
  ctx.phase = { kind: "closed", running: startServer(ctx), queued: null };
}

function recordLocalStart(ctx: StepContext): void {
  const { localStarts: last } = ctx.live;
  const isRepeated = last !== undefined && ctx.clocks.monoMs - last.at.monoMs < 2 * PAUSE_MS.longest;
  ctx.live = { ...ctx.live, localStarts: { count: isRepeated ? last.count + 1 : 1, at: ctx.clocks } };
  ctx.events.push({ kind: "starting-alone" });
  if (!isRepeated) addToJournal(ctx, { kind: "server-started" });
}

/**
 * The time until the agent starts its server by itself; null if it will not. A successor may have been opened because
 * this server was to stay stopped. Then the agent waits until no connector can have a route to it, unless the
 * coordinator orders the start earlier. Spec: READ-5
 */
export function msUntilStart(state: MemberState, clocks: Clocks): number | null {
  const { durable, live } = state;
  if (!live.stoppedSince || hasNoUsableData(state)) return null;
  const mayHaveRoutes = durable.upstream === null && isLeftStopped(durable.releaseCause);
  const routesMs = mayHaveRoutes ? durable.promiseBindsMs - smallestElapsedMs(live.stoppedSince, clocks) : 0;
  if (live.isFoundStopped) return Math.max(0, routesMs);
  if (live.view.hostOrder !== "start" && (!mayStartUnasked(state) || isStoppedOnPurpose(state))) return null;
  const { count = 0, at = clocks } = live.localStarts ?? {};
  const pauseMs = count === 0 ? 0 : Math.min(PAUSE_MS.first * 2 ** (count - 1), PAUSE_MS.longest);
  return Math.max(routesMs, msUntilAlone(state, clocks), pauseMs - (clocks.monoMs - at.monoMs));
}

/** Spec: POLICY-5, SERVICE-2 */
function mayStartUnasked(state: MemberState): boolean {
  return state.durable.policy === "automatic" && state.live.view.hostOrder !== "stop" && !hasNoUsableData(state);
}

function isStoppedOnPurpose({ durable }: MemberState): boolean {
  return (durable.upstream === null && durable.releaseCause === "commanded") || isExcluded(durable, durable.host);
}
