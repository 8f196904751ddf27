/** Describes a member's state for `rex agent status`. */
import type { AgentStatus } from "../../domain/agent-status.ts";
import type { Clocks } from "../../domain/clocks.ts";
import type { MemberName } from "../../domain/names.ts";
import { parseStoredVoucher } from "../../domain/voucher.ts";
import { wasLastPrimary } from "./context.ts";
import { leaseRemainingMs } from "./lease.ts";
import { msUntilStart } from "./local-start.ts";
import { msUntilRelease } from "./lowered-sync.ts";
import { findResumeBlocker, msUntilResumeRound } from "./resuming.ts";
import { computeSilenceMs, isReplyLate } from "./silence.ts";
import type { MemberState } from "./state.ts";
import { getEffectiveSyncSet } from "./sync.ts";

export interface HostFacts {
  hasServer: boolean;
  /** The primary according to the newest route for writers. */
  routedPrimary: MemberName | null;
  refusal?: AgentStatus["coordinator"]["refusal"];
}

export function buildAgentStatus(state: MemberState, clocks: Clocks, host: HostFacts): AgentStatus {
  const { durable, live } = state;
  const { refusal } = host;
  const role = host.hasServer ? findRole(state) : "router";
  const isOwn = role === "primary" || role === "last-primary";
  const lease = role === "primary" ? describeLease(state, clocks) : null;
  const isAnswering = live.answeredSeq > 0 && !isReplyLate(state, clocks) && lease?.source !== "promises";
  const { report, receiver } = live.view;
  const server = {
    state: report.state,
    isStreaming: receiver.streaming,
    startsInMs: round(msUntilStart(state, clocks)),
  };
  const resuming = { blocker: findResumeBlocker(state), inMs: round(msUntilResumeRound(state, clocks)) };
  const silent = listSilentMembers(state).map((member) => ({ member, code: "silent" }));
  return {
    dataservice: durable.dataservice,
    host: durable.host,
    role,
    primary: isOwn ? durable.host : (durable.promise?.holder ?? durable.upstream?.member ?? host.routedPrimary),
    epoch: Math.max(durable.epochSeen, durable.promise?.epoch ?? 0, parseStoredVoucher(durable.mac)?.epoch ?? 0),
    policy: durable.policy,
    coordinator: { isAnswering, silentMs: Math.round(computeSilenceMs(state, clocks)), ...(refusal && { refusal }) },
    server: host.hasServer ? server : null,
    lease,
    missingPromises: role === "primary" ? silent : (live.resuming?.objections ?? []),
    // An operator's order ends with the reign for which it was given.
    excused: (role === "primary" && durable.waived) || [],
    commits: role === "primary" ? describeCommits(state, clocks) : null,
    resuming: role === "last-primary" ? resuming : null,
  };
}

function findRole({ phase, durable }: MemberState): AgentStatus["role"] {
  if (phase.kind === "observing") return "observer";
  if (phase.kind === "open" || phase.kind === "opening") return "primary";
  return wasLastPrimary(durable) ? "last-primary" : "replica";
}

/** The members whose promises a primary needs, and does not get. */
function listSilentMembers({ durable, live }: MemberState): MemberName[] {
  return live.missing?.of.filter((member) => !durable.waived?.includes(member)) ?? [];
}

/** For how much longer the long promises of silent members will keep extending the lease. */
function computeLongPromiseMs(state: MemberState, { monoMs }: Clocks): number {
  const ends = listSilentMembers(state).map((member) => state.live.promised.longUntil?.[member]?.monoMs ?? monoMs);
  return ends.length === 0 ? 0 : Math.max(0, Math.min(...ends) - monoMs);
}

function describeLease(state: MemberState, clocks: Clocks): AgentStatus["lease"] {
  const { durable, live } = state;
  const { lease, policy } = durable;
  if (!lease) return null;
  const leftMs = Math.max(0, leaseRemainingMs(lease, live.bootId, clocks)) + computeLongPromiseMs(state, clocks);
  const isGranted = lease.base.monoMs <= (live.lastAnsweredAt?.monoMs ?? 0) && live.answeredSeq > 0;
  return {
    leftMs: policy === "maintenance" ? null : round(leftMs),
    source: isGranted || policy === "maintenance" ? "coordinator" : "promises",
  };
}

function describeCommits(state: MemberState, clocks: Clocks): AgentStatus["commits"] {
  const { durable, live } = state;
  const { k, members } = getEffectiveSyncSet(durable);
  return {
    waitingMs: live.view.health.ackWaitMs ?? 0,
    replicas: k === 0 ? [] : members,
    unawaited: durable.unawaited ?? [],
    releaseInMs: round(msUntilRelease(state, clocks)),
  };
}

function round(ms: number | null): number | null {
  return ms === null ? null : Math.round(ms);
}
