/**
 * Brings the members to the dataservice's version, one at a time. So an old replica is given up only when the one before
 * it follows the new primary, or has failed. Spec: UPGRADE-4
 *
 *   switching -> linking -> joining -> (settle)
 *
 * `switching` is the job `enter`, or `leave` on the way back. `joining` is an ordinary recovery, or a clone.
 */
import type { MemberName } from "../../../domain/names.ts";
import { beginOperation, member, nextOp, setMember, setState, type StepContext } from "../state/context.ts";
import { activePrimary, isReporting, isSilent, isStoppedByHost, streamsFrom } from "../members/datasources.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { UpgradeTurn } from "../state/state.ts";
import { getUpgrade, orderJob, setUpgrade, takeResult, tell } from "./record.ts";
import { beginRecoveryPlan } from "../operations/recovery-plan.ts";

/** A job fails if its agent is restarted, so each is tried this often. */
const MAX_ATTEMPTS = 3;
/** By then a primary that a job could not reach is known to be silent, and is waited for. */
const RETRY_MS = 15_000;
/** An agent may report the end of a job before it has looked at the data that the job has put in place. */
const SEEN_WITHIN_MS = 5_000;

/** Returns `idle` if nothing can be done now. */
export function advanceMembers(ctx: StepContext): "busy" | "idle" {
  const { turn, jobs, waiting, retryWallMs } = getUpgrade(ctx);
  const isMember = (name: MemberName): boolean => Object.hasOwn(ctx.durable.members, name);
  if (!waiting.every(isMember)) setUpgrade(ctx, { waiting: waiting.filter(isMember), turn: null });
  else if (turn) advanceTurn(ctx, turn);
  else {
    const next = findNext(ctx);
    if (next !== undefined && ctx.live.wallMs >= retryWallMs) beginTurn(ctx, next);
  }
  for (const name of Object.keys(jobs)) if (name !== turn?.member) takeSettlement(ctx, name);
  const now = getUpgrade(ctx);
  const isAwaited = (name: MemberName): boolean => isMember(name) && !isSilent(ctx, name);
  // An agent that has just been restarted, or is not heard by a new coordinator yet, is waited for.
  const mayBeReady = now.waiting.some((name) => !isReporting(ctx, name) && isAwaited(name));
  return now.turn || findNext(ctx) !== undefined || mayBeReady || Object.keys(now.jobs).some(isAwaited)
    ? "busy"
    : "idle";
}

function findNext(ctx: StepContext): MemberName | undefined {
  const { waiting, failures } = getUpgrade(ctx);
  return waiting.find((name) => (failures[name] ?? 0) < MAX_ATTEMPTS && isReady(ctx, name));
}

function isReady(ctx: StepContext, name: MemberName): boolean {
  const { isBack, needSource, primary, step } = getUpgrade(ctx);
  const source = activePrimary(ctx) ?? (step.kind === "opening" && isOpening(ctx) && !isBack ? primary : null);
  // After `upgrade undo`, a replica must leave the new version before there can be a primary.
  const hasSource = (isBack && !needSource.includes(name)) || (source !== null && isReporting(ctx, source));
  return hasSource && isReporting(ctx, name) && !isStoppedByHost(ctx, name);
}

/** Commits may wait for the first replica, so its turn begins while the primary is still being promoted. */
function isOpening({ durable: { phase } }: StepContext): boolean {
  return phase.kind === "reigning" && !phase.opened;
}

function beginTurn(ctx: StepContext, name: MemberName): void {
  const { isBack } = getUpgrade(ctx);
  if (!isBack) tell(ctx, "linking", name);
  setUpgrade(ctx, { turn: { member: name, stage: "switching" } });
  orderJob(ctx, name, isBack ? "leave" : "enter");
}

function advanceTurn(ctx: StepContext, turn: UpgradeTurn): void {
  if (turn.stage === "joining") return advanceJoining(ctx, turn);
  const { member: name, stage } = turn;
  if (isSilent(ctx, name)) return endTurn(ctx, name);
  const run = takeResult(ctx, name);
  if (!run) return;
  const { isBack, failures } = getUpgrade(ctx);
  // A link that was only interrupted, or had no primary to ask, is tried again before the replica is cloned.
  const isTransient = stage === "switching" || run.code !== "clone-failed";
  const count = (failures[name] ?? 0) + 1;
  if (run.state === "failed" && isTransient && (stage === "switching" || count < MAX_ATTEMPTS)) {
    tell(ctx, count < MAX_ATTEMPTS ? "warning" : "failed", name, { detail: run.detail });
    setUpgrade(ctx, {
      failures: { ...failures, [name]: count },
      retryWallMs: ctx.live.wallMs + (count - 1) * RETRY_MS,
    });
    return endTurn(ctx, name);
  }
  if (stage === "switching" && !isBack) {
    setUpgrade(ctx, { turn: { member: name, stage: "linking" } });
    return orderJob(ctx, name, "link");
  }
  const whyClone = run.state === "failed" || run.upgrade?.isUnusable ? run.detail : undefined;
  setUpgrade(ctx, { turn: { member: name, stage: "joining", whyClone, attempts: 0, sinceWallMs: ctx.live.wallMs } });
}

