/**
 * The coordinator's state machine: how one dataservice reacts to polls, operators and time.
 *
 * It is a function of plain data, without clock, randomness or storage. The shell loads the state, calls `step`, stores
 * the result, and only then responds.
 *
 * Nearly every event is a poll, and `handlePoll` is the place to start reading: it records the agent's report, lets
 * `reconcile` decide what follows, and builds the reply. Failovers are decided in failover/phases.ts.
 */
import type { Poll } from "../../domain/messages.ts";
import { duplicateAgentRefusal, refusePoll } from "./identity/admission.ts";
import { handleRequest } from "./requests/commands.ts";
import { switchBeforeStop } from "./requests/host-order.ts";
import { changeHosts } from "./requests/hosts.ts";
import { isSilent, observeDatasources } from "./members/datasources.ts";
import { duplicateEvidence, stalePollEvidence, quarantine } from "./identity/duplicate-agents.ts";
import {
  confirmTakeover,
  isDeciding,
  isStandby,
  refuseNotDeciding,
  supersedeIfHigher,
  checkLocation,
  refuseSuperseded,
} from "./coordinators/installation.ts";
import {
  deferToStandby,
  recordPairNews,
  recordStandbyPoll,
  markOperatorChange,
  reportMissingStandby,
} from "./coordinators/standby.ts";
import { failoverTimesAfter } from "./failover/times.ts";
import { nextDeadlineAt } from "./reply/deadlines.ts";
import { announceRestart } from "./lease/agent-restart.ts";
import { assertClusterInvariants, assertReplyInvariants } from "./invariants.ts";
import { recordReplacedStart, isReplacedStart } from "./lease/relocated-agents.ts";
import { replyTo } from "./reply/reply.ts";
import { mustPostponeLocalEpoch } from "./failover/local-reigns.ts";
import { restoreFromMembers } from "./failover/restored-coordinator.ts";
import { recordRefusedPoll } from "./identity/refused-polls.ts";
import { isRestoring, buildVoucher } from "./state/voucher.ts";
import type { DuplicateEvidence } from "./state/events.ts";
import { changeSettings } from "./requests/settings.ts";
import type { ClusterEvent, ClusterState, ClusterStep } from "./state/state.ts";
import { advanceSuccession } from "./failover/phases.ts";
import { newContext, type StepContext } from "./state/context.ts";
import { advanceJobs, requestJob } from "./jobs/jobs.ts";
import { advanceConfirmations, startWaitingForRequest } from "./operations/confirmations.ts";
import { abandonConfig, advanceConfig } from "./config/rollout.ts";
import { advanceFailoverMoves } from "./operations/moving-sessions.ts";
import { advanceWatch } from "./watch/adoption.ts";
import { refuseWhileWatched } from "./watch/gate.ts";
import { recordPoll } from "./record-poll.ts";
import type { ClusterResponse } from "./state/responses.ts";
import type { RequestRefusal } from "./state/state.ts";
import { abandonUpgrade, advanceUpgrade } from "./upgrade/steps.ts";
import { type HostReport, setAsideOtherCluster } from "./identity/system.ts";

type PollEvent = Extract<ClusterEvent, { kind: "poll" }> & HostReport;
type OtherEvent = Exclude<ClusterEvent, { kind: "poll" }>;

/** Handles one event. Throws only if an invariant is broken, and the caller then keeps the old state. Spec: POLL-2 */
export function step(before: ClusterState, given: ClusterEvent): ClusterStep {
  // Convert the event's time to the machine's clock, which starts again at 0 when this coordinator takes over from
  // another. `originAt` is the events' time at that moment. The other coordinator may just have extended a lease, so
  // all waits must start again.
  const { originAt } = before.live;
  const event = originAt === 0 ? given : { ...given, at: given.at - originAt };
  if (event.kind !== "poll") return handleOtherEvent(before, event);
  return handlePoll(before, { ...event, ...setAsideOtherCluster(before.durable, event.poll, event.voucher) });
}

function handlePoll(before: ClusterState, event: PollEvent): ClusterStep {
  const early = deferToOtherCoordinator(before, event) ?? repeatLostReply(before, event.poll);
  if (early) return early;
  const state = recordTimeline(before, event.poll);
  const refusal = findRefusal(state, event);
  if (refusal) return handleRefusedPoll(state, event, refusal);
  if (mustPostponeLocalEpoch(state, event.poll)) return withoutEffects(state, LOCAL_EPOCH_POSTPONED);

  const ctx = newContext(state);
  advanceClock(ctx, event);
  const response = processPoll(ctx, event);
  advanceConfirmations(ctx);
  return rememberReply(finish(state, ctx, response), event.poll);
}

