/**
 * A dead primary's log can have a tail: acknowledged commits that no replica has received. If its host is still up, the
 * likely winner fetches the tail from the old primary's agent before it is promoted. Clients cannot write meanwhile, so
 * the fetch is given up after `salvageMs` without progress.
 */
import type { MemberName } from "../../../domain/names.ts";
import { amountOf, comparePositions, lsnDistance } from "../../../domain/position.ts";
import { BUSY_TIMES } from "../../../domain/timing.ts";
import { isHeard } from "../datasources.ts";
import { bestReached } from "./stand-in.ts";
import { isStillRead } from "./handover.ts";
import { candidatesOf, choose, ineligible, winnerInSite } from "./candidates.ts";
import { isSlowToAnswer } from "../replication.ts";
import type { ClusterState, PhaseOf, Salvage } from "../state.ts";
import { isOver, resultOf } from "../operations/switchover.ts";
import { type StepContext, emit, setPhase } from "../context.ts";

type Electing = PhaseOf<"collecting">;
type Fetching = Extract<Salvage, { kind: "fetching" }>;

/**
 * Starts to fetch the tail, if the likely winner lacks part of it and it can be read. Returns true if it started.
 * Spec: CHOOSE-10
 */
export function beginSalvage(ctx: StepContext, phase: Electing, ready: readonly MemberName[]): boolean {
  const salvage = tailFor(ctx, phase, ready);
  if (!salvage) return false;
  const { winner, from, bytes, unit } = salvage;
  const amount = { bytes, ...(unit && { unit }) };
  emit(ctx, { kind: "tail-fetching", op: phase.op, member: winner, from: from.host, ...amount }, phase.op);
  setPhase(ctx, { ...phase, salvage });
  return true;
}

/** Whether the fetch has no result yet, and has not timed out. */
export function awaitTail(ctx: StepContext, phase: Electing): boolean {
  if (!isUnanswered(ctx, phase) || hasLostFetcher(ctx, phase)) return false;
  const isAtWork = isFetcherAtWork(ctx, phase);
  // Progress restarts the timeout, except in a switch: there the old primary has the tail, and can simply be reopened.
  if (isAtWork && phase.cause !== "switch") ctx.live = { ...ctx.live, phaseAt: ctx.live.at };
  return ctx.live.at - ctx.live.phaseAt < (isAtWork ? BUSY_TIMES : 1) * ctx.durable.settings.salvageMs;
}

/**
 * Whether the fetching member last reported that it is still working, which counts for `recoverMs` at most. Its agent
 * continues while the server applies log, and gives up by itself otherwise. A member that polls but has not accepted
 * the command yet counts too, and is sent it again. Spec: CHOOSE-10
 */
function isFetcherAtWork(state: ClusterState, phase: Electing): boolean {
  const { salvage, op } = phase;
  const { durable, live } = state;
  if (salvage.kind !== "fetching") return false;
  const isTaken = resultOf(state, salvage.winner, { kind: "fetch-tail", op })?.outcome === "accepted";
  const sinceMs = live.wallMs - (durable.operation?.startedWallMs ?? 0);
  if (isTaken) return sinceMs < durable.settings.recoverMs;
  const isPolling = live.hosts[salvage.winner]?.handledAt === live.at && isUnanswered(state, phase);
  return isPolling && sinceMs < BUSY_TIMES * durable.settings.salvageMs;
}

/**
 * Whether the old primary's agent is still reading the dead server's binary log to find its end. This is not needed for
 * PostgreSQL, whose agent reports the server's death only after it has read the WAL. Spec: CHOOSE-10
 */
export function isTailBeingRead(state: ClusterState, phase: Electing): boolean {
  const { peer, server } = state.live.hosts[phase.deposed]?.poll ?? {};
  if (!maySalvage(state, phase) || !peer || !server || !isHeard(state, phase.deposed)) return false;
  const { salvageMs, failoverMs } = state.durable.settings;
  const isInTime = state.live.at - state.live.phaseAt < Math.min(salvageMs, failoverMs);
  return isInTime && server.engine !== "postgres" && isStillRead(server);
}

