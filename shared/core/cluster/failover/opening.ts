/** The start of the phase `reigning`: the elected member was told to open its server, and has not been seen writable yet. */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { hasReached, isAtPageBoundary } from "../../../domain/position.ts";
import { toOpenedReign } from "../../../domain/reign.ts";
import { hasUnappliedLog } from "./candidates.ts";
import { reachableForMs, isNoMemberReporting, isReporting, isStoppedByHost } from "../members/datasources.ts";
import { refusesAgent } from "../members/replication.ts";
import { fencePrimary } from "./end-of-reign.ts";
import { mustWaitForOldRoutes } from "./old-routes.ts";
import { retireOldPrimary } from "./retire.ts";
import type { PhaseOf, SwitchPlan } from "../state/state.ts";
import { isDemoted } from "../operations/demotion.ts";
import { awaitFailoverMoves } from "../operations/moving-sessions.ts";
import { findCommandResult } from "../operations/switchover.ts";
import {
  type StepContext,
  emit,
  endOperation,
  member,
  setMember,
  setPhase,
  setState,
  setStep,
  restartPhaseTimer,
} from "../state/context.ts";

/** Completes the failover once the new primary is writable. Fences it if its promotion fails or takes too long. Spec: OPEN-8 */
export function advanceOpening(ctx: StepContext, phase: PhaseOf<"reigning">): void {
  const poll = ctx.live.hosts[phase.primary]?.poll;
  const server = poll?.server;
  const isOpen =
    server?.phase === "open" &&
    server.report.state === "running" &&
    server.report.writable &&
    poll?.attempted === phase.epoch;
  if (isOpen) return completeOpening(ctx, phase);
  // A replica has followed a primary into its local epoch, and has reported that in its stead. Spec: ALONE-15
  const reign = ctx.durable.reigns.at(-1);
  if (reign?.isLocal && reign.opened && poll?.attempted !== phase.epoch) return completeOpening(ctx, phase);

  // The elected member has lost log since the election. Another candidate may still have that log, so the election is
  // repeated.
  if (hasLostElectedLog(ctx, phase)) return fencePrimary(ctx, phase, "promotion-failed");
  // A primary that was already writable was to be taken over as it is (`adopt`), but its server was restarted read-only
  // first. It now needs a promotion.
  const isReadOnly = isInRecovery(server?.report) && server?.phase === "observing";
  if (phase.how === "adopt" && isReadOnly) return promoteInsteadOfAdopting(ctx, phase);
  // The promotion's timeout starts only when all received log is applied. If the server were fenced now, it would have
  // to apply that log again. Nor does it start while the command to promote is held back.
  if (isApplying(ctx, phase) || mustWaitForOldRoutes(ctx, phase)) return restartPhaseTimer(ctx);
  // A timeout must not fence a healthy new primary whose report merely cannot reach the coordinator.
  if (mayBeOpenUnreported(ctx, phase)) return;
  // The command to promote and its lease are sent in the reply to a poll. Time in which no poll could reach the
  // coordinator therefore does not count towards the timeout. Spec: OPEN-8
  if (ctx.lease?.epoch !== phase.epoch)
    ctx.live = { ...ctx.live, phaseAt: Math.max(ctx.live.phaseAt, ctx.live.at - reachableForMs(ctx)) };
  // An adoption has no timeout, because that server was writable before and stays so until its agent takes over.
  if (phase.how === "promote" && ctx.live.at - ctx.live.phaseAt >= ctx.durable.settings.promoteMs) {
    const { epoch, primary, op } = phase;
    const cause = "promotion-timed-out";
    emit(ctx, { kind: "primary-fencing", op, epoch, member: primary, cause }, op);
    setPhase(ctx, { kind: "deposing", epoch, primary, op, cause });
  }
}

/** Makes the member the primary, retires the old ones, and ends the failover or continues the switch. Spec: OPEN-8 */
function completeOpening(ctx: StepContext, phase: PhaseOf<"reigning">): void {
  const { epoch, primary, op } = phase;
  const poll = ctx.live.hosts[primary]?.poll;
  const position = (poll?.attempted === epoch && poll.server?.position) || null;
  const readers = findCommandResult(ctx, primary, { kind: "promote", op })?.transactions;
  if (readers) emit(ctx, { kind: "readers-terminated", op, member: primary, ...readers }, op);
  emit(ctx, { kind: "primary-opened", epoch, member: primary, op }, op);
  ctx.durable = {
    ...ctx.durable,
    reigns: ctx.durable.reigns.map((entry) => (entry.epoch === epoch ? toOpenedReign(entry, position) : entry)),
  };
  const plan = findSwitchTo(ctx, primary);
  const oldPrimaries = Object.values(ctx.durable.members).filter(
    (other) =>
      other.name !== primary &&
      other.name !== plan?.primary &&
      other.role === "primary" &&
      other.reason.kind !== "failed-over-to" &&
      other.reason.kind !== "manually-shunned",
  );
  // A replica that is promoted stays ONLINE, but `ls` must show since when it has been the primary.
  if (member(ctx, primary).role !== "primary")
    setMember(ctx, primary, { role: "primary", sinceWallMs: ctx.live.wallMs });
  setState(ctx, primary, "online", { kind: "none" });
  for (const other of oldPrimaries) retireOldPrimary(ctx, other.name, primary);
  const parent = ctx.durable.reigns.find((entry) => entry.epoch === epoch)?.parent ?? 0;
  const previous = ctx.durable.reigns.find((entry) => entry.epoch === parent)?.member;
  setPhase(ctx, { ...phase, opened: true });
  if (plan) return returnOldPrimaryAsReplica(ctx, plan);
  if (previous && previous !== primary)
    emit(ctx, { kind: "failover-completed", op, member: primary, deposed: previous, epoch }, op);
  emitCommandDone(ctx, primary, op);
  if (ctx.durable.plan?.kind !== "switch") awaitFailoverMoves(ctx, op);
  // If a plan is left, it is a switch that is being undone. That switch ends the operation itself.
  if (!ctx.durable.plan) endOperation(ctx, "");
}