/** Records the agent's report, decides what follows from it, and builds the reply with its lease and commands. */
function processPoll(ctx: StepContext, event: PollEvent): ClusterResponse {
  const { poll, voucher = null } = event;
  // Refuse the poll if two agents report as this host. If one of them released an epoch, the server of the other could
  // still be writing.
  const evidence = duplicateEvidence(ctx, poll);
  if (evidence !== null) return rejectDuplicates(ctx, poll, evidence);
  recordPoll(ctx, event, voucher);
  // The end of a takeover clears all reports, so the poll that completes it is recorded again.
  if (confirmTakeover(ctx)) recordPoll(ctx, event, voucher);
  reconcile(ctx);
  // If the primary's host is shutting down, a planned switch avoids the failover.
  if (switchBeforeStop(ctx, poll.host)) reconcile(ctx);
  return { kind: "reply", reply: replyTo(ctx, poll) };
}

/** Makes every decision that the current reports and the current time allow. */
function reconcile(ctx: StepContext): void {
  if (!isDeciding(ctx)) return;
  reportMissingStandby(ctx);
  // After a restore of the coordinator's storage, what is shown as running may have ended long ago.
  if (isRestoring(ctx)) abandonConfig(ctx);
  if (isRestoring(ctx)) abandonUpgrade(ctx);
  // A coordinator whose storage was restored may not know the newest epoch. It decides nothing until all members have
  // reported.
  if (isRestoring(ctx) && !restoreFromMembers(ctx)) return;
  // A dataservice that is only watched belongs to another manager, and must get no command.
  if (advanceWatch(ctx)) return;
  // The phase depends on the members' states, and a change of the phase can change those states in turn.
  observeDatasources(ctx);
  const before = ctx.durable;
  advanceSuccession(ctx);
  if (advanceUpgrade(ctx)) advanceSuccession(ctx);
  if (ctx.durable !== before) observeDatasources(ctx);
  advanceFailoverMoves(ctx);
  advanceConfig(ctx);
  advanceJobs(ctx);
}

/** Handles a timer, an operator's request, or news about the coordinator itself. */
function handleOtherEvent(state: ClusterState, event: OtherEvent): ClusterStep {
  const ctx = newContext(state);
  advanceClock(ctx, event);
  const response = refuseWhileWatched(ctx, event) ?? dispatch(ctx, event);
  // `none` means success without an operation. If the state has changed, the hosts may still have to confirm that.
  if (response.kind === "none" && ctx.durable !== state.durable) startWaitingForRequest(ctx, event);
  if (event.kind !== "placed") advanceConfirmations(ctx);
  // `placed` is the first event of every start. If it always had to be stored, a coordinator that cannot write to its
  // storage could not even start, and would respond to nobody.
  if (event.kind === "placed" && ctx.durable === state.durable) return withoutEffects(state, response);
  // A refused request must leave nothing half done, so all changes of this step are dropped.
  if (response.kind === "refused") return withoutEffects(state, response);
  return finish(state, ctx, response);
}

function dispatch(ctx: StepContext, event: OtherEvent): ClusterResponse {
  switch (event.kind) {
    case "tick":
      reconcile(ctx);
      return { kind: "none" };
    case "command":
      return runRequest(ctx, () => handleRequest(ctx, event.command, event));
    case "settings":
      return isDeciding(ctx) ? runRequest(ctx, () => changeSettings(ctx, event)) : refuseNotDeciding(ctx);
    case "hosts":
      // Revoking a host's token is urgent, so it also works during a takeover.
      if (event.change.kind === "bar-host") return runRequest(ctx, () => changeHosts(ctx, event));
      return isDeciding(ctx) ? runRequest(ctx, () => changeHosts(ctx, event)) : refuseNotDeciding(ctx);
    case "job":
      reconcile(ctx);
      return requestJob(ctx, event);
    case "agent-restart":
      if (!isDeciding(ctx)) return refuseNotDeciding(ctx);
      announceRestart(ctx, event.host);
      reconcile(ctx);
      return { kind: "none" };
    case "placed":
      checkLocation(ctx, event);
      return { kind: "none" };
    case "paired":
      recordPairNews(ctx, event);
      return { kind: "none" };
  }
}

