/**
 * The steps of a major upgrade of PostgreSQL.
 *
 *   checking -> pausing -> entering -> converting -> starting -> opening -> moving -> backing-up -> kept
 *      |           |          `------------`------------`-> returning -> opening -> moving
 *      `-----------`------------------------------------------------------------------`-> removing
 *
 * `pausing` is an ordinary switch, up to the moment at which its target has the stopped primary's whole log. Only then
 * is the primary's own copy given up to `pg_upgrade --link`. Any failure before the new server runs lets that switch end
 * as usual, with an old replica as the primary. Spec: UPGRADE-2, UPGRADE-3
 */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions } from "../../../domain/position.ts";
import type { UpgradeFailure } from "../../../domain/upgrade.ts";
import { beginOperation, endPlan, nextOp, setMember, setState, type StepContext } from "../state/context.ts";
import { activePrimary, isReporting, isSilent } from "../members/datasources.ts";
import { buildCandidates, chooseMostAdvanced, whyIneligible } from "../failover/candidates.ts";
import { beginReign } from "../failover/winner.ts";
import { getBackups, runningJob } from "../jobs/records.ts";
import { requestJob } from "../jobs/jobs.ts";
import { hasUnverifiedUpgrade } from "../jobs/verifications.ts";
import {
  beginSwitchTo,
  bestTarget,
  findCommandResult,
  hasCommandEnded,
  isUndoable,
  rollBack,
} from "../operations/switchover.ts";
import type { PhaseOf, Upgrade, SwitchPlan } from "../state/state.ts";
import { advanceMembers } from "./members.ts";
import { endUpgradeOperation, forgetUpgrade, getUpgrade, orderJob, setUpgrade, takeResult, tell } from "./record.ts";
import { pauseLimitMs } from "./state.ts";
import { adoptSystem } from "../identity/system.ts";
import { isConverting } from "../state/upgrade-holds.ts";
import { isHandoverReady } from "../failover/switch-election.ts";
import { emitTailOutcome } from "../failover/salvage.ts";
import { beginReopening } from "../failover/no-primary.ts";

/** What a pause takes beside `pg_upgrade`: the stop, a restart of the agent, and the start. */
const PAUSE_OVERHEAD_MS = 3_000;
const VACANCY_MS = 30_000;

/** Advances the upgrade as far as the hosts' reports allow. Returns whether anything has changed. */
export function advanceUpgrade(ctx: StepContext): boolean {
  const before = ctx.durable;
  for (let last; ctx.durable.upgrade && ctx.durable.upgrade !== last;) advanceStep(ctx, (last = ctx.durable.upgrade));
  return ctx.durable !== before;
}

function advanceStep(ctx: StepContext, upgrade: Upgrade): void {
  const { phase } = ctx.durable;
  // An operator has forced a failover, or the election has been given up. The ordinary rules choose the next primary.
  if (isConverting(ctx) && (phase.kind !== "collecting" || phase.cause !== "switch"))
    return goBack(ctx, "upgrade-undone", "opening");
  switch (upgrade.step.kind) {
    case "checking":
      return advanceChecks(ctx, upgrade, upgrade.step.isAll);
    case "pausing":
      return advancePause(ctx, upgrade);
    case "entering":
    case "converting":
    case "starting":
      return phase.kind === "collecting" ? advanceConversion(ctx, upgrade, phase) : undefined;
    case "returning":
      return phase.kind === "collecting" ? electOldReplica(ctx, upgrade, phase) : undefined;
    case "undoing":
      return advanceUndo(ctx, upgrade, upgrade.step.sinceWallMs);
    case "opening":
      return advanceOpening(ctx, upgrade);
    case "moving":
      return advanceMoving(ctx);
    case "backing-up":
      return advanceBackup(ctx);
    case "removing":
      return advanceRemoval(ctx, upgrade);
    case "kept":
      return void advanceMembers(ctx);
  }
}

/** With `isAll`, the checks are all that was asked for. */
function advanceChecks(ctx: StepContext, { jobs, primary }: Upgrade, isAll: boolean): void {
  for (const name of Object.keys(jobs)) {
    const run = takeResult(ctx, name);
    if (run?.state === "done") tell(ctx, "checked", name, { detail: run.detail });
    const rehearsedMs = name === primary ? run?.upgrade?.rehearsedMs : undefined;
    if (rehearsedMs !== undefined) setUpgrade(ctx, { forecastMs: rehearsedMs + PAUSE_OVERHEAD_MS });
    if (run?.state !== "failed" && !isSilent(ctx, name)) continue;
    tell(ctx, "failed", name, { detail: run?.detail ?? "its agent is silent" });
    return goBack(ctx, "upgrade-refused");
  }
  const upgrade = getUpgrade(ctx);
  // A switch or a recovery that has begun meanwhile ends first.
  if (Object.keys(upgrade.jobs).length > 0 || ctx.durable.operation !== null) return;
  tell(ctx, "forecast", primary, { ms: upgrade.forecastMs });
  if (!isAll) return beginPause(ctx, upgrade);
  endUpgradeOperation(ctx, "");
  forgetUpgrade(ctx);
}