function maySalvage({ durable }: ClusterState, { proof, isForced, salvage }: Electing): boolean {
  return proof === "released" && !isForced && salvage.kind === "none" && durable.settings.salvageMs > 0;
}

/** Whether the member that fetches the tail can no longer be elected. The next best candidate may then fetch it. */
export function hasLostFetcher(state: ClusterState, phase: Electing): boolean {
  const { salvage } = phase;
  if (salvage.kind !== "fetching" || isSlowToAnswer(state, salvage.winner)) return false;
  return isUnanswered(state, phase) && ineligible(state, phase, salvage.winner) !== null;
}

function isUnanswered(state: ClusterState, { salvage, op }: Electing): boolean {
  return salvage.kind === "fetching" && !isOver(resultOf(state, salvage.winner, { kind: "fetch-tail", op }));
}

/** Logs whether the winner has got the tail, or how much of it is lost. */
export function emitTailOutcome(ctx: StepContext, { salvage, op }: Electing, winner: MemberName): void {
  if (salvage.kind !== "fetching") return;
  const { from, until, bytes, unit } = salvage;
  const position = ctx.live.hosts[winner]?.poll.server?.position;
  const details = { op, member: winner, from: from.host, ...(unit && { unit }) };
  const isHad = position?.timeline === until.timeline && lsnDistance(until.lsn, position.lsn) <= 0n;
  if (isHad) return emit(ctx, { kind: "tail-salvaged", ...details, bytes }, op);
  const result = resultOf(ctx, salvage.winner, { kind: "fetch-tail", op });
  const lackedBytes = position?.timeline === until.timeline ? Number(lsnDistance(until.lsn, position.lsn)) : bytes;
  emit(ctx, { kind: "tail-lost", ...details, bytes: lackedBytes, code: result?.code || "not-in-time" }, op);
}

/**
 * Returns what the likely winner must fetch, or null if it lacks nothing. The end of the log is final only if the agent
 * reports the server as stopped.
 */
function tailFor(state: ClusterState, phase: Electing, ready: readonly MemberName[]): Fetching | null {
  const { deposed } = phase;
  if (!maySalvage(state, phase)) return null;
  const dead = state.live.hosts[deposed]?.poll;
  const { tail, position: reported, report } = dead?.server ?? {};
  // After a clean stop the reported position is the start of the shutdown checkpoint, so the tail's end is used
  // instead. If the successor lacked that record, the old primary could follow it only after a rebuild.
  const position = reported && tail && { ...reported, lsn: tail.lsn };
  if (!dead?.peer || !tail || !position || report?.state !== "stopped") return null;
  const winner = likelyWinner(state, phase, ready);
  if (!winner || winner.member === deposed || winner.position.timeline !== tail.timeline) return null;
  if (comparePositions(position, winner.position) !== "covers") return null;
  const amount = amountOf(position, Number(lsnDistance(tail.lsn, winner.position.lsn)));
  const from = { host: deposed, endpoint: dead.peer };
  return { kind: "fetching", winner: winner.member, from, until: tail, ...amount };
}

function likelyWinner(state: ClusterState, phase: Electing, ready: readonly MemberName[]) {
  const { target } = phase;
  const candidates = candidatesOf(state, ready, null);
  if (target !== null) return candidates.find(({ member }) => member === target);
  const choice = choose(candidates);
  // If the best candidate is unreachable, a reachable one fetches the tail, and then has as much log. Spec: REACH-2
  const isUnreached = choice.kind === "chosen" && choice.winner.isUnreached === true;
  const standIn = isUnreached ? bestReached(state, phase, candidates) : null;
  if (standIn) return standIn;
  return choice.kind === "chosen" ? winnerInSite(state, phase, choice.winner, candidates) : undefined;
}
