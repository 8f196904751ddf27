/**
 * A dead primary's log can have a tail: acknowledged commits that no replica has received. If its host is still up, the
 * likely winner fetches the tail from the old primary's agent before it is promoted. Clients cannot write meanwhile, so
 * the fetch is given up after `salvageMs` without progress.
 *
 * Even after a clean shutdown the replicas may lack the shutdown checkpoint. Once the winner has the tail, the old
 * primary can follow it without a rebuild, because its log ends where the new reign forks. Spec: CHOOSE-10
 */
import type { MemberName } from "../../../domain/names.ts";
import { toLogAmount, comparePositions, lsnDistance } from "../../../domain/position.ts";
import { TAIL_TIMEOUT_FACTOR } from "../../../domain/timing.ts";
import { isReporting } from "../members/datasources.ts";
import { findBestReachable } from "./stand-in.ts";
import { isLogBeingRead } from "./handover.ts";
import { buildCandidates, chooseMostAdvanced, presentCandidates, whyIneligible, winnerInSite } from "./candidates.ts";
import { hasReleased } from "../identity/duplicate-agents.ts";
import { effectiveProof } from "../lease/promises.ts";
import { isSlowToAnswer } from "../members/replication.ts";
import type { ClusterState, PhaseOf, Salvage } from "../state/state.ts";
import { hasCommandEnded, findCommandResult } from "../operations/switchover.ts";
import { type StepContext, emit, setPhase } from "../state/context.ts";

type Collecting = PhaseOf<"collecting">;
type Fetching = Extract<Salvage, { kind: "fetching" }>;

const PLAIN_ELECTION = {
  kind: "collecting",
  inquiry: { kind: "clear" },
  salvage: { kind: "none" },
  target: null,
  byOperator: false,
  isForced: false,
  mayLose: false,
} as const;

/**
 * Starts to fetch the tail (the end of the old primary's log), if the likely winner lacks part of it and it can be
 * read. Returns true if it started. Spec: CHOOSE-10
 */
export function beginSalvage(ctx: StepContext, phase: Collecting, ready: readonly MemberName[]): boolean {
  const salvage = planTailFetch(ctx, phase, ready);
  if (!salvage) return false;
  const { winner, from, bytes, unit } = salvage;
  const amount = { bytes, ...(unit && { unit }) };
  emit(ctx, { kind: "tail-fetching", op: phase.op, member: winner, from: from.host, ...amount }, phase.op);
  setPhase(ctx, { ...phase, salvage });
  return true;
}

/** Whether another election would fetch log from the old primary's disk. */
export function canFetchTail(state: ClusterState, vacancy: PhaseOf<"vacant">): boolean {
  const { epoch, deposed } = vacancy;
  if (!isReporting(state, deposed) || !hasReleased(state, { epoch, primary: deposed })) return false;
  const phase = { ...vacancy, ...PLAIN_ELECTION, proof: effectiveProof(state, epoch, "released") };
  return planTailFetch(state, phase, presentCandidates(state, phase)) !== null;
}

export function isTailAdvancing(ctx: StepContext, phase: Collecting): boolean {
  return isFetchPending(ctx, phase) && isFetcherActive(ctx, phase);
}

/** Whether the fetch of the old primary's remaining log has no result yet, and has not timed out. */
export function mustWaitForTail(ctx: StepContext, phase: Collecting): boolean {
  if (!isFetchPending(ctx, phase) || hasLostFetcher(ctx, phase)) return false;
  const isActive = isFetcherActive(ctx, phase);
  return ctx.live.at - ctx.live.phaseAt < (isActive ? TAIL_TIMEOUT_FACTOR : 1) * ctx.durable.settings.salvageMs;
}

/**
 * Whether the member that fetches the old primary's log is still working on it. A fetch that it has accepted counts for
 * `recoverMs` at most: its agent continues while the server applies log, and otherwise gives up by itself. A member
 * that polls but has not accepted the command yet also counts, and is sent the command again. Spec: CHOOSE-10
 */
function isFetcherActive(state: ClusterState, phase: Collecting): boolean {
  const { salvage, op } = phase;
  const { durable, live } = state;
  if (salvage.kind !== "fetching") return false;
  const isAccepted = findCommandResult(state, salvage.winner, { kind: "fetch-tail", op })?.outcome === "accepted";
  const sinceMs = live.wallMs - (durable.operation?.startedWallMs ?? 0);
  if (isAccepted) return sinceMs < durable.settings.recoverMs;
  const isPolling = live.hosts[salvage.winner]?.handledAt === live.at && isFetchPending(state, phase);
  return isPolling && sinceMs < TAIL_TIMEOUT_FACTOR * durable.settings.salvageMs;
}