function advanceJoining(ctx: StepContext, turn: UpgradeTurn & { stage: "joining" }): void {
  const [{ member: name, op, attempts }, primary] = [turn, activePrimary(ctx)];
  const hasJoined = primary !== null && member(ctx, name).state === "online" && streamsFrom(ctx, name, primary);
  if (ctx.durable.operation !== null && ctx.durable.operation.op === op) return;
  if (primary === name || hasJoined || isSetByOperator(member(ctx, name).reason)) return release(ctx, name, hasJoined);
  // Its next turn repeats the jobs, which find their work done.
  if (isSilent(ctx, name)) return endTurn(ctx, name);
  if (!isReporting(ctx, name)) return;
  const { poll, otherCluster } = ctx.live.hosts[name] ?? {};
  const hasNoData = turn.whyClone !== undefined || poll?.server?.isDamaged === true || Boolean(otherCluster);
  // Without a primary, a member with data is left to the ordinary rules, which may elect it.
  if (primary === null && isOpening(ctx)) return;
  if (primary === null && !hasNoData) return release(ctx, name, false);
  if (primary === null) {
    setUpgrade(ctx, { needSource: [...getUpgrade(ctx).needSource, name] });
    return endTurn(ctx, name);
  }
  if (ctx.durable.operation !== null || !isReporting(ctx, primary)) return;
  if (hasNoData && turn.whyClone === undefined && ctx.live.wallMs - turn.sinceWallMs < SEEN_WITHIN_MS) return;
  if (attempts >= MAX_ATTEMPTS) return release(ctx, name, false);
  // On the way back a member's own log may be the longest, so only an ordinary recovery may discard it.
  const isInDoubt = attempts === MAX_ATTEMPTS - 1 && !getUpgrade(ctx).isBack;
  const reasons = [
    hasNoData && (turn.whyClone ?? "it has no usable data"),
    isInDoubt && `it has not followed the primary (\`operations ${op}\`)`,
  ];
  const whyClone = reasons.find((each) => each !== false);
  if (whyClone !== undefined) tell(ctx, "cloning", name, { detail: whyClone });
  const next = beginRecovery(ctx, name, whyClone === undefined ? null : primary);
  setUpgrade(ctx, { turn: { ...turn, op: next, attempts: attempts + 1 } });
}

/** With a `source`, the member is cloned. */
function beginRecovery(ctx: StepContext, name: MemberName, source: MemberName | null): number {
  const op = nextOp(ctx);
  beginOperation(ctx, op, source === null ? "datasource-recover" : "datasource-provision", true);
  setMember(ctx, name, { role: "replica" });
  setState(ctx, name, "offline", { kind: "none" });
  const step =
    source === null ? ({ kind: "verifying", isRebuilt: true } as const) : ({ kind: "provisioning", source } as const);
  beginRecoveryPlan(ctx, { op, member: name, step });
  return op;
}

function endTurn(ctx: StepContext, name: MemberName): void {
  const { [name]: _, ...jobs } = getUpgrade(ctx).jobs;
  setUpgrade(ctx, { turn: null, jobs });
}

/** The member's host has the dataservice's version, so from now on it is repaired like any other. */
function release(ctx: StepContext, name: MemberName, hasJoined: boolean): void {
  const { waiting, failure, isCommitted } = getUpgrade(ctx);
  const isFault = !hasJoined && activePrimary(ctx) !== null && activePrimary(ctx) !== name;
  if (hasJoined) tell(ctx, "joined", name);
  if (isFault) tell(ctx, "failed", name, { detail: "it is no replica yet: `ls` says why, and what to run" });
  const failed = isFault && { failure: failure || ("upgrade-unfinished" as const) };
  setUpgrade(ctx, { turn: null, waiting: waiting.filter((other) => other !== name), ...failed });
  if (isCommitted) orderJob(ctx, name, "settle");
}

/** The primary's part needs its server. So it is repeated after a crash, and passes to a successor. */
function takeSettlement(ctx: StepContext, name: MemberName): void {
  const [{ jobs, failures, retryWallMs }, primary] = [getUpgrade(ctx), activePrimary(ctx)];
  if (primary !== null && primary !== name && jobs[name]?.order.primary === name) {
    orderJob(ctx, primary, "settle");
    return orderJob(ctx, name, "settle");
  }
  if (ctx.live.hosts[name]?.poll.jobs?.upgrade?.state === "failed" && ctx.live.wallMs < retryWallMs) return;
  const run = takeResult(ctx, name);
  if (run?.code === "interrupted") return orderJob(ctx, name, "settle");
  const count = (failures[name] ?? 0) + 1;
  if (run?.state === "failed" && count <= MAX_ATTEMPTS) {
    setUpgrade(ctx, { failures: { ...failures, [name]: count }, retryWallMs: ctx.live.wallMs + RETRY_MS });
    return orderJob(ctx, name, "settle");
  }
  if (run?.detail) tell(ctx, run.state === "done" ? "settled" : "failed", name, { detail: run.detail });
  if (run?.state === "failed") setUpgrade(ctx, { failure: getUpgrade(ctx).failure || "upgrade-unfinished" });
}
