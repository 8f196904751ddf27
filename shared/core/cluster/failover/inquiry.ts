/**
 * After the proof `expired`, only clocks say that the old primary has stopped. The inquiry is a second check: the
 * replicas ask its server whether it accepts writes, and the coordinator checks whether they still receive its log.
 * That must happen before they are frozen. The inquiry is made even if a firewall closes the primary's port at the end
 * of its lease, because a copy of this coordinator may be extending that lease. Spec: UPSTREAM-1
 */
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { emit, setPhase, type StepContext } from "../state/context.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { isElectable } from "../lease/electorate.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { promisedUntil } from "../lease/promises.ts";
import { hasCommandEnded, findCommandResult } from "../operations/switchover.ts";
import {
  UPSTREAM_CHECK_TIMEOUT_MS,
  type ClusterState,
  type EndProof,
  type LiveHost,
  type PhaseOf,
  type UnclearInquiry,
} from "../state/state.ts";
import { abortElection } from "./abort.ts";
import { eligibleMembers } from "./candidates.ts";

/**
 * A stream that has delivered nothing for this long has ended. Log that was still in transit has arrived by then.
 * Spec: UPSTREAM-1
 */
const STREAM_IDLE_MS = 1_000;
/** A server that gave no clear response is asked again after `afterMs`, and `times` times in all. Spec: UPSTREAM-1 */
const RETRY = { afterMs: 5_000, times: 6 };

/**
 * Whether this proof needs an inquiry. It is skipped if two agents report as the old primary: both may be writing on
 * promises, and the replicas stop promising only when they are frozen. The caller also skips it for an election that an
 * operator forces. Spec: UPSTREAM-1
 */
export function needsInquiry(ctx: StepContext, primary: MemberName, proof: EndProof): boolean {
  return proof === "expired" && !hasDuplicateAgent(ctx, primary);
}

/**
 * Whether the election must begin with an inquiry. It need not if every replica has just asked the old primary's
 * server, during the lease's safety margin (see `mustInquireEarly`). If one of them heard `writable` then, or brought
 * no answer in time, all ask again. Spec: KERNEL-4
 */
export function mustInquire(ctx: StepContext, ended: { epoch: number; primary: MemberName }, proof: EndProof): boolean {
  const { epoch, primary } = ended;
  if (!needsInquiry(ctx, primary, proof)) return false;
  const asked = eligibleMembers(ctx, { epoch }).filter((name) => name !== primary);
  const { marginMs, pollMs } = ctx.durable.settings;
  const isClear = (name: MemberName): boolean => {
    const answer = findEarlyResult(ctx, name);
    const isFresh = answer !== null && ctx.live.at - answer.askedAt <= marginMs + pollMs;
    return (
      isFresh && answer.value !== "writable" && (answer.value === "read-only" || !isStillReceiving(ctx, name, primary))
    );
  };
  return asked.length === 0 || !asked.every(isClear);
}

/**
 * When the lease firewall closes the primary's port at the latest, on the machine's clock. Returns null without a
 * firewall. Spec: KERNEL-4
 */
export function firewallClosesAt(state: ClusterState): number | null {
  const { durable, lease, live } = state;
  const { phase } = durable;
  const isHeld = phase.kind === "reigning" && phase.opened && lease?.epoch === phase.epoch;
  return isHeld && lease.hasLeaseDoor && !hasNoExpiry(state) ? live.leaseAt + lease.ttlMs : null;
}

/**
 * Whether a replica should ask the primary's server now whether it accepts writes, before the reign has ended. Once the
 * lease firewall has closed its port, only the safety margin is left to wait, and asking during that margin costs no
 * time.
 */
export function mustInquireEarly(state: ClusterState, name: MemberName): boolean {
  const closesAt = firewallClosesAt(state);
  if (closesAt === null || state.live.at < closesAt || promisedUntil(state) !== null) return false;
  return isElectable(state, name) && findEarlyResult(state, name) === null;
}

/** Returns the result of a replica's early inquiry, or null if it has made none since the firewall closed. */
function findEarlyResult(state: ClusterState, name: MemberName): { value: string; askedAt: number } | null {
  const closesAt = firewallClosesAt(state);
  const command = state.durable.commands[name];
  const host = state.live.hosts[name];
  if (closesAt === null || command?.kind !== "ask-upstream" || host?.sent?.id !== command.id) return null;
  const result = host.poll.results.find(({ id }) => id === command.id) ?? null;
  const isAnswered = hasCommandEnded(result) && result.outcome !== "refused" && host.sent.at >= closesAt;
  return isAnswered ? { value: result.value, askedAt: host.sent.at } : null;
}

/**
 * Evaluates the replicas' results. One `writable` aborts the failover. Log that still arrives delays it, and aborts it
 * after `failoverMs`.
 */
