/**
 * The part of a switch that concerns connectors with `keep_sessions`. The switch waits while they save and restore
 * their sessions, and reports how many were moved or cut. A failover does not wait for them, and reports later.
 * Spec: KEEP-2, KEEP-4
 */
import { sumCuts } from "../../../domain/kept-sessions.ts";
import type { Route, SessionPreparation, SessionMoves } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import type { Epoch } from "../../../domain/reign.ts";
import { emit, type StepContext } from "../state/context.ts";
import { isReporting, isSilent, isStoppedByHost, streamsFrom } from "../members/datasources.ts";
import type { ClusterState } from "../state/state.ts";

/** Whether the switch waits for connectors to save their idle sessions. Spec: KEEP-7 */
export function isSavingSessions({ durable: { plan } }: ClusterState): boolean {
  return plan?.step.kind === "preparing" && plan.step.stage?.kind === "saving-sessions";
}

/**
 * The hosts whose connectors use `keep_sessions` and have not prepared their sessions for this switch. A host is
 * included until it counts as silent, because its connector keeps serving while its agent restarts. Spec: KEEP-7
 */
export function unpreparedHosts(state: ClusterState): HostName[] {
  return Object.entries(state.live.hosts).flatMap(([name, { poll }]) => {
    const { forecast, sessions, active = 0 } = poll.connector ?? {};
    // An online connector counts even if it reported no sessions, because clients may have connected since that poll.
    const mayHaveSessions = active > 0 || poll.connector?.state === "online";
    const isKeeping = forecast?.keepsSessions === true && mayHaveSessions;
    return isKeeping && sessions?.preparedFor !== state.durable.plan?.op && !isSilent(state, name) ? [name] : [];
  });
}

export function buildSessionPreparation(state: ClusterState): { prepareFor?: SessionPreparation } {
  const { plan, settings } = state.durable;
  if (plan?.kind !== "switch" || plan.step.kind !== "preparing") return {};
  /**
   * The transactions of readers on the target get `drainMs` to end before anybody is held. With `noKill`, or for a host
   * that shuts down, they get that time during the hold instead. Spec: KEEP-7
   */
  const readers = !plan.noKill && !isStoppedByHost(state, plan.primary) && { readersMs: settings.drainMs };
  // In an upgrade the primary succeeds itself, and readers stay where they are.
  const target = plan.isUpgrade ? plan.primary : plan.target;
  return plan.savesIdleSessions ? { prepareFor: { op: plan.op, target, ...readers } } : {};
}

/**
 * The connectors' reports on the switch that began in `epoch`. Connectors that are not reporting are left out, so that
 * nothing waits for them.
 */
function listSessionMoves(state: ClusterState, epoch: Epoch | undefined): SessionMoves[] {
  return Object.entries(state.live.hosts).flatMap(([name, { poll }]) => {
    const moves = poll.connector?.sessions;
    return moves && moves.epoch === epoch && isReporting(state, name) ? [moves] : [];
  });
}

/**
 * Whether connectors still have sessions to save. They can save them only while the old primary is open, or while the
 * target is still a replica. Spec: KEEP-2
 */
export function areSessionsLeaving(state: ClusterState): boolean {
  return listSessionMoves(state, state.durable.epoch).some(({ leaving }) => leaving > 0);
}

/**
 * The timeout is extended only after this many more sessions were saved. Fewer may just be transactions that end one by
 * one, and those get only `drainMs`.
 */
const MIN_PROGRESS = 32;

/**
 * Restarts the step's timeout while connectors are working through many sessions. Otherwise the last sessions would be
 * cut before their turn. Spec: KEEP-2
 */
export function extendWhileSaving(ctx: StepContext): void {
  const saved = listSessionMoves(ctx, ctx.durable.epoch).reduce((sum, { parked, moved }) => sum + parked + moved, 0);
  if (saved < ctx.live.progressMark + MIN_PROGRESS || !areSessionsLeaving(ctx)) return;
  // After half of `switchMs` the timeout is no longer extended and the remaining sessions are cut, so that no connector
  // can make the switch time out. Spec: KEEP-2
  if (ctx.live.at - ctx.live.planAt >= ctx.durable.settings.switchMs / 2) return;
  ctx.live = { ...ctx.live, progressMark: saved, stepAt: ctx.live.at };
}

/** Whether saved sessions have yet to be restored on the new primary. */
export function areSessionsParked(state: ClusterState): boolean {
  return listSessionMoves(state, state.live.handedOver?.from).some(({ parked }) => parked > 0);
}

/** No connector saves or restores a session in less time than this. */
const MIN_MOVE_MS = 1;
/** `extendWhileSaving` needs several reports within `drainMs` to see progress. */
const REPORTS_PER_DRAIN = 5;

