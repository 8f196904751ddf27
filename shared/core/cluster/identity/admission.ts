/**
 * Decides which agent may report for a host. Polls from a cloned machine, from a second agent, or in a late packet are
 * refused here, so that no decision is based on them.
 *
 * An admitted agent is believed about its own host: docs/operate/security.md lists the harm that a lie can do. Other
 * lies are bounded. The coordinator computes a lease's expiry itself, its own clock must agree that a wait is over, and
 * results are looked up per member. A member that reports a version, epoch or operation that does not exist yet is no
 * longer elected. A false promise lasts at most `ttl_ms` + 60 s + margin after its token is revoked.
 */
import type { Poll } from "../../../domain/messages.ts";
import { type HostName } from "../../../domain/names.ts";
import type { Voucher } from "../../../domain/voucher.ts";
import { TIMELINE_LEEWAY } from "../../../domain/reign.ts";
import { hasSeenNewerNumbers, wasAdmittedAfterBackup, buildVoucher } from "../state/voucher.ts";
import { isElsewhere, isSameStart } from "./duplicate-agents.ts";
import { refuseOtherEngine } from "./other-engine.ts";
import { lastPollAt } from "../state/silence.ts";
import type { ClusterState, RequestRefusal } from "../state/state.ts";
import { findVouchedSystem } from "./system.ts";
import { describeUnsupported } from "../../../domain/version.ts";

/** Returns why this poll is refused, or null if it is admitted. Spec: ID-2, ID-3, ID-4, ID-10, POLL-2, POLL-8 */
export function refusePoll(state: ClusterState, poll: Poll, voucher: Voucher | null = null): RequestRefusal | null {
  // Only own properties count: every object has a "constructor", and a host may have that name.
  const identity = Object.hasOwn(state.durable.identities, poll.host) ? state.durable.identities[poll.host] : undefined;
  if (poll.dataservice !== state.durable.dataservice || !identity) {
    return { code: "unknown-member", detail: `host '${poll.host}' does not belong to '${state.durable.dataservice}'` };
  }
  const unsupported = describeUnsupported(poll.protocol);
  if (unsupported !== null) return { code: "unsupported-protocol", detail: unsupported };
  if (identity.isForked) return duplicateAgentRefusal(poll.host);
  if (identity.startCount > 0) {
    // An agent that reports another `incarnation` (the id of its data directory's content) has lost its state. It may
    // have forgotten an epoch in which it began to open, or a promise that it gave. So it is admitted only if the
    // change is expected.
    const isKnown = poll.incarnation === identity.incarnation || isReadmitted(state, poll);
    if (!isKnown && !isRebuilding(state, poll) && !wasAdmittedAfterBackup(state, voucher)) {
      // A new state directory counts its starts from one, so a low count alone proves nothing. There are two agents
      // only if the known agent is still polling.
      if (poll.startCount <= identity.startCount && !hasStoppedPolling(state, poll.host))
        return secondAgentRefusal(poll, identity.startCount);
      return {
        code: "wrong-incarnation",
        detail: `the agent of '${poll.host}' has lost or replaced its state directory: if that was intended, run \`datasource ${poll.host} recover --force\``,
        ...(isSecondWriter(state, poll) && { mustFence: true }),
      };
    }
    if (
      isReadmitted(state, poll) &&
      !wasAdmittedAfterBackup(state, voucher) &&
      hasSeenNewerNumbers(state.durable, poll)
    ) {
      return {
        code: "wrong-incarnation",
        detail: `the state directory of the agent of '${poll.host}' belongs to another dataservice (epoch ${poll.epochSeen}, operation ${poll.opSeen}; here they are ${state.durable.epoch} and ${state.durable.op}): start it with an empty state directory`,
      };
    }
    // A poll from an earlier start of the agent is refused, so that a paused agent cannot resume and report beside its
    // replacement. An agent that an operator has readmitted is exempt, because it has lost its start count with its
    // state.
    if (poll.startCount < identity.startCount && !isReadmitted(state, poll)) {
      return secondAgentRefusal(poll, identity.startCount);
    }
    if (isTooSoonForReboot(state, poll)) return secondAgentRefusal(poll, identity.startCount);
  }
  const engineRefusal = refuseOtherEngine(state, poll);
  if (engineRefusal !== null) return engineRefusal;
  // Positions of different database clusters must never be compared.
  const systemId = poll.server?.systemId ?? null;
  const known = [identity.systemId, findVouchedSystem(state.durable, voucher)];
  if (identity.systemId !== null && systemId !== null && !known.includes(systemId)) {
    return {
      code: "wrong-system",
      detail: `the server of '${poll.host}' has system identifier ${systemId}, and had ${identity.systemId} before: it is not a copy of this dataservice's servers`,
    };
  }
  // Every promotion takes a timeline above all that were reported, so one false report of a huge number would make each
  // later promotion slow.
  const timeline = poll.server?.position?.timeline ?? 0;
  const highest = Math.max(buildVoucher(state.durable).timeline, voucher?.timeline ?? 0);
  if (highest > 0 && timeline > highest + TIMELINE_LEEWAY) {
    return {
      code: "wrong-system",
      detail: `the server of '${poll.host}' is on timeline ${timeline}, but no server of this dataservice was ever beyond timeline ${highest}: this one does not belong here`,
    };
  }
  const isMember = Object.hasOwn(state.durable.members, poll.host);
  if (isMember !== (poll.server !== null)) {
    return {
      code: "unknown-member",
      detail: isMember
        ? `'${poll.host}' is a member: its agent must have a [server] section`
        : `'${poll.host}' is a router host: its agent must not have a [server] section`,
    };
  }
  // The old host's server may still stream under the member's name, and would acknowledge commits. Spec: HOSTS-3
  const isNewHost =
    isMember && identity.startCount === 0 && (identity.replaced ?? poll.incarnation) !== poll.incarnation;
  if (isNewHost && poll.streamTag === undefined && state.durable.durability === "sync") {
    const tag = identity.losses.toString(16).padStart(6, "0");
    return {
      code: "unknown-member",
      detail: `'${poll.host}' replaces another host: add stream_tag = "${tag}" to the [server] section of its agent.toml`,
    };
  }
  // A late or repeated poll would replace a newer report with an older one.
  const last = state.live.hosts[poll.host]?.poll;
  if (last && isSameStart(last, poll) && poll.seq <= last.seq) {
    return { code: "stale-poll", detail: `poll ${poll.seq} of '${poll.host}': ${last.seq} has been answered` };
  }
  return null;
}

