/**
 * Rolls out a change of the servers' configuration. First all members test the new document without changing anything.
 * Then they apply it one at a time, the primary last:
 *
 *   trying -> applying -> (restarting ->) streaming -> verifying -> the next member
 *
 * After a failure, the members whose turn had begun go through the same steps with the previous document, in reverse
 * order.
 *
 * With the primary last, a limit that may not be lower on a standby rises on the replicas first. But a value that harms
 * only a server that accepts writes, or only under load, passes on the replicas. `config undo` takes it back.
 * Spec: CONFIG-3
 */
import type { ConfigChange, ConfigStep, MemberStep } from "../../../domain/config-change.ts";
import type { MemberName } from "../../../domain/names.ts";
import { joinWithAnd } from "../../../domain/problems/declare.ts";
import { beginOperation, nextOp, type StepContext } from "../state/context.ts";
import { isReignChanging, isReplicating, isSilent, isStoppedByHost, activePrimary } from "../members/datasources.ts";
import { parseNonceCounter } from "../identity/duplicate-agents.ts";
import { yieldToOperator, isKeptOut } from "../operations/rejoin.ts";
import { beginSwitchTo, bestTarget } from "../operations/switchover.ts";
import { isWaitingForDelay } from "../members/replication.ts";
import {
  adoptFromPrimary,
  getConfigState,
  isBehindPrimary,
  findStepOutcome,
  setConfig,
  desiredDocument,
} from "./orders.ts";
import {
  commitConfig,
  failConfigChange,
  type ConfigFault,
  enterStep,
  isCommitted,
  isOwnOperation,
  nextMember,
  STEP_TIMEOUTS_MS,
  stepDeadline,
  emitConfigEvent,
} from "./steps.ts";
import type { ConfigOutcome } from "../../../domain/messages.ts";
import { beginRestart } from "../operations/recovery-plan.ts";

type Restarting = Extract<ConfigStep, { kind: "restarting" }>;

/** Continues the change under way as far as the members' reports allow. */
export function advanceConfig(ctx: StepContext): void {
  if (isBehindPrimary(ctx)) {
    abandonConfig(ctx);
    return adoptFromPrimary(ctx);
  }
  // Advance until a step changes nothing. That happens soon, because in a member's turn every step but the first waits
  // for a poll.
  for (
    let before = null, { change } = getConfigState(ctx);
    change && change !== before;
    { change } = getConfigState(ctx)
  ) {
    before = change;
    advanceStep(ctx, change);
  }
}

/**
 * Drops the change when the coordinator's state turns out to be outdated. The change may have succeeded or failed long
 * ago, so nothing is undone. Spec: CONFIG-6
 */
export function abandonConfig(ctx: StepContext): void {
  const { change, current } = getConfigState(ctx);
  if (!change) return;
  const detail = "the coordinator's state was outdated: the primary's version stays";
  failConfigChange(ctx, { ...change, failure: null }, { code: "coordinator-restored", member: null, detail });
  if (change.failure === null) setConfig(ctx, { issued: current.number });
}

function advanceStep(ctx: StepContext, change: ConfigChange): void {
  const { step } = change;
  const isTimedOut = ctx.live.at >= stepDeadline(ctx, change);
  if (step.kind === "stopping") return isOwnOperation(ctx, change) && !isTimedOut ? undefined : nextMember(ctx, change);
  if (step.kind === "restarting" && step.op !== null) return advanceRestarting(ctx, change, step);
  if (change.failure === null && hasPrimaryChanged(ctx, change))
    return failConfigChange(ctx, change, {
      code: "primary-lost",
      member: null,
      detail: "the primary has failed or is moving",
    });
  if (step.kind === "trying") return advanceTrying(ctx, change, isTimedOut);
  const { member } = step;
  if (!Object.hasOwn(ctx.durable.members, member))
    return failConfigChange(ctx, change, memberFault(member, "it was removed"));
  if (isSilent(ctx, member)) return failConfigChange(ctx, change, memberFault(member, "its agent is silent"));
  if (isTimedOut) return failConfigChange(ctx, change, memberFault(member, describeTimeout(ctx, step)));
  if (step.kind === "restarting") return restartMember(ctx, change, step);
  if (step.kind === "streaming") return advanceStreaming(ctx, change, step);
  advanceApplying(ctx, change, step);
}

function memberFault(member: MemberName, detail: string): ConfigFault {
  return { code: "config-failed", member, detail };
}

/**
 * Whether the primary has failed or is moving. The change is then undone, so that an unverified document does not
 * spread during a failover. Spec: CONFIG-4
 */
function hasPrimaryChanged(ctx: StepContext, { epoch }: ConfigChange): boolean {
  return activePrimary(ctx) === null || ctx.durable.epoch !== epoch || ctx.durable.plan?.kind === "switch";
}

