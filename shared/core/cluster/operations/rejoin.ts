/**
 * Starts recoveries without an operator, if the dataservice allows that (`autoRejoin`). A failed member with intact
 * data comes back as a replica. A member with writes that the primary lacks stays out until an operator decides, unless
 * `autoRebuild` is set.
 */
import type { RebuildBlocker } from "../../../domain/auto-rebuild.ts";
import { isSetByOperator, type StateReason } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import {
  hasDiverged,
  isOfflineUnconfirmed,
  isReporting,
  isOnline,
  isStoppedByHost,
  isPossibleSuccessor,
} from "../members/datasources.ts";
import { hasDefaultDurability } from "../durability/default.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import { isCancelPending, mustFailForReplay, rebuildNeeded, findRebuildBlocker } from "./auto-rebuild.ts";
import { findRunningCopy } from "../members/copies.ts";
import { reviewLosses } from "./lost-writes.ts";
import { lastPollAt } from "../state/silence.ts";
import type { ClusterState, MemberRecord, RecoverPlan } from "../state/state.ts";
import {
  type StepContext,
  beginOperation,
  endPlan,
  isRecoveringAutomatically,
  nextOp,
  setState,
} from "../state/context.ts";
import { isHeldByUpgrade } from "../state/upgrade-holds.ts";
import { beginRecoveryPlan } from "./recovery-plan.ts";

/** The pause after an automatic recovery. It doubles with each attempt, up to `MAX_PAUSE_MS`. */
const FIRST_PAUSE_MS = 10_000;
const MAX_PAUSE_MS = 3_600_000;
/** The longest pause while too few replicas are ONLINE for synchronous commits. */
const URGENT_PAUSE_MS = 60_000;
/** Once a member has been ONLINE for this long, its backoff is reset. */
const RESET_BACKOFF_MS = 60_000;
/** How long an automatic recovery may keep other members waiting. */
const TURN_MS = 60_000;

const MAY_REJOIN: ReadonlySet<StateReason["kind"]> = new Set([
  "failed-over-to",
  "failover-aborted",
  "failsafe-shun",
  "dataserver-stopped",
  "manager-stopped",
  "log-removed",
  "not-replicating",
]);

/**
 * Starts the recovery of one member if nothing else is under way. Its agent must have reported within `suspicionMs`.
 * Spec: STATE-4
 */
export function considerRejoin(ctx: StepContext): void {
  forgetAttempts(ctx);
  reviewLosses(ctx);
  const { policy, phase, operation } = ctx.durable;
  const { autoRejoin, autoRebuild } = ctx.durable.settings;
  if (!(autoRejoin || autoRebuild || isAwaitedByDefault(ctx)) || policy !== "automatic" || operation !== null) return;
  if (phase.kind !== "reigning" || !phase.opened || phase.isSuspected || isOfflineUnconfirmed(ctx)) return;
  if (!isReporting(ctx, phase.primary)) return;
  failStoppedReplicas(ctx);
  const due = membersDue(ctx);
  // A member that needs no rebuild goes first, because it is back sooner.
  const next = due.find((record) => rebuildNeeded(ctx, record.name) === null) ?? due[0];
  if (!next) return;
  const { name } = next;
  setBackoff(ctx, name, (ctx.live.rejoins[name]?.attempts ?? 0) + 1);
  const op = nextOp(ctx);
  beginOperation(ctx, op, "datasource-recover", false);
  const step = { kind: "verifying", isRebuilt: false } as const;
  beginRecoveryPlan(ctx, { op, member: name, step });
}

/** Whether commits wait for want of a replica, although no operator has asked for `block`. Spec: SYNC-16 */
function isAwaitedByDefault(ctx: StepContext): boolean {
  const { members, syncPolicy } = ctx.durable;
  if (!hasDefaultDurability(ctx) || syncPolicy.onLoss !== "block") return false;
  return Object.keys(members).filter((name) => isPossibleSuccessor(ctx, name)).length <= syncPolicy.k;
}

/** A replica whose replay has failed keeps receiving, so its stream does not show the fault. Spec: REBUILD-1 */
function failStoppedReplicas(ctx: StepContext): void {
  for (const record of Object.values(ctx.durable.members)) {
    const isInService = record.role === "replica" && (record.state === "online" || record.state === "offline");
    if (isInService && !isKeptOut(record) && mustFailForReplay(ctx, record.name))
      setState(ctx, record.name, "failed", { kind: "not-replicating" });
  }
}

/**
 * Sets the backoff before a member's next automatic recovery, so that one that keeps failing is not retried in a loop.
 * The backoff stays short while synchronous commits lack replicas. Spec: REBUILD-6
 */
function setBackoff(ctx: StepContext, name: MemberName, attempts: number): void {
  const { epoch, durability, syncPolicy, members } = ctx.durable;
  const replicas = Object.keys(members).filter((each) => isOnline(ctx, each)).length - 1;
  const longestMs = durability === "sync" && replicas < syncPolicy.k ? URGENT_PAUSE_MS : MAX_PAUSE_MS;
  const notBefore = ctx.live.at + Math.min(longestMs, FIRST_PAUSE_MS * 2 ** (attempts - 1));
  ctx.live = { ...ctx.live, rejoins: { ...ctx.live.rejoins, [name]: { attempts, epoch, notBefore } } };
}

/**
 * Renews the backoff during an automatic recovery, so that the backoff counts from the recovery's end. After `TURN_MS`,
 * ends the recovery and returns true if another member is waiting that cannot return without a recovery of its own. A
 * running copy continues. Spec: REBUILD-6
 */