/** Carries out an operator's request on an up-to-date state, and then decides what follows from it. */
function runRequest(ctx: StepContext, request: () => ClusterResponse): ClusterResponse {
  reconcile(ctx);
  const before = ctx.durable;
  const response = request();
  // Record when an operator last changed the state, so that a standby coordinator can notice that its copy lacks this
  // request. A request that only starts a takeover is not recorded, because it changes nothing that the copy could
  // lack.
  if (ctx.durable !== before && isDeciding(ctx)) ctx.durable = markOperatorChange(ctx.durable, ctx.live.wallMs);
  reconcile(ctx);
  return response;
}

/**
 * Moves the machine's clock to the time of the event. A long gap between two events means that the coordinator itself
 * was paused or cut off, so that gap is not counted as the agents' silence. Otherwise the first request after the gap
 * would fail all replicas, and with synchronous durability replace the primary. Spec: LEASE-5, STATE-8
 */
function advanceClock(ctx: StepContext, event: ClusterEvent): void {
  const { live, durable } = ctx;
  const at = Math.max(live.at, event.at);
  const { pollMs, pollTimeoutMs, silentMs } = durable.settings;
  const isGap = at - live.at > pollMs + pollTimeoutMs;
  // At most one gap counts within twice `silentMs`, so that hosts can become silent in between. Otherwise one surviving
  // agent that polls slowly would produce a gap with each poll, and the dead ones would never count as silent.
  if (isGap && at - live.quietUntil > 2 * silentMs) {
    const silentBeforeQuiet = Object.keys(durable.identities).filter((host) => isSilent(ctx, host));
    ctx.live = { ...live, quietUntil: at, silentBeforeQuiet };
  }
  ctx.live = { ...ctx.live, at, wallMs: event.wallMs };
}

/** Gives a changed state its next version, checks the invariants, and returns the result of the step. Spec: POLL-4 */
function finish(before: ClusterState, ctx: StepContext, response: ClusterResponse): ClusterStep {
  const failoverTimes = failoverTimesAfter(ctx, ctx.events);
  if (failoverTimes !== ctx.durable.failoverTimes) ctx.durable = { ...ctx.durable, failoverTimes };
  const changed = ctx.durable !== before.durable;
  // After a restore, this step may have raised the version to the highest that a member has seen. The next version must
  // be above both, because no two states may share one.
  const version = Math.max(before.durable.version, ctx.durable.version) + 1;
  const durable = changed ? { ...ctx.durable, version } : before.durable;
  const state = { durable, lease: ctx.lease, live: ctx.live };
  assertClusterInvariants(before, state);
  if (response.kind === "reply") assertReplyInvariants(state, response.reply);
  const confirm = ctx.confirm || changed;
  const vouched = { version: durable.version, voucher: buildVoucher(durable) };
  const answer = response.kind === "reply" ? { ...response, reply: { ...response.reply, ...vouched } } : response;
  return { state, effects: ctx.effects, events: ctx.events, confirm, answer };
}

function withoutEffects(state: ClusterState, answer: ClusterResponse): ClusterStep {
  return { state, effects: [], events: [], confirm: false, answer };
}

/** When the next `tick` is due, on the events' clock. Returns null if the passing of time alone can change nothing. */
export function nextDeadline(state: ClusterState): number | null {
  return nextDeadlineAt(state);
}

// The rest of this file handles the unusual polls: those meant for another coordinator, repeated ones and refused ones.

const STANDBY_MAY_TAKE_OVER = {
  kind: "refused",
  refusal: {
    code: "coordinator-taking-over",
    detail: "this coordinator has had no report from any member for a while, and its standby may be taking over",
  },
} as const;

const LOCAL_EPOCH_POSTPONED = {
  kind: "refused",
  refusal: {
    code: "operation-under-way",
    detail: "a failover that began before this primary resumed has to end first",
  },
} as const;

/**
 * Refuses the poll if another coordinator has taken over, or may be about to. Two coordinators that both reply could
 * grant leases to two primaries. Returns null in the ordinary case.
 */
function deferToOtherCoordinator(state: ClusterState, event: PollEvent): ClusterStep | null {
  const { installation } = state.durable;
  const highestNumber = Math.max(signedInstallationNumber(event), event.poll.installation?.number ?? 0);
  if (installation.supersededBy !== null || highestNumber > installation.number)
    return refuseAsSuperseded(state, event);
  const waiting = deferToStandby(state, event.poll, event.at);
  return waiting && withoutEffects(waiting, STANDBY_MAY_TAKE_OVER);
}

/**
 * Refuses a poll because a newer coordinator has taken over. An agent that follows the newer one would obey no reply
 * from this one. This coordinator steps down only if the newer one's number is signed, so that a single agent cannot
 * stop it by making a number up. Spec: ONE-2
 */