/**
 * Whether an agent that has lost its state reports a writable server, while another member is seen to be the open
 * primary. Such an agent cannot tell its server from one that was never bootstrapped, so it fences only when the
 * coordinator tells it to. Otherwise two servers would accept writes. Spec: ID-3
 */
function isSecondWriter(state: ClusterState, { host, server }: Poll): boolean {
  const { phase, members, identities } = state.durable;
  if (server?.phase !== "observing") return false;
  if (server.report.state !== "running" || !server.report.writable) return false;
  // The server must be the member's own. Otherwise it may be a copy of the machine that somebody uses for another
  // purpose, and must not be stopped.
  const known = members[host]?.endpoint;
  const isSameAddress = known?.host === server.endpoint.host && known.port === server.endpoint.port;
  if (!isSameAddress || server.systemId !== identities[host]?.systemId || !hasStoppedPolling(state, host)) return false;
  if (phase.kind !== "reigning" || phase.primary === host) return false;
  return !hasStoppedPolling(state, phase.primary) && state.live.hosts[phase.primary]?.poll.server?.phase === "open";
}

/** Whether the host's known agent has sent no poll for `silentMs`. */
function hasStoppedPolling(state: ClusterState, host: HostName): boolean {
  return state.live.at - lastPollAt(state, host) >= state.durable.settings.silentMs;
}

/**
 * Whether the poll's new data directory id (`incarnation`) comes from a rebuild that the coordinator has commanded.
 * The id is accepted even if that operation has ended since. Spec: RECOVER-3
 */
export function isRebuilding(state: ClusterState, poll: Poll): boolean {
  const rebuildOp = state.durable.identities[poll.host]?.rebuildOp ?? 0;
  return rebuildOp > 0 && poll.opSeen >= rebuildOp && poll.ownEpoch === 0;
}

/**
 * Whether an operator has used force to accept an agent whose state differs from the known one. No agent is readmitted
 * automatically, because it may have forgotten an epoch or a promise. Spec: ID-3
 */
export function isReadmitted({ durable }: ClusterState, poll: Poll): boolean {
  const { incarnation, readmitOp } = durable.identities[poll.host] ?? { incarnation: null, readmitOp: 0 };
  // A readmission ends with the operation that asked for it.
  const isRecovered = durable.plan?.kind === "recover" && durable.plan.op === readmitOp;
  const isReopened = durable.phase.kind === "collecting" && durable.phase.target === poll.host;
  const isWelcomed = durable.phase.kind === "vacant" && durable.phase.welcomed === poll.host;
  return incarnation !== poll.incarnation && (isWelcomed || (readmitOp > 0 && (isRecovered || isReopened)));
}

export function duplicateAgentRefusal(host: HostName): RequestRefusal {
  return {
    code: "forked-identity",
    detail: `two agents have reported as '${host}': shut one of them down, then run \`datasource ${host} recover --force\``,
  };
}

/**
 * The refusal for an agent that has been replaced by a later start, or that reports while another one is running.
 * Spec: ID-2
 */
function secondAgentRefusal(poll: Poll, knownStartCount: number): RequestRefusal {
  return {
    code: "second-agent",
    detail: `another agent (start ${knownStartCount}) reports as '${poll.host}', so this one (start ${poll.startCount}) is refused: stop one of the two, unless the host was only just restarted`,
  };
}

/**
 * Whether a later start of the agent reports from another machine or boot, although the previous start has just polled.
 * No host reboots that fast, so the newcomer is a copy. Once the previous start is silent, the newcomer is taken for
 * the same host after a reboot. Spec: ID-13
 */
function isTooSoonForReboot(state: ClusterState, { host, place, startCount, incarnation }: Poll): boolean {
  const { durable, live } = state;
  const known = durable.identities[host];
  if (!known || startCount <= known.startCount || incarnation !== known.incarnation) return false;
  const silentFor = live.at - lastPollAt(state, host);
  const { pollMs, pollTimeoutMs } = durable.settings;
  return isElsewhere(known.place, place) && silentFor <= 2 * (pollMs + pollTimeoutMs);
}