function beginPause(ctx: StepContext, { primary }: Upgrade): void {
  const others = Object.keys(ctx.durable.members).filter((name) => name !== primary);
  const target = activePrimary(ctx) === primary ? bestTarget(ctx, others, primary) : null;
  if (target === null) {
    tell(ctx, "failed", primary, { detail: "it is no longer the primary, or no replica could take over from it" });
    return goBack(ctx, "upgrade-refused");
  }
  tell(ctx, "pausing", primary);
  setUpgrade(ctx, { step: { kind: "pausing" }, pausedWallMs: ctx.live.wallMs });
  const op = nextOp(ctx);
  beginOperation(ctx, op, "switch", true);
  beginSwitchTo(ctx, { op, primary, target, isUpgrade: true });
}

function advancePause(ctx: StepContext, { primary, pausedWallMs }: Upgrade): void {
  const { plan, phase } = ctx.durable;
  if (plan?.kind === "switch" && plan.isUpgrade) {
    if (phase.kind === "collecting" && phase.cause === "switch" && isHandoverReady(ctx, phase, plan))
      return beginConversion(ctx, phase, plan);
    // Clients wait only from the switch's step `holding` on.
    if (plan.step.kind === "preparing" && ctx.live.wallMs - pausedWallMs >= 500)
      setUpgrade(ctx, { pausedWallMs: ctx.live.wallMs });
    return;
  }
  tell(ctx, "failed", primary, {
    detail: "it could not be stopped cleanly: `operations` shows the switch that was undone",
  });
  goBack(ctx, "upgrade-undone");
}

/** Only now is the primary's own copy given up. Spec: UPGRADE-2 */
function beginConversion(ctx: StepContext, phase: PhaseOf<"collecting">, { primary, target }: SwitchPlan): void {
  const { position, shutdownLsn } = ctx.live.hosts[primary]?.poll.server ?? {};
  if (!position || !shutdownLsn) {
    tell(ctx, "failed", primary, { detail: "its server is no longer stopped" });
    return goBack(ctx, "upgrade-undone");
  }
  emitTailOutcome(ctx, phase, target);
  const end = { ...position, lsn: shutdownLsn };
  setUpgrade(ctx, { step: { kind: "entering" }, end, oldEpoch: ctx.durable.epoch, waiting: [primary] });
  tell(ctx, "converting", primary, { detail: target });
  orderJob(ctx, primary, "enter");
}

function advanceConversion(ctx: StepContext, upgrade: Upgrade, phase: PhaseOf<"collecting">): void {
  const { primary, step } = upgrade;
  const server = ctx.live.hosts[primary]?.otherCluster;
  if (step.kind === "starting" && server?.systemId === upgrade.newSystemId && !server.isDamaged) {
    if (server.position && server.isWhole && isInRecovery(server.report)) return commit(ctx, upgrade, phase);
    if (!step.isSeen) return setUpgrade(ctx, { step: { kind: "starting", isSeen: true } });
  }
  const run = takeResult(ctx, primary);
  const started = findCommandResult(ctx, primary, { kind: "start", op: ctx.durable.op });
  const faults = [
    run?.state === "failed" && run.detail,
    step.kind === "starting" &&
      hasCommandEnded(started) &&
      started.outcome !== "done" &&
      `the new server does not start: ${started.detail}`,
    isSilent(ctx, primary) && "its agent is silent",
    ctx.live.at - ctx.live.phaseAt >= pauseLimitMs(upgrade) &&
      "the pause has taken more than twice as long as the rehearsal",
  ];
  const fault = faults.find((each) => each !== false);
  if (fault !== undefined) {
    tell(ctx, "failed", primary, { detail: fault });
    return goBack(ctx, "upgrade-undone");
  }
  if (run && step.kind === "entering") {
    setUpgrade(ctx, { step: { kind: "converting" } });
    orderJob(ctx, primary, "convert");
  } else if (run)
    setUpgrade(ctx, { step: { kind: "starting", isSeen: false }, newSystemId: run.upgrade?.systemId ?? "" });
}

