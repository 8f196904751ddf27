/**
 * Only time says that the old primary cannot write. Before a freeze erases the evidence, the replicas ask its server
 * whether it still accepts writes, and the coordinator looks whether they still receive its log. This also holds behind a
 * lease firewall: a copy of this coordinator may be extending the lease.
 * Spec: UPSTREAM-1
 */
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { emit, setPhase, type StepContext } from "../context.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { isElectable } from "../lease/electorate.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { promisedUntil } from "../lease/promises.ts";
import { isOver, resultOf } from "../operations/switchover.ts";
import {
  ASK_UPSTREAM_MS,
  type ClusterState,
  type EndProof,
  type LiveHost,
  type PhaseOf,
  type Unanswered,
} from "../state.ts";
import { abort } from "./abort.ts";
import { eligibleMembers } from "./candidates.ts";

/** A stream that has brought nothing for so long has dried up. What was on its way has arrived. */
const DRY_MS = 1_000;
/** How soon, and how often in all, a server is asked that gives no proper answer. */
const AGAIN = { afterMs: 5_000, times: 6 };

/**
 * Whether a reign that has ended by `proof` calls for the question. If the old primary has a duplicate agent, both may
 * still live on promises: the freeze ends those.
 */
export function needsInquiry(ctx: StepContext, primary: MemberName, proof: EndProof): boolean {
  return proof === "expired" && !hasDuplicateAgent(ctx, primary);
}

/** Whether the replicas must be asked when a reign ends. Not if they have answered while the margin ran. */
export function mustAsk(ctx: StepContext, ended: { epoch: number; primary: MemberName }, proof: EndProof): boolean {
  const { epoch, primary } = ended;
  if (!needsInquiry(ctx, primary, proof)) return false;
  const asked = eligibleMembers(ctx, { epoch }).filter((name) => name !== primary);
  const { marginMs, pollMs } = ctx.durable.settings;
  const isClear = (name: MemberName): boolean => {
    const answer = earlyAnswer(ctx, name);
    const isFresh = answer !== null && ctx.live.at - answer.askedAt <= marginMs + pollMs;
    return (
      isFresh && answer.value !== "writable" && (answer.value === "read-only" || !receivesStill(ctx, name, primary))
    );
  };
  return asked.length === 0 || !asked.every(isClear);
}

/** When a lease firewall closes the primary's port at the latest, in `at`; null if none does. Spec: KERNEL-4 */
export function firewallClosesAt(state: ClusterState): number | null {
  const { durable, lease, live } = state;
  const { phase } = durable;
  const isHeld = phase.kind === "reigning" && phase.opened && lease?.epoch === phase.epoch;
  return isHeld && lease.hasLeaseDoor && !hasNoExpiry(state) ? live.leaseAt + lease.ttlMs : null;
}

/** Whether a replica is to ask now. Behind a firewall only the margin is left, and the question costs no time in it. */
export function mustAskEarly(state: ClusterState, name: MemberName): boolean {
  const closesAt = firewallClosesAt(state);
  if (closesAt === null || state.live.at < closesAt || promisedUntil(state) !== null) return false;
  return isElectable(state, name) && earlyAnswer(state, name) === null;
}

/** What a replica has heard of the primary's server since its firewall closed; null if it has not asked. */
function earlyAnswer(state: ClusterState, name: MemberName): { value: string; askedAt: number } | null {
  const closesAt = firewallClosesAt(state);
  const command = state.durable.commands[name];
  const host = state.live.hosts[name];
  if (closesAt === null || command?.kind !== "ask-upstream" || host?.sent?.id !== command.id) return null;
  const result = host.poll.results.find(({ id }) => id === command.id) ?? null;
  const isAnswered = isOver(result) && result.outcome !== "refused" && host.sent.at >= closesAt;
  return isAnswered ? { value: result.value, askedAt: host.sent.at } : null;
}