export function yieldToOthers(ctx: StepContext, { member: name, step }: RecoverPlan): boolean {
  if (!isRecoveringAutomatically(ctx) || step.kind === "cancelling") return false;
  setBackoff(ctx, name, ctx.live.rejoins[name]?.attempts ?? 1);
  if (ctx.live.at - ctx.live.planAt < TURN_MS || !ctx.durable.settings.autoRebuild) return false;
  // The recovery must not end before the agent has accepted the rebuild, because nothing would then keep a second copy
  // from starting.
  if ("automatic" in step && findRunningCopy(ctx, name) === null) return false;
  const isWaiting = membersDue(ctx).some(
    (other) => other.state === "shunned" || rebuildNeeded(ctx, other.name) !== null,
  );
  if (isWaiting) endPlan(ctx, "not-in-time");
  return isWaiting;
}

/**
 * Called when an operator has cancelled a member's recovery. No automatic recovery begins for the longest backoff,
 * unless the member has been ONLINE in between. Spec: CANCEL-1
 */
export function postponeRejoin(ctx: StepContext, name: MemberName): void {
  const attempts = ctx.live.rejoins[name]?.attempts ?? 0;
  const postponed = {
    attempts,
    epoch: ctx.durable.epoch,
    notBefore: ctx.live.at + MAX_PAUSE_MS,
    isCancelled: true as const,
  };
  ctx.live = { ...ctx.live, rejoins: { ...ctx.live.rejoins, [name]: postponed } };
}

/**
 * Resets the backoff of members that are back. A new epoch resets it too, because a recovery that failed with one
 * primary may succeed with the next.
 */
function forgetAttempts(ctx: StepContext): void {
  for (const [name, { epoch, isCancelled }] of Object.entries(ctx.live.rejoins)) {
    const isBack = isOnline(ctx, name);
    const hasStayed = isBack && ctx.live.wallMs - (ctx.durable.members[name]?.sinceWallMs ?? 0) >= RESET_BACKOFF_MS;
    if (!(isCancelled === true ? isBack : hasStayed || epoch !== ctx.durable.epoch)) continue;
    const { [name]: _, ...rejoins } = ctx.live.rejoins;
    ctx.live = { ...ctx.live, rejoins };
  }
}

/**
 * Ends an automatic recovery so that an operator's command can run. The recovery starts again later, and a running copy
 * continues. Spec: STATE-4, POLICY-7
 */
export function yieldToOperator(ctx: StepContext): void {
  if (isRecoveringAutomatically(ctx)) endPlan(ctx, "operator-went-first");
}

/** Whether an operator has decided that a member stays out. No automatic recovery may undo that. Spec: REBUILD-1 */
export function isKeptOut(record: MemberRecord): boolean {
  return isSetByOperator(record.reason) || record.isKeptOut === true || record.replicator !== undefined;
}

/** What is left of the pause before a member's next automatic recovery. */
export function pauseLeftMs({ live }: ClusterState, name: MemberName): number {
  return Math.max(0, (live.rejoins[name]?.notBefore ?? 0) - live.at);
}

/**
 * With `autoRebuild`: returns why a member would not get the rebuild that it needs, or null if no such reason is known.
 */
export function knownRebuildBlocker(state: ClusterState, name: MemberName): RebuildBlocker | null {
  const needed = isLogEndUnknown(state, name) ? null : rebuildNeeded(state, name);
  return needed && findRebuildBlocker(state, name, needed);
}

function membersDue(ctx: StepContext): MemberRecord[] {
  const { members, phase } = ctx.durable;
  if (phase.kind !== "reigning") return [];
  return Object.values(members).filter((record) => record.name !== phase.primary && mayRejoin(ctx, record));
}

function mayRejoin(ctx: StepContext, record: MemberRecord): boolean {
  const { name, state, reason } = record;
  // A replica that was only missed during an outage returns by itself, and a recovery would disconnect its readers.
  if (record.isMissedInOutage || ctx.durable.upgrade?.waiting.includes(name) || isHeldByUpgrade(ctx, name))
    return false;
  if (state === "online" || isKeptOut(record) || pauseLeftMs(ctx, name) > 0) return false;
  const server = ctx.live.hosts[name]?.poll.server;
  if (!server || !isReporting(ctx, name) || hasDuplicateAgent(ctx, name) || isStoppedByHost(ctx, name)) return false;
  // With synchronous durability a failover can be so fast that the lost host still counts as reporting, so a more
  // recent poll is required.
  if (ctx.live.at - lastPollAt(ctx, name) >= ctx.durable.settings.suspicionMs) return false;
  if (state === "offline" && !server.isDamaged) return false;
  if (ctx.durable.settings.autoRebuild)
    return (
      findRunningCopy(ctx, name) === null && !isCancelPending(ctx, name) && knownRebuildBlocker(ctx, name) === null
    );
  if (server.isDamaged || !MAY_REJOIN.has(reason.kind)) return false;
  const canFollow = server.position !== null && !hasDiverged(ctx, name);
  return (isLogEndUnknown(ctx, name) || canFollow) && !hasLostLog(ctx, name);
}

/** Whether a stopped server must be started before the end of its log is known. The recovery does that first. */
function isLogEndUnknown({ live }: ClusterState, name: MemberName): boolean {
  const server = live.hosts[name]?.poll.server;
  return server?.report.state === "stopped" && !server.isWhole && server.shutdownLsn === null && !server.isDamaged;
}