/**
 * The minimum time for which the switch will wait for nothing but connectors that save or restore sessions. Hosts can
 * pause that long between polls, which leaves the CPU to the connectors. Spec: POLL-7
 */
export function remainingMoveMs(state: ClusterState): number {
  const { plan, epoch, settings } = state.durable;
  if (plan?.kind !== "switch") return 0;
  const { step, primary, target } = plan;
  const counts: number[] = [];
  if (step.kind === "settling") counts.push(...listSessionMoves(state, epoch).map(({ leaving }) => leaving));
  // A connector reports at once when it has finished. The number that it has saved so far shows whether it has many
  // sessions.
  if (isSavingSessions(state)) counts.push(...listSessionMoves(state, epoch).map(({ parked }) => parked));
  if (step.kind === "returning" && streamsFrom(state, primary, target))
    counts.push(...listSessionMoves(state, state.live.handedOver?.from).map(({ parked }) => parked));
  return Math.min(Math.max(0, ...counts) * MIN_MOVE_MS, Math.floor(settings.drainMs / REPORTS_PER_DRAIN));
}

/** Emits how many sessions all connectors together have moved or cut, if any connector uses `keep_sessions`. */
export function emitSessionsMoved(ctx: StepContext, op: number): void {
  const reports = listSessionMoves(ctx, ctx.live.handedOver?.from);
  if (reports.length > 0) emit(ctx, { kind: "sessions-moved", op, ...sumMoves(reports) }, op);
}

function sumMoves(reports: SessionMoves[]): Pick<SessionMoves, "moved" | "parked" | "cut"> {
  const cut = sumCuts(reports.flatMap((each) => each.cut));
  const sum = (key: "moved" | "parked"): number => reports.reduce((total, each) => total + each[key], 0);
  return { moved: sum("moved"), parked: sum("parked"), cut };
}

/** How long after a failover its sessions are counted at the latest. Polls come often enough to need no timer. */
const FAILOVER_MOVES_MS = 10_000;

/** Begins to wait for the connectors' counts. Call this when a failover has opened the primary of the newest epoch. */
export function awaitFailoverMoves(ctx: StepContext, op: number): void {
  const { reigns, epoch: to } = ctx.durable;
  const from = reigns.findLast(({ epoch, opened }) => opened && epoch < to)?.epoch;
  if (from) ctx.live = { ...ctx.live, awaitedMoves: { op, from, to, openedAt: ctx.live.at, routedAt: {} } };
}

/** Emits how many sessions the last failover has moved or cut, once the connectors have finished with them. */
export function advanceFailoverMoves(ctx: StepContext): void {
  const { awaitedMoves, hosts, at } = ctx.live;
  if (!awaitedMoves) return;
  const { op, from, to, openedAt } = awaitedMoves;
  const routedAt = { ...awaitedMoves.routedAt };
  const reports: SessionMoves[] = [];
  let isWaiting = false;
  for (const [name, { poll, handledAt }] of Object.entries(hosts)) {
    const { forecast, sessions } = poll.connector ?? {};
    if (!forecast?.keepsSessions || !isReporting(ctx, name)) continue;
    if (handledAt >= openedAt) routedAt[name] ??= handledAt;
    const moves = sessions && sessions.epoch >= from && sessions.epoch < to ? sessions : null;
    if (moves) reports.push(moves);
    // A report from before the new route may be incomplete, or be about a switch that was undone in the same epoch.
    if (moves?.parked !== 0 || handledAt <= (routedAt[name] ?? Infinity)) isWaiting = true;
  }
  // The next switch or failover will replace the connectors' reports.
  const isOvertaken = ctx.durable.plan?.kind === "switch" || ctx.durable.phase.kind !== "reigning";
  const isOver = !isWaiting || isOvertaken || at - openedAt >= FAILOVER_MOVES_MS;
  ctx.live = { ...ctx.live, awaitedMoves: isOver ? null : { ...awaitedMoves, routedAt } };
  const total = sumMoves(reports);
  // The failover's operation has ended, so the event goes into no transcript.
  if (isOver && total.moved + total.parked + total.cut.length > 0) emit(ctx, { kind: "sessions-moved", op, ...total });
}

/**
 * Tells a connector that this primary has every commit of the previous primary, on which its sessions were saved.
 * Without that the connector cuts those sessions, because moving them silently could hide a lost commit. Spec: KEEP-4
 */
export function buildInherits({ live: { handedOver } }: ClusterState, route: Route): { inherits?: Epoch } {
  return handedOver?.to === route.epoch ? { inherits: handedOver.from } : {};
}