/** The point of no return: the upgraded server runs, and its cluster becomes the dataservice's. Spec: UPGRADE-3 */
function commit(ctx: StepContext, { primary, newSystemId }: Upgrade, phase: PhaseOf<"collecting">): void {
  const { members } = ctx.durable;
  const waiting = Object.keys(members).filter((name) => name !== primary);
  setUpgrade(ctx, { step: { kind: "opening" }, waiting, isCommitted: true });
  adoptSystem(ctx, newSystemId);
  // No old replica may serve the new cluster's readers.
  for (const name of waiting) if (members[name]?.state === "online") setState(ctx, name, "offline", { kind: "none" });
  tell(ctx, "committed", primary);
  endPause(ctx, phase, primary);
}

function endPause(ctx: StepContext, phase: PhaseOf<"collecting">, winner: MemberName): void {
  beginReign(ctx, phase, winner, true);
  endPlan(ctx, "");
}

/** Elects a replica that has the old primary's shutdown checkpoint, and so every commit. Spec: UPGRADE-3 */
function electOldReplica(ctx: StepContext, { primary, end }: Upgrade, phase: PhaseOf<"collecting">): void {
  const hasAll = (name: MemberName): boolean => {
    const position = ctx.live.hosts[name]?.poll.server?.position;
    const isEligible = name !== primary && isReporting(ctx, name) && whyIneligible(ctx, phase, name) === null;
    return isEligible && !!position && !!end && comparePositions(position, end) === "covers";
  };
  const { plan, members } = ctx.durable;
  const winner = [...(plan?.kind === "switch" ? [plan.target] : []), ...Object.keys(members)].find(hasAll);
  if (winner === undefined) return;
  tell(ctx, "returning", winner);
  setUpgrade(ctx, { step: { kind: "opening" } });
  setMember(ctx, primary, { role: "replica" });
  setState(ctx, primary, "offline", { kind: "none" });
  endPause(ctx, phase, winner);
}

/** After `upgrade undo`, elects the best old replica without waiting for the new primary's commits. Spec: UPGRADE-5 */
function advanceUndo(ctx: StepContext, { primary, waiting }: Upgrade, sinceWallMs: number): void {
  const { phase, members, operation } = ctx.durable;
  if (activePrimary(ctx) !== null) return setUpgrade(ctx, { step: { kind: "opening" } });
  if (advanceMembers(ctx) === "busy" || phase.kind !== "vacant" || operation !== null) return;
  const others = Object.keys(members).filter((name) => name !== primary && !waiting.includes(name));
  const ready = others.filter((name) => whyIneligible(ctx, phase, name) === null);
  const isLate = ctx.live.wallMs - sinceWallMs >= VACANCY_MS;
  if (ready.length < others.length && !isLate) return;
  const choice = chooseMostAdvanced(buildCandidates(ctx, ready, null));
  if (choice.kind !== "chosen") return isLate ? endUnfinished(ctx) : undefined;
  tell(ctx, "returning", choice.winner.member);
  setUpgrade(ctx, { step: { kind: "opening" } });
  const attempt = { kind: "failover", cause: "retry", byOperator: true, isForced: false, mayLose: true } as const;
  beginReopening(ctx, phase, { ...attempt, target: choice.winner.member });
}

/** Gives the upgrade up before its point of no return. */
export function goBack(ctx: StepContext, failure: UpgradeFailure, next: "returning" | "opening" = "returning"): void {
  const { plan } = ctx.durable;
  if (plan?.kind === "switch" && plan.isUpgrade && isUndoable(plan.step)) rollBack(ctx, plan, "cancelled");
  const wasConverting = isConverting(ctx);
  setUpgrade(ctx, { failure: getUpgrade(ctx).failure || failure, isBack: true, jobs: {} });
  if (wasConverting) setUpgrade(ctx, { step: { kind: next } });
  else beginRemoval(ctx, "discard");
}

function advanceOpening(ctx: StepContext, { pausedWallMs }: Upgrade): void {
  const primary = activePrimary(ctx);
  if (primary === null) {
    advanceMembers(ctx);
    return isVacantForLong(ctx) ? endUnfinished(ctx) : undefined;
  }
  tell(ctx, "opened", primary, { ms: ctx.live.wallMs - pausedWallMs });
  setUpgrade(ctx, { step: { kind: "moving" } });
  if (getUpgrade(ctx).isCommitted) orderJob(ctx, primary, "settle");
}

/** The replicas need a primary. One that has only crashed is back soon, and otherwise the operator has to decide. */
function isVacantForLong({ durable, live }: StepContext): boolean {
  return durable.phase.kind === "vacant" && live.at - live.phaseAt >= VACANCY_MS;
}