/** One `writable` stops the failover. So does log that is still arriving after `failoverMs`; until then it is waited for. */
export function inquire(ctx: StepContext, phase: PhaseOf<"collecting">): void {
  const { op, deposed } = phase;
  const asked = eligibleMembers(ctx, phase).filter((name) => name !== deposed);
  const answers = asked.map((name) => ({ name, result: resultOf(ctx, name, { kind: "ask-upstream", op }) }));
  const waited = ctx.live.at - ctx.live.phaseAt;
  // What a read-only server still sends, it has written in time.
  const unsure = answers.filter(({ result }) => result?.value !== "read-only").map(({ name }) => name);
  const receiving = unsure.filter((name) => receivesStill(ctx, name, deposed));
  const writable = answers.filter(({ result }) => result?.outcome === "done" && result.value === "writable");
  const isFlowing = writable.length === 0 && waited >= ctx.durable.settings.failoverMs;
  const alarmed = isFlowing ? receiving : writable.map(({ name }) => name);
  if (alarmed.length > 0) {
    for (const name of alarmed) emit(ctx, { kind: "upstream-asked", op, member: name, answer: "writable" }, op);
    // An agent adds a detail where the server has not said so itself.
    const isSeen = isFlowing || writable.some(({ result }) => result?.detail === "");
    const { unanswered: before, ...rest } = phase;
    const at = before?.at ?? ctx.durable.members[deposed]?.endpoint;
    const unanswered = isSeen || !at ? undefined : { at, times: before?.times ?? 1 };
    return abort(ctx, { ...rest, ...(unanswered && { unanswered }) }, "upstream-writable", alarmed);
  }
  // A replica that refuses the question has not asked.
  const isAnswered = answers.every(({ result }) => isOver(result) && result.outcome !== "refused");
  if (receiving.length > 0 || (waited < inquiryMs(ctx) && (asked.length === 0 || !isAnswered))) return;
  for (const { name, result } of answers) {
    const answer = isOver(result) ? result.value || result.code : "no-answer";
    emit(ctx, { kind: "upstream-asked", op, member: name, answer }, op);
  }
  if (phase.unanswered && !(unsure.length < asked.length && isStillAt(ctx, deposed, phase.unanswered)))
    return abort(ctx, phase, "upstream-writable", unsure);
  setPhase(ctx, { ...phase, inquiry: { kind: "clear" } });
}

/**
 * Whether a server that gave no proper answer is asked again, because its agent calls it read-only. After a boot that agent's
 * release is not believed (ID-13), and a host that has just booted is slow.
 */
export function mayAskAgain(ctx: StepContext, { unanswered, deposed, proof }: PhaseOf<"vacant">): boolean {
  const { live } = ctx;
  if (!unanswered || unanswered.times >= AGAIN.times || live.at - live.phaseAt < AGAIN.afterMs) return false;
  const report = live.hosts[deposed]?.poll.server?.report;
  const isReadOnly = report?.state === "running" && report.inRecovery;
  return isReadOnly && needsInquiry(ctx, deposed, proof) && isStillAt(ctx, deposed, unanswered);
}

/** A copy of the member at another address says nothing about the server that was asked. */
function isStillAt({ durable }: ClusterState, name: MemberName, { at }: Unanswered): boolean {
  const endpoint = durable.members[name]?.endpoint;
  return endpoint?.host === at.host && endpoint.port === at.port;
}

/** How long the question may take: each replica polls for it, asks, and polls again with the answer. */
export function inquiryMs({ durable }: ClusterState): number {
  const { pollMs, pollTimeoutMs } = durable.settings;
  return ASK_UPSTREAM_MS + 2 * pollMs + pollTimeoutMs;
}

/** Whether a replica has just received log of the old primary, and after that server had to be closed. */
function receivesStill({ lease, live }: ClusterState, name: MemberName, primary: MemberName): boolean {
  const host = live.hosts[name];
  const receiver = host?.poll.server?.receiver;
  if (!lease || !host?.received || receiver?.state !== "streaming" || receiver.upstream !== primary) return false;
  const closedAt = live.leaseAt + lease.ttlMs + (lease.hasLeaseDoor ? 0 : lease.fenceMs);
  return host.received.after >= closedAt && live.at - host.received.at < DRY_MS;
}

/** Between which two polls of one start a host's log has grown last. `poll` follows that of `known`, at `at`. */
export function receivedBy(known: LiveHost | undefined, poll: Poll, at: number): LiveHost["received"] {
  const [had, has] = [known?.poll.server?.position, poll.server?.position];
  return known && had && has && had.lsn !== has.lsn ? { after: known.handledAt, at } : (known?.received ?? null);
}