function describeTimeout(ctx: StepContext, { kind, member }: MemberStep | Restarting): string {
  const within = `within ${STEP_TIMEOUTS_MS[kind] / 1_000} s`;
  if (kind === "restarting")
    return `it could not be restarted ${within}: another operation or a failover took priority`;
  if (kind === "verifying" && ctx.live.hosts[member]?.poll.server?.report.state === "unresponsive") return UNRESPONSIVE;
  if (kind !== "streaming") return `its agent has not applied it ${within}`;
  if (member === activePrimary(ctx)) return `no replica has replicated from it ${within}`;
  const troubles = ctx.live.hosts[member]?.poll.server?.health.troubles ?? [];
  return [`it has not replicated ${within}`, ...troubles.map(({ detail }) => detail)].join(": ");
}

/**
 * Describes why a member's result of trying or applying the document counts as a failure, or returns null. A setting
 * that the server overrides elsewhere is a failure only if this change includes that setting.
 */
function findOutcomeError(outcome: ConfigOutcome, { names }: ConfigChange): string | null {
  if (!outcome.ok) return outcome.detail || outcome.code;
  const overridden = outcome.overridden.filter(({ name }) => names.includes(name));
  return overridden.length === 0 ? null : overridden.map(({ name, by }) => `${name} is overridden: ${by}`).join("; ");
}

function listPendingRestart(outcome: ConfigOutcome | undefined, { names }: ConfigChange): string[] {
  return outcome?.ok ? outcome.awaitsRestart.filter((name) => names.includes(name)) : [];
}

function restartNeededFault(names: string[], member: MemberName | null): ConfigFault {
  const detail = `${joinWithAnd(names)} ${names.length === 1 ? "takes" : "take"} effect only when a server is restarted`;
  return { code: "restart-needed", member, detail };
}

/**
 * Waits until all members have tried the document. One failed trial ends the change before any server is touched.
 * Silent replicas are left out. Spec: CONFIG-2
 */
function advanceTrying(ctx: StepContext, change: ConfigChange, isTimedOut: boolean): void {
  const { op, document, mayRestart } = change;
  const primary = activePrimary(ctx) ?? "";
  const isAway = (name: MemberName): boolean => !(name in ctx.durable.members) || isSilent(ctx, name);
  const members = change.waiting.filter((name) => name === primary || !isAway(name));
  const outcomes = members.map((member) => ({ member, outcome: findStepOutcome(ctx, change, member) }));
  for (const { member, outcome } of outcomes) {
    const detail = outcome
      ? findOutcomeError(outcome, change)
      : isTimedOut
        ? "its agent has not ended the trial in time"
        : null;
    if (detail !== null) return failConfigChange(ctx, change, { code: "config-rejected", member, detail });
  }
  if (outcomes.some(({ outcome }) => !outcome)) return;
  const pending = [...new Set(outcomes.flatMap(({ outcome }) => listPendingRestart(outcome, change)))];
  if (pending.length > 0 && !mayRestart) return failConfigChange(ctx, change, restartNeededFault(pending, null));
  const needsSwitch = listPendingRestart(findStepOutcome(ctx, change, primary), change).length > 0;
  if (needsSwitch && bestTarget(ctx, members, primary) === null)
    return failConfigChange(ctx, change, { ...memberFault(primary, NO_TARGET), code: "config-rejected" });
  emitConfigEvent(ctx, { kind: "config-tried", op, number: document.number, members });
  nextMember(ctx, { ...change, waiting: members });
}

const UNRESPONSIVE = "its server does not answer";
const NO_TARGET = "no replica can take over while its server is restarted";

/**
 * Evaluates a member's outcome in the steps `applying` and `verifying`, and moves on to a restart, the replication
 * check or the next member. Spec: CONFIG-3
 */
function advanceApplying(ctx: StepContext, change: ConfigChange, step: MemberStep): void {
  const { member, isRestarted } = step;
  const outcome = findStepOutcome(ctx, change, member);
  if (!outcome) return;
  const isUndoing = change.failure !== null;
  const error = isUndoing && outcome.ok ? null : findOutcomeError(outcome, change);
  if (error !== null) return failConfigChange(ctx, change, memberFault(member, error));
  const pending = listPendingRestart(outcome, change);
  const state = ctx.live.hosts[member]?.poll.server?.report.state;
  // During an undo, start a stopped replica. The document that is being undone may be the reason why it is down.
  const mustStart = isUndoing && state === "stopped" && member !== activePrimary(ctx);
  if ((pending.length > 0 || mustStart) && change.mayRestart && !isRestarted)
    return enterStep(ctx, change, { kind: "restarting", member, op: null, target: null });
  if (pending.length > 0 && !isRestarted) return failConfigChange(ctx, change, restartNeededFault(pending, member));
  if (pending.length > 0)
    return failConfigChange(
      ctx,
      change,
      memberFault(member, `its server was restarted, and still lacks ${joinWithAnd(pending)}`),
    );
  if (step.kind === "applying" && (change.mayRestart || !isUndoing))
    return enterStep(ctx, change, { ...step, kind: "streaming" });
  // A busy server misses a probe now and then, so keep waiting until the step times out.
  if (state === "unresponsive" && !isUndoing) return;
  if (state !== "running" && !isUndoing) return failConfigChange(ctx, change, memberFault(member, UNRESPONSIVE));
  emitConfigEvent(ctx, { kind: "config-applied", op: change.op, number: desiredDocument(ctx, member).number, member });
  if (isUndoing) return nextMember(ctx, { ...change, restored: [...change.restored, member] });
  if (member === activePrimary(ctx)) commitConfig(ctx, change);
  nextMember(ctx, { ...change, proved: [...change.proved, member] });
}