export function advanceInquiry(ctx: StepContext, phase: PhaseOf<"collecting">): void {
  const { op, deposed } = phase;
  const asked = eligibleMembers(ctx, phase).filter((name) => name !== deposed);
  const answers = asked.map((name) => ({ name, result: findCommandResult(ctx, name, { kind: "ask-upstream", op }) }));
  const waitedMs = ctx.live.at - ctx.live.phaseAt;
  // If the server has said that it is read-only, log that it still sends was written before its lease ended, and is
  // harmless.
  const unsure = answers.filter(({ result }) => result?.value !== "read-only").map(({ name }) => name);
  const receiving = unsure.filter((name) => isStillReceiving(ctx, name, deposed));
  const writable = answers.filter(({ result }) => result?.outcome === "done" && result.value === "writable");
  const isFlowing = writable.length === 0 && waitedMs >= ctx.durable.settings.failoverMs;
  const seeingWrites = isFlowing ? receiving : writable.map(({ name }) => name);
  if (seeingWrites.length > 0) {
    for (const name of seeingWrites) emit(ctx, { kind: "upstream-asked", op, member: name, answer: "writable" }, op);
    // An agent also reports `writable` if the server refused its login or was too slow, and then says so in `detail`.
    // Such a server is asked again later.
    const isSeen = isFlowing || writable.some(({ result }) => result?.detail === "");
    const { unanswered: before, ...rest } = phase;
    const at = before?.at ?? ctx.durable.members[deposed]?.endpoint;
    const unanswered = isSeen || !at ? undefined : { at, times: before?.times ?? 1 };
    return abortElection(ctx, { ...rest, ...(unanswered && { unanswered }) }, "upstream-writable", seeingWrites);
  }
  // A replica that refused the command has not asked the server, so it is still waited for. Spec: UPSTREAM-1
  const isAnswered = answers.every(({ result }) => hasCommandEnded(result) && result.outcome !== "refused");
  if (receiving.length > 0 || (waitedMs < inquiryTimeoutMs(ctx) && (asked.length === 0 || !isAnswered))) return;
  for (const { name, result } of answers) {
    const answer = hasCommandEnded(result) ? result.value || result.code : "no-answer";
    emit(ctx, { kind: "upstream-asked", op, member: name, answer }, op);
  }
  if (phase.unanswered && !(unsure.length < asked.length && hasSameAddress(ctx, deposed, phase.unanswered)))
    return abortElection(ctx, phase, "upstream-writable", unsure);
  setPhase(ctx, { ...phase, inquiry: { kind: "clear" } });
}

/**
 * Whether to repeat the inquiry, because the old primary's server gave no clear response last time and its agent now
 * reports it as read-only. This happens on a host that has just booted: it answers slowly, and the coordinator does not
 * yet believe its agent's release of the epoch (ID-13). Spec: UPSTREAM-1
 */
export function mayInquireAgain(ctx: StepContext, { unanswered, deposed, proof }: PhaseOf<"vacant">): boolean {
  const { live } = ctx;
  if (!unanswered || unanswered.times >= RETRY.times || live.at - live.phaseAt < RETRY.afterMs) return false;
  const report = live.hosts[deposed]?.poll.server?.report;
  const isReadOnly = report?.state === "running" && report.inRecovery;
  return isReadOnly && needsInquiry(ctx, deposed, proof) && hasSameAddress(ctx, deposed, unanswered);
}

/**
 * Whether the member still has the address at which its server was asked. A copy of the member at another address says
 * nothing about that server.
 */
function hasSameAddress({ durable }: ClusterState, name: MemberName, { at }: UnclearInquiry): boolean {
  const endpoint = durable.members[name]?.endpoint;
  return endpoint?.host === at.host && endpoint.port === at.port;
}

/**
 * The inquiry's timeout. Each replica needs one poll to get the command, the time to ask, and another poll for the
 * result. Spec: UPSTREAM-1
 */
export function inquiryTimeoutMs({ durable }: ClusterState): number {
  const { pollMs, pollTimeoutMs } = durable.settings;
  return UPSTREAM_CHECK_TIMEOUT_MS + 2 * pollMs + pollTimeoutMs;
}

/** Whether a replica has just received log from the old primary, although that server should have stopped by then. */
function isStillReceiving({ lease, live }: ClusterState, name: MemberName, primary: MemberName): boolean {
  const host = live.hosts[name];
  const receiver = host?.poll.server?.receiver;
  if (!lease || !host?.received || receiver?.state !== "streaming" || receiver.upstream !== primary) return false;
  const closedAt = live.leaseAt + lease.ttlMs + (lease.hasLeaseDoor ? 0 : lease.fenceMs);
  return host.received.after >= closedAt && live.at - host.received.at < STREAM_IDLE_MS;
}

/**
 * Returns the times of the two polls between which the host's log last grew. `poll` arrives at `at`, and `known` has
 * the poll before it.
 */
export function findLastLogGrowth(known: LiveHost | undefined, poll: Poll, at: number): LiveHost["received"] {
  const [had, has] = [known?.poll.server?.position, poll.server?.position];
  return known && had && has && had.lsn !== has.lsn ? { after: known.handledAt, at } : (known?.received ?? null);
}
