/**
 * The succession: how a reign begins, ends and is followed by the next.
 *
 *   founding -> reigning -> (deposing ->) collecting -> reigning ...
 *                                             `-> vacant -> collecting ...
 *
 * The start of an epoch is the point of no return of every operation. Before it, the operation can still be given up.
 * After it, the only way on is another epoch, with its own proof that this one is over.
 */
import { isStandby } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { hasReached, isPageBorder } from "../../../domain/position.ts";
import { seenOpen } from "../../../domain/reign.ts";
import { heldBackMs } from "./budget.ts";
import { hasToApply } from "./candidates.ts";
import { collect, patienceMs } from "./election.ts";
import { firewallClosesAt, inquiryMs } from "./inquiry.ts";
import { isSilent } from "../datasources.ts";
import { refusesAgent } from "../replication.ts";
import { advanceDurability } from "../durability/change.ts";
import { emitEmptyElectorate, needsPromises, tendElectorate } from "../lease/electorate.ts";
import { endReign, fencePrimary } from "./end-of-reign.ts";
import { hasReleased, hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { retire } from "./former-primary.ts";
import { judgeBootstrap } from "./bootstrap.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import { expiryAt, hasNoExpiry, isExpired } from "../lease/lease.ts";
import { startEpoch } from "./new-epoch.ts";
import { awaitPromises, promisedUntil } from "../lease/promises.ts";
import type { FailoverCause } from "../events.ts";
import { advanceRecovery } from "../operations/recovery.ts";
import { considerRejoin } from "../operations/rejoin.ts";
import { heardAt } from "../silence.ts";
import type { ClusterState, PhaseOf, SwitchPlan } from "../state.ts";
import { isStalled, stallCause } from "./stalled-commit.ts";
import { advanceSwitch } from "../operations/switchover.ts";
import { advanceSync, dropNeverBegun, isRevoked, suspect, suspicionAt } from "../durability/sync-sets.ts";
import { watchNoPrimary } from "./no-primary.ts";
import {
  type StepContext,
  emit,
  emitOnce,
  beginOperation,
  endOperation,
  member,
  nextOp,
  setMember,
  setPhase,
  setState,
  setStep,
} from "../context.ts";

/** Advances the phase, and the plan that goes with it, as far as what is known allows. */
export function advance(work: StepContext): void {
  // Each turn starts an epoch, ends a reign or waits. The bound catches rules that would loop.
  for (let turn = 0; turn < 16; turn += 1) {
    const { phase, plan, electorate } = work.durable;
    advanceOnce(work);
    advancePlan(work);
    tendElectorate(work);
    const { durable: now } = work;
    if (now.phase === phase && now.plan === plan && now.electorate === electorate) return advanceAcknowledging(work);
  }
  throw new Error(`the phase does not settle: ${work.durable.phase.kind}`);
}

/** Advances the sync sets and a change of durability. The result of that change decides what servers are told. */
function advanceAcknowledging(work: StepContext): void {
  advanceSync(work);
  const { durabilityChange } = work.durable;
  advanceDurability(work);
  if (work.durable.durabilityChange !== durabilityChange) advanceSync(work);
}

function advancePlan(work: StepContext): void {
  const { plan } = work.durable;
  if (!plan) return considerRejoin(work);
  if (plan.kind === "switch") advanceSwitch(work, plan);
  else advanceRecovery(work, plan);
}

function advanceOnce(work: StepContext): void {
  const { phase } = work.durable;
  switch (phase.kind) {
    case "founding":
      return bootstrap(work, phase);
    case "reigning":
      return reign(work, phase);
    case "deposing":
      return demote(work, phase);
    case "collecting":
      dropNeverBegun(work, { epoch: phase.epoch, primary: phase.deposed });
      return collect(work, phase);
    case "vacant":
      dropNeverBegun(work, { epoch: phase.epoch, primary: phase.deposed });
      return watchNoPrimary(work, phase);
  }
}

/** Spec: FOUND-2 */
function bootstrap(work: StepContext, phase: PhaseOf<"founding">): void {
  const verdict = judgeBootstrap(work, phase);
  if (verdict.kind === "waiting") return;
  if (verdict.kind === "blocked") {
    emitOnce(work, { kind: "founding-blocked", why: verdict.why, members: verdict.members });
    return;
  }
  const op = nextOp(work);
  beginOperation(work, op, "founding", false);
  emit(work, { kind: "founded", primary: phase.primary, how: verdict.how }, op);
  startEpoch(work, { member: phase.primary, parent: 0, op, how: verdict.how, proof: "founded" });
}

/** Spec: OPEN-8, FOUND-3, PROOF-4, PROOF-5 */
function reign(work: StepContext, phase: PhaseOf<"reigning">): void {
  const host = work.live.hosts[phase.primary];
  if (hasReleased(work, phase)) {
    return endReign(work, phase, "released", causeOfRelease(work, phase));
  }
  // A server that was serving already stays writable until its agent takes it over. No timeout ends that.
  const mayTimeOut = phase.opened || phase.how === "promote";
  if (phase.opened && work.durable.policy !== "maintenance" && hasNoExpiry(work) && isSilent(work, phase.primary)) {
    emitOnce(work, { kind: "lease-without-end", member: phase.primary, epoch: phase.epoch });
  }
  const mayHaveEnded = mayTimeOut && isExpired(work, phase.epoch) && !saysItHolds(work, phase);
  if (mayHaveEnded) emitEmptyElectorate(work, phase);
  const isTimedOut = mayHaveEnded && needsPromises(work, phase);
  if (isTimedOut && !awaitPromises(work, phase.epoch)) {
    return endReign(work, phase, "expired", causeOfExpiry(work, phase));
  }
  if (isRevoked(work, phase) && !awaitPromises(work, phase.epoch))
    return endReign(work, phase, "revoked", "agent-silent");
  if (phase.opened) {
    // No primary goes on with a log that is shorter than what it may have acknowledged, whoever opened its server.
    if (hasLostLog(work, phase.primary)) return fencePrimary(work, phase, "log-lost");
    return isStalled(work, phase) ? fencePrimary(work, phase, stallCause(work, phase)) : suspect(work, phase);
  }
  const server = host?.poll.server;
  const isOpen =
    server?.phase === "open" &&
    server.report.state === "running" &&
    server.report.writable &&
    host?.poll.attempted === phase.epoch;
  if (isOpen) return opened(work, phase);
  if (hasFallenBack(work, phase)) return fencePrimary(work, phase, "promotion-failed");
  // The server was restarted read-only before its agent could take it over: it is promoted like any other.
  const isReadOnly = isStandby(server?.report) && server?.phase === "observing";
  if (phase.how === "adopt" && isReadOnly) {
    return promoteInstead(work, phase);
  }
  if (isApplying(work, phase)) {
    work.live = { ...work.live, phaseAt: work.live.at };
    return;
  }
  if (mayTimeOut && work.live.at - work.live.phaseAt >= work.durable.settings.promoteMs) {
    const { epoch, primary, op } = phase;
    const cause = "promotion-timed-out";
    emit(work, { kind: "primary-fencing", op, epoch, member: primary, cause }, op);
    setPhase(work, { kind: "deposing", epoch, primary, op, cause });
  }
}

/**
 * Whether the primary itself reports at this moment that it is open, with a running right to write, as a rule by
 * promises. It has no successor, so the reply to this very poll extends its lease instead of ending its reign.
 * Spec: PROOF-4
 */
function saysItHolds({ live }: StepContext, { primary, epoch }: PhaseOf<"reigning">): boolean {
  const host = live.hosts[primary];
  if (host?.handledAt !== live.at || host.poll.server?.phase !== "open") return false;
  const { attempted, released, leaseRemainingMs } = host.poll;
  return attempted === epoch && released < epoch && (leaseRemainingMs ?? 0) > 0;
}

/**
 * Whether the elected member's server has stopped before it was promoted, or lacks log that it was elected with. If its
 * host has crashed, MariaDB and MySQL have dropped what was received and not applied.
 * Spec: OPEN-11
 */
function hasFallenBack({ durable, live }: StepContext, { how, epoch, primary }: PhaseOf<"reigning">): boolean {
  const poll = live.hosts[primary]?.poll;
  if (how !== "promote" || !poll?.server || poll.attempted >= epoch) return false;
  const { report, position, isWhole } = poll.server;
  if (report.state === "stopped") return true;
  const fork = durable.reigns.at(-1)?.fork;
  return isWhole && position !== null && !!fork && !isPageBorder(fork) && !hasReached(position, fork);
}

/**
 * Whether the member says at this moment that it still applies what it has received, for `recoverMs` at most. Its time
 * to open begins after that. If it were stopped, it would have to apply the same again.
 * Spec: OPEN-8
 */
function isApplying({ durable, live }: StepContext, { epoch, primary }: PhaseOf<"reigning">): boolean {
  const host = live.hosts[primary];
  const server = host?.poll.server;
  if (host?.handledAt !== live.at || host.poll.attempted !== epoch || server?.phase !== "opening") return false;
  const sinceMs = live.wallMs - (durable.reigns.at(-1)?.mintedWallMs ?? 0);
  // An agent that is not let in knows no position. It watches the replay's process, and gives up if that stands still.
  const mayHaveMore = isStandby(server.report)
    ? hasToApply(server)
    : server.report.state === "unresponsive" && refusesAgent(server);
  return mayHaveMore && sinceMs < durable.settings.recoverMs;
}

/** Spec: OPEN-8 */
function opened(work: StepContext, phase: PhaseOf<"reigning">): void {
  const { epoch, primary, op } = phase;
  const position = work.live.hosts[primary]?.poll.server?.position ?? null;
  emit(work, { kind: "primary-opened", epoch, member: primary, op }, op);
  work.durable = {
    ...work.durable,
    reigns: work.durable.reigns.map((entry) => (entry.epoch === epoch ? seenOpen(entry, position) : entry)),
  };
  const plan = switchInto(work, primary);
  const deposed = Object.values(work.durable.members).filter(
    (other) =>
      other.name !== primary &&
      other.name !== plan?.primary &&
      other.role === "primary" &&
      other.reason.kind !== "failed-over-to" &&
      other.reason.kind !== "manually-shunned",
  );
  // The member may have been ONLINE before, but as a replica: its time in this state starts anew.
  if (member(work, primary).role !== "primary")
    setMember(work, primary, { role: "primary", sinceWallMs: work.live.wallMs });
  setState(work, primary, "online", { kind: "none" });
  for (const other of deposed) retire(work, other.name, primary);
  const parent = work.durable.reigns.find((entry) => entry.epoch === epoch)?.parent ?? 0;
  const previous = work.durable.reigns.find((entry) => entry.epoch === parent)?.member;
  setPhase(work, { ...phase, opened: true });
  if (plan) return bringPriorBack(work, plan);
  if (previous && previous !== primary)
    emit(work, { kind: "failover-completed", op, member: primary, deposed: previous, epoch }, op);
  tellOfCommand(work, primary, op);
  // An undone switch ends its operation itself.
  if (!work.durable.plan) endOperation(work, "");
}

/** The switch that has just opened its target, if any. */
function switchInto(work: StepContext, primary: MemberName): SwitchPlan | null {
  const { plan } = work.durable;
  return plan?.kind === "switch" && plan.target === primary && plan.step.kind === "stopping" ? plan : null;
}

/** The switch has succeeded: the old primary becomes a replica, and its server is started again. Spec: SWITCH-7 */
function bringPriorBack(work: StepContext, plan: SwitchPlan): void {
  const { op, primary } = plan;
  emit(work, { kind: "prior-primary-returning", op, member: primary }, op);
  setMember(work, primary, { role: "replica", sinceWallMs: work.live.wallMs });
  setState(work, primary, "offline", { kind: "none" });
  setStep(work, { ...plan, step: { kind: "returning" } });
}

/** `datasource M online` and `recover` of the last primary are done when it is open again. */
function tellOfCommand(work: StepContext, primary: MemberName, op: number): void {
  const kind = work.durable.operation?.kind;
  if (kind === "datasource-recover") emit(work, { kind: "recovery-completed", op, member: primary }, op);
  if (kind !== "datasource-online") return;
  emit(work, { kind: "datasource-set", op, member: primary, to: "online" }, op);
}

/** Promotes the member in the same epoch, on a new timeline: its server leaves the one on which it was found. */
function promoteInstead(work: StepContext, phase: PhaseOf<"reigning">): void {
  const timeline = phase.timeline + 1;
  const reigns = work.durable.reigns.map((entry) => (entry.epoch === phase.epoch ? { ...entry, timeline } : entry));
  work.durable = { ...work.durable, reigns };
  setPhase(work, { ...phase, how: "promote", timeline });
}

/**
 * Tells an outage of the coordinator from a failed primary. If no agent was heard for a whole lease, the coordinator
 * was away: the primary gave up its lease in good order, and will return. If others were heard, it has failed.
 * Spec: ALONE-3
 */
function causeOfExpiry(work: StepContext, phase: PhaseOf<"reigning">): FailoverCause {
  if (!phase.opened) return "promotion-timed-out";
  const { awayUntil, hosts } = work.live;
  const lastHeardAt = hosts[phase.primary]?.handledAt ?? 0;
  const wasAway = awayUntil !== null && lastHeardAt <= awayUntil;
  const isRecent = awayUntil !== null && work.live.at - awayUntil < work.durable.settings.ttlMs;
  return wasAway && isRecent ? "lease-lost" : "agent-silent";
}

function causeOfRelease(work: StepContext, phase: PhaseOf<"reigning">): FailoverCause {
  if (!phase.opened) return "promotion-failed";
  const cause = work.live.hosts[phase.primary]?.poll.releaseCause ?? "none";
  switch (cause) {
    case "server-died":
    case "found-in-recovery":
      return "server-died";
    case "lease-lost":
      return "lease-lost";
    case "promotion-failed":
      return "promotion-failed";
    case "log-lost":
      return "log-lost";
    case "commanded":
      return commandedCause(work);
    case "unexpectedly-writable":
    case "none":
      return "release-unexplained";
  }
}

/** The fence was commanded before this coordinator instance started, or its operation has been given up since. */
function commandedCause(work: StepContext): FailoverCause {
  return work.durable.plan?.kind === "switch" ? "switch-undone" : "release-unexplained";
}

/** Spec: PROOF-4, PROOF-5 */
function demote(work: StepContext, phase: PhaseOf<"deposing">): void {
  if (hasReleased(work, phase)) return endReign(work, phase, "released", phase.cause);
  // A promotion always carries its lease. If none was granted in this epoch, no member was told to open in it.
  const wasGranted = work.lease?.epoch === phase.epoch;
  if (wasGranted && isExpired(work, phase.epoch)) emitEmptyElectorate(work, phase);
  const isTimedOut = !wasGranted || (isExpired(work, phase.epoch) && needsPromises(work, phase));
  // The original and its copy may both live on promises. Members stop promising when they are frozen.
  const mayEnd = hasDuplicateAgent(work, phase.primary) || !awaitPromises(work, phase.epoch);
  if (isTimedOut && mayEnd) endReign(work, phase, "expired", phase.cause);
}

/** When the phase must be looked at again without an event, in `at`; null when only events can change it. */
export function phaseDeadline(state: ClusterState): number | null {
  const due = phaseDue(state);
  // A reign that waits for promises is looked at again when they end.
  return due !== null && due <= state.live.at ? (promisedUntil(state) ?? due) : due;
}

function phaseDue(state: ClusterState): number | null {
  const { phase, settings } = state.durable;
  const since = state.live.phaseAt;
  switch (phase.kind) {
    case "founding":
      return null;
    case "vacant":
      return phase.code === "members-awaited" ? since + settings.bootWaitMs : null;
    case "reigning": {
      const expiry = expiryAt(state);
      if (phase.opened && expiry === null && hasNoExpiry(state)) {
        return heardAt(state, phase.primary) + settings.silentMs;
      }
      if (phase.opened) {
        const before = [suspicionAt(state, phase) ?? 0, firewallClosesAt(state) ?? 0].filter(
          (at) => at > state.live.at,
        );
        return before.length === 0 ? expiry : Math.min(...before, expiry ?? Infinity);
      }
      const opening = since + settings.promoteMs;
      // An expiry in the past waits for a witness's poll. It must not hide the deadline of the opening.
      return expiry !== null && expiry > state.live.at ? Math.min(expiry, opening) : opening;
    }
    case "deposing":
      return expiryAt(state);
    case "collecting": {
      const stages = [
        ...(phase.inquiry.kind === "asking" ? [since + inquiryMs(state)] : []),
        ...(phase.salvage.kind === "fetching" ? [since + settings.salvageMs] : []),
        since + heldBackMs(state, phase),
        since + patienceMs(state, phase),
        since + settings.failsafeReturnMs,
        since + settings.failoverMs,
      ].toSorted((a, b) => a - b);
      return stages.find((stage) => stage > state.live.at) ?? since + settings.failoverMs;
    }
  }
}