/** Without a primary, the upgrade's operation must not hold up an operator's command. */
export function yieldUpgrade(ctx: StepContext): void {
  const { upgrade, phase } = ctx.durable;
  if (phase.kind === "vacant" && ["undoing", "opening", "moving"].includes(upgrade?.step.kind ?? ""))
    endUnfinished(ctx);
}

function advanceMoving(ctx: StepContext): void {
  if (advanceMembers(ctx) === "busy") return;
  if (activePrimary(ctx) === null && !isVacantForLong(ctx)) return;
  const { isBack, isCommitted, waiting, primary } = getUpgrade(ctx);
  if (waiting.length > 0) endUnfinished(ctx);
  if (!isCommitted) return waiting.length > 0 ? undefined : beginRemoval(ctx, "discard");
  if (activePrimary(ctx) === null) return endUnfinished(ctx);
  if (!ctx.live.hosts[activePrimary(ctx) ?? primary]?.poll.backup) return complete(ctx);
  const request = { kind: "begin", job: "backup", member: null } as const;
  const response = runningJob(ctx, "backup") ? null : requestJob(ctx, { request, by: isBack ? "undo" : "upgrade" });
  if (response?.kind === "refused") return;
  tell(ctx, "backing-up", primary);
  setUpgrade(ctx, { step: { kind: "backing-up" } });
}

function advanceBackup(ctx: StepContext): void {
  if (runningJob(ctx, "backup")) return;
  if (hasUnverifiedUpgrade(ctx))
    requestJob(ctx, { request: { kind: "begin", job: "verify", member: null }, by: "upgrade" });
  if (runningJob(ctx, "verify")) return;
  const [newest] = getBackups(ctx).records.toSorted((a, b) => b.id - a.id);
  if (newest?.state === "failed") {
    tell(ctx, "failed", newest.member, { detail: `the backup has failed, so run \`backup\`: ${newest.detail}` });
    setUpgrade(ctx, { failure: "upgrade-unfinished" });
  }
  complete(ctx);
}

function complete(ctx: StepContext): void {
  const { failure, isBack, primary } = getUpgrade(ctx);
  if (!isBack && failure === "") tell(ctx, "completed", primary);
  endUpgradeOperation(ctx, failure);
  setUpgrade(ctx, { step: { kind: "kept" } });
}

/** Ends the operation, and names the members that are upgraded when they can be. */
function endUnfinished(ctx: StepContext): void {
  const { operation, waiting, failure } = getUpgrade(ctx);
  if (!operation) return;
  const why =
    activePrimary(ctx) === null
      ? "there is no primary, and `ls` says what to do"
      : "it continues when its host is ready";
  for (const name of waiting) tell(ctx, "left", name, { detail: why });
  // `upgrade undo` is for a primary that stays away.
  const isDone = operation.kind === "upgrade-undo" && activePrimary(ctx) !== null;
  endUpgradeOperation(ctx, failure || (isDone ? "" : "upgrade-unfinished"));
}

export function beginRemoval(ctx: StepContext, job: "discard" | "finish"): void {
  setUpgrade(ctx, { step: { kind: "removing" }, jobs: {} });
  for (const name of Object.keys(ctx.durable.members)) orderJob(ctx, name, job);
}

/** A host that is away keeps its directories. Its next check for an upgrade deletes those of the new version. */
function advanceRemoval(ctx: StepContext, { jobs, failure }: Upgrade): void {
  for (const name of Object.keys(jobs)) {
    const run = takeResult(ctx, name);
    if (run?.detail) tell(ctx, run.state === "done" ? "removed" : "failed", name, { detail: run.detail });
    if (run?.state === "failed" && failure === "") setUpgrade(ctx, { failure: "upgrade-unfinished" });
  }
  const isAwaited = Object.keys(getUpgrade(ctx).jobs).some(
    (name) => Object.hasOwn(ctx.durable.members, name) && !isSilent(ctx, name),
  );
  // The switch that was part of the upgrade may still be being undone.
  if (isAwaited || (ctx.durable.plan?.kind === "switch" && ctx.durable.plan.isUpgrade)) return;
  endUpgradeOperation(ctx, getUpgrade(ctx).failure);
  forgetUpgrade(ctx);
}

/** A coordinator that was restored does not know how far the hosts have got, and must order nothing. */
export function abandonUpgrade(ctx: StepContext): void {
  if (!ctx.durable.upgrade) return;
  endUpgradeOperation(ctx, "upgrade-unfinished");
  forgetUpgrade(ctx);
}