/**
 * Waits until replication works with the new document. Only probes that began after the start of this step count,
 * because older ones show the old configuration. For the primary, it is enough that one replica that is already
 * verified replicates from it. Spec: CONFIG-3
 */
function advanceStreaming(ctx: StepContext, change: ConfigChange, step: MemberStep): void {
  const { since, proved, failure } = change;
  const primary = activePrimary(ctx);
  if (primary === null) return;
  const isFresh = (name: MemberName): boolean => {
    const counter = parseNonceCounter(ctx.live, ctx.live.hosts[name]?.poll.server?.lookedAfter ?? null);
    return counter !== null && (since.generation !== ctx.live.generation || counter > since.nonce);
  };
  const replicas = step.member === primary ? proved : [step.member];
  const streams = replicas.some((name) => isFresh(name) && isReplicating(ctx, name, primary));
  const isDelayed = step.isRestarted && isFresh(step.member) && isWaitingForDelay(ctx, step.member);
  if (streams || isDelayed || (failure !== null && step.member === primary))
    enterStep(ctx, change, { ...step, kind: "verifying" });
}

/**
 * Restarts a server as `restart --rolling` does, in a separate operation. The primary is restarted by a switch.
 * Spec: CONFIG-3
 */
function restartMember(ctx: StepContext, change: ConfigChange, step: Restarting): void {
  const { member } = step;
  const [primary, record] = [activePrimary(ctx), ctx.durable.members[member]];
  if (primary === null || isReignChanging(ctx) || !record || !ctx.live.hosts[primary]) return;
  if (member === primary && change.failure !== null)
    return failConfigChange(
      ctx,
      change,
      memberFault(member, "it is the primary, and needs a restart: `restart --rolling --pending`"),
    );
  const isOut = isKeptOut(record) || record.state === "shunned" || isStoppedByHost(ctx, member);
  if (member !== primary && (isOut || record.role !== "replica"))
    return failConfigChange(ctx, change, memberFault(member, "it is out of service, and is not restarted"));
  const target = member === primary ? bestTarget(ctx, change.proved, primary) : null;
  if (member === primary && target === null)
    return change.proved.every((name) => ctx.live.hosts[name])
      ? failConfigChange(ctx, change, memberFault(member, NO_TARGET))
      : undefined;
  yieldToOperator(ctx);
  if (ctx.durable.operation !== null) return;
  const op = nextOp(ctx);
  beginOperation(ctx, op, target === null ? "datasource-restart" : "switch", true);
  emitConfigEvent(ctx, { kind: "config-restarting", op: change.op, member, target, byOp: op });
  if (target === null) beginRestart(ctx, { op, first: member, waiting: [], thenSwitch: false });
  else beginSwitchTo(ctx, { op, primary, target });
  enterStep(ctx, change, { ...step, op, target });
}

/**
 * Waits for the restart or switch to end. Once the switch's target is the primary, the change is committed and cannot
 * be undone. Spec: CONFIG-4
 */
function advanceRestarting(ctx: StepContext, change: ConfigChange, { member, op, target }: Restarting): void {
  const { plan, epoch } = ctx.durable;
  const hasSwitched = target !== null && activePrimary(ctx) === target;
  if (hasSwitched && (change.epoch !== epoch || !isCommitted(ctx, change))) {
    commitConfig(ctx, change);
    return setConfig(ctx, { change: { ...change, epoch } });
  }
  const isSwitchUndone = plan?.kind === "switch" && plan.step.kind === "undoing";
  if (isOwnOperation(ctx, change) && !isSwitchUndone) return;
  const isPrimaryLost = change.failure === null && (activePrimary(ctx) === null || change.epoch !== epoch);
  const failed = ctx.events.find((event) => event.kind === "recovery-failed" && event.op === op);
  if (failed?.kind === "recovery-failed" && !isPrimaryLost)
    return failConfigChange(ctx, change, memberFault(member, `${failed.code.replaceAll("-", " ")}: ${failed.detail}`));
  if (isPrimaryLost || (target !== null && !hasSwitched)) {
    const detail = `operation ${op} has not restarted its server: \`operations ${op}\` says why`;
    return failConfigChange(ctx, change, { code: isPrimaryLost ? "primary-lost" : "config-failed", member, detail });
  }
  enterStep(ctx, change, { kind: "streaming", member, isRestarted: true });
}