/**
 * Whether the old primary's agent is still reading the dead server's binary log to find its end. This is not needed for
 * PostgreSQL, whose agent reports the server's death only after it has read the WAL. Spec: CHOOSE-10
 */
export function isTailBeingRead(state: ClusterState, phase: Collecting): boolean {
  const { peer, server } = state.live.hosts[phase.deposed]?.poll ?? {};
  if (!maySalvage(state, phase) || !peer || !server || !isReporting(state, phase.deposed)) return false;
  const { salvageMs, failoverMs } = state.durable.settings;
  const isInTime = state.live.at - state.live.phaseAt < Math.min(salvageMs, failoverMs);
  return isInTime && server.engine !== "postgres" && isLogBeingRead(server);
}

function maySalvage({ durable }: ClusterState, { proof, isForced, salvage }: Collecting): boolean {
  return proof === "released" && !isForced && salvage.kind === "none" && durable.settings.salvageMs > 0;
}

/**
 * Whether the member that fetches the tail can no longer be elected. The next best candidate may then fetch it. If the
 * member's whole host is lost, that takes `silentMs`. Spec: CHOOSE-10
 */
export function hasLostFetcher(state: ClusterState, phase: Collecting): boolean {
  const { salvage } = phase;
  if (salvage.kind !== "fetching" || isSlowToAnswer(state, salvage.winner)) return false;
  return isFetchPending(state, phase) && whyIneligible(state, phase, salvage.winner) !== null;
}

function isFetchPending(state: ClusterState, { salvage, op }: Collecting): boolean {
  return (
    salvage.kind === "fetching" &&
    !hasCommandEnded(findCommandResult(state, salvage.winner, { kind: "fetch-tail", op }))
  );
}

/** Logs whether the winner has got the tail, or how much of it is lost. */
export function emitTailOutcome(ctx: StepContext, { salvage, op }: Collecting, winner: MemberName): void {
  if (salvage.kind !== "fetching") return;
  const { from, until, bytes, unit } = salvage;
  const position = ctx.live.hosts[winner]?.poll.server?.position;
  const details = { op, member: winner, from: from.host, ...(unit && { unit }) };
  const hasTail = position?.timeline === until.timeline && lsnDistance(until.lsn, position.lsn) <= 0n;
  if (hasTail) return emit(ctx, { kind: "tail-salvaged", ...details, bytes }, op);
  const result = findCommandResult(ctx, salvage.winner, { kind: "fetch-tail", op });
  const missingBytes = position?.timeline === until.timeline ? Number(lsnDistance(until.lsn, position.lsn)) : bytes;
  emit(ctx, { kind: "tail-lost", ...details, bytes: missingBytes, code: result?.code || "not-in-time" }, op);
}

/**
 * Returns what the likely winner must fetch, or null if it lacks nothing. The end of the log is final only if the agent
 * reports the server as stopped.
 */
function planTailFetch(state: ClusterState, phase: Collecting, ready: readonly MemberName[]): Fetching | null {
  const { deposed } = phase;
  if (!maySalvage(state, phase)) return null;
  const dead = state.live.hosts[deposed]?.poll;
  const { tail, position: reported, report } = dead?.server ?? {};
  // After a clean stop the reported position is the start of the shutdown checkpoint, so the real end of the log
  // (`tail.lsn`) is used instead. If the successor lacked that checkpoint record, the old primary could follow it only
  // after a rebuild.
  const position = reported && tail && { ...reported, lsn: tail.lsn };
  if (!dead?.peer || !tail || !position || report?.state !== "stopped") return null;
  const winner = likelyWinner(state, phase, ready);
  if (!winner || winner.member === deposed || winner.position.timeline !== tail.timeline) return null;
  if (comparePositions(position, winner.position) !== "covers") return null;
  const amount = toLogAmount(position, Number(lsnDistance(tail.lsn, winner.position.lsn)));
  const from = { host: deposed, endpoint: dead.peer };
  return { kind: "fetching", winner: winner.member, from, until: tail, ...amount };
}

function likelyWinner(state: ClusterState, phase: Collecting, ready: readonly MemberName[]) {
  const { target } = phase;
  const candidates = buildCandidates(state, ready, null);
  if (target !== null) return candidates.find(({ member }) => member === target);
  const choice = chooseMostAdvanced(candidates);
  // If the best candidate is unreachable, a reachable one fetches the tail, and then has as much log. Spec: REACH-2
  const isUnreached = choice.kind === "chosen" && choice.winner.isUnreached === true;
  const standIn = isUnreached ? findBestReachable(state, phase, candidates) : null;
  if (standIn) return standIn;
  return choice.kind === "chosen" ? winnerInSite(state, phase, choice.winner, candidates) : undefined;
}