/** Returns the switch that has just opened this member as its target, if there is one. */
function findSwitchTo(ctx: StepContext, primary: MemberName): SwitchPlan | null {
  const { plan } = ctx.durable;
  return plan?.kind === "switch" && plan.target === primary && plan.step.kind === "stopping" ? plan : null;
}

/**
 * After a switch the old primary becomes a replica. The step `returning` starts its server, if it was stopped. It needs
 * no rewind, because the end of its log is part of the new primary's. Spec: SWITCH-7
 */
function returnOldPrimaryAsReplica(ctx: StepContext, plan: SwitchPlan): void {
  const { op, primary } = plan;
  const stoppedFor = findCommandResult(ctx, primary, { kind: "fence", op })?.detail;
  const how = isDemoted(ctx) ? { isDemoted: true as const } : stoppedFor ? { stoppedFor } : {};
  if (!isStoppedByHost(ctx, primary)) emit(ctx, { kind: "prior-primary-returning", op, member: primary, ...how }, op);
  setMember(ctx, primary, { role: "replica", sinceWallMs: ctx.live.wallMs });
  setState(ctx, primary, "offline", { kind: "none" });
  setStep(ctx, { ...plan, step: { kind: "returning" } });
}

/** `datasource M online` and `datasource M recover` can reopen the old primary. They are done when it is open. */
function emitCommandDone(ctx: StepContext, primary: MemberName, op: number): void {
  const kind = ctx.durable.operation?.kind;
  if (kind === "datasource-recover") emit(ctx, { kind: "recovery-completed", op, member: primary }, op);
  if (kind !== "datasource-online") return;
  emit(ctx, { kind: "datasource-set", op, member: primary, to: "online" }, op);
}

/**
 * Whether the elected member's server has stopped before its promotion, or has less log than at its election. When their
 * host crashes, MariaDB and MySQL drop what they had received and not applied. Spec: OPEN-11
 */
function hasLostElectedLog({ durable, live }: StepContext, { how, epoch, primary }: PhaseOf<"reigning">): boolean {
  const poll = live.hosts[primary]?.poll;
  if (how !== "promote" || !poll?.server || poll.attempted >= epoch) return false;
  const { report, position, isWhole } = poll.server;
  if (report.state === "stopped") return true;
  const fork = durable.reigns.at(-1)?.fork;
  return isWhole && position !== null && !!fork && !isAtPageBoundary(fork) && !hasReached(position, fork);
}

/** Changes an adoption into a promotion, in the same epoch. A promotion needs a new timeline. */
function promoteInsteadOfAdopting(ctx: StepContext, phase: PhaseOf<"reigning">): void {
  const timeline = phase.timeline + 1;
  const reigns = ctx.durable.reigns.map((entry) => (entry.epoch === phase.epoch ? { ...entry, timeline } : entry));
  ctx.durable = { ...ctx.durable, reigns };
  setPhase(ctx, { ...phase, how: "promote", timeline });
}

/**
 * Whether the poll being handled says that the elected server is still applying log. Returns false once `recoverMs` has
 * passed since its epoch started. Spec: OPEN-8
 */
function isApplying({ durable, live }: StepContext, { epoch, primary }: PhaseOf<"reigning">): boolean {
  const host = live.hosts[primary];
  const server = host?.poll.server;
  if (host?.handledAt !== live.at || host.poll.attempted !== epoch || server?.phase !== "opening") return false;
  const sinceMs = live.wallMs - (durable.reigns.at(-1)?.mintedWallMs ?? 0);
  // An agent that cannot log in to its server reports no position. It watches the replay process instead, and fails
  // the promotion itself if that hangs.
  const mayHaveMore = isInRecovery(server.report)
    ? hasUnappliedLog(server)
    : server.report.state === "unresponsive" && refusesAgent(server);
  return mayHaveMore && sinceMs < durable.settings.recoverMs;
}

/**
 * Whether the elected member may have opened without being able to report it: it has its lease, and is silent. That is
 * plausible if the coordinator hears no member at all. It is also plausible if another member has given it a promise,
 * because only an open primary asks for promises. Spec: OPEN-8
 */
function mayBeOpenUnreported(ctx: StepContext, { primary, epoch }: PhaseOf<"reigning">): boolean {
  if (ctx.lease?.epoch !== epoch || isReporting(ctx, primary)) return false;
  const hasPromised = (name: MemberName): boolean =>
    isReporting(ctx, name) && ctx.live.hosts[name]?.poll.promises.some((each) => each.epoch === epoch) === true;
  return isNoMemberReporting(ctx) || ctx.durable.electorate.members.some(hasPromised);
}