function refuseAsSuperseded(state: ClusterState, event: PollEvent): ClusterStep {
  const ctx = newContext(
    isStandby(state) ? state : recordRefusedPoll(state, event.poll, "coordinator-superseded", event.at),
  );
  if (state.durable.pair) advanceClock(ctx, event);
  supersedeIfHigher(ctx, event.poll.host, signedInstallationNumber(event));
  const response = refuseSuperseded(ctx);
  if (isStandby(ctx) && findRefusal(state, event) === null) recordStandbyPoll(ctx, event.poll);
  return finish(state, ctx, response);
}

/** The highest coordinator number (`installation`) for which the poll has a valid signature, alone or in its voucher. */
function signedInstallationNumber({ installation = 0, voucher }: PollEvent): number {
  return Math.max(installation, voucher?.installation ?? 0);
}

/**
 * An agent whose reply was lost sends the same poll again, through a peer. It gets the same reply, and nothing else
 * happens, as if the first reply had only been slow. Returns null for any other poll. Spec: POLL-2
 */
function repeatLostReply(state: ClusterState, poll: Poll): ClusterStep | null {
  const known = state.live.hosts[poll.host];
  const isForked = state.durable.identities[poll.host]?.isForked ?? true;
  if (!known?.reply || isForked || known.poll.seq !== poll.seq) return null;
  // A copy of the agent can use the same sequence number for a different poll, and must not get this agent's lease.
  if (JSON.stringify(known.poll) !== JSON.stringify(poll)) return null;
  return withoutEffects(state, { kind: "reply", reply: known.reply });
}

/** Keeps the reply for `repeatLostReply`. */
function rememberReply(result: ClusterStep, { host: name }: Poll): ClusterStep {
  const { state, answer } = result;
  const host = state.live.hosts[name];
  if (answer.kind !== "reply" || !host) return result;
  const hosts = { ...state.live.hosts, [name]: { ...host, reply: answer.reply } };
  return { ...result, state: { ...state, live: { ...state.live, hosts } } };
}

/**
 * Records the highest timeline that the poll reports for its server or for the WAL archive, so that no later promotion
 * reuses the number. This also applies to a poll that is then refused: its timeline may be the only trace of a reign
 * that a restored coordinator has forgotten. Spec: OPEN-9
 */
function recordTimeline(state: ClusterState, { host, server }: Poll): ClusterState {
  const known = Object.hasOwn(state.durable.identities, host) ? state.durable.identities[host] : undefined;
  const position = server?.position;
  const timeline = Math.max(position?.timeline ?? 0, server?.health.archivedTimeline ?? 0);
  if (!known || !position || timeline <= state.live.timelineSeen) return state;
  const isSameSystem = known.systemId === null || known.systemId === position.systemId;
  return isSameSystem ? { ...state, live: { ...state.live, timelineSeen: timeline } } : state;
}

function findRefusal(state: ClusterState, event: PollEvent): RequestRefusal | null {
  // The checks need the poll's time, but a refused poll must not move the machine's clock. So they get a copy.
  const now = { ...state, live: { ...state.live, at: Math.max(state.live.at, event.at) } };
  return refusePoll(now, event.poll, event.voucher ?? null);
}

/** A refused poll is only noted for `ls`, unless it shows that two agents report as the same host. */
function handleRefusedPoll(before: ClusterState, event: PollEvent, refusal: RequestRefusal): ClusterStep {
  const { poll } = event;
  const response = { kind: "refused", refusal } as const;
  const state = recordRefusedPoll(before, poll, refusal.code, event.at);
  if (!isReplacedStart(before, poll) && stalePollEvidence(before, poll) === null)
    return withoutEffects(state, response);

  const ctx = newContext(state);
  advanceClock(ctx, event);
  // The poll may be from an agent process that has since been restarted. A single such poll may only be a late packet.
  // `recordReplacedStart` returns true only once that earlier process is known to be still running.
  const evidence = stalePollEvidence(state, poll) ?? (recordReplacedStart(ctx, poll) ? "start" : null);
  return finish(state, ctx, evidence === null ? response : rejectDuplicates(ctx, poll, evidence));
}

/** Refuses both agents that report as this host, until an operator has removed one. */
function rejectDuplicates(ctx: StepContext, poll: Poll, evidence: DuplicateEvidence): ClusterResponse {
  quarantine(ctx, poll, evidence);
  reconcile(ctx);
  return { kind: "refused", refusal: duplicateAgentRefusal(poll.host) };
}
