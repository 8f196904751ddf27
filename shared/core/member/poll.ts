/** Builds the poll in which a host reports its state to the coordinator. */
import { type Clocks, largestElapsedMs } from "../../domain/clocks.ts";
import type {
  ConnectorReport,
  Endpoint,
  HostOrder,
  Poll,
  ProblemReport,
  Receiver,
  ServerHealth,
  RebuildReport,
  JobRuns,
  HostWatch,
} from "../../domain/messages.ts";
import { PROTOCOL_VERSION } from "../../domain/version.ts";
import { isFirewallChangePending, declaresFirewall } from "./lease-firewall.ts";
import { leaseRemainingMs } from "./lease.ts";
import { getPromiseId } from "./long-promises.ts";
import { listPromisesMissingAtExpiry, promiseLeftMs } from "./promises.ts";
import type { MemberState } from "./state.ts";
import { isDataInDoubt, hasNoUsableData } from "./context.ts";
import { getEffectiveSyncSet, usesNewestSyncSet } from "./sync.ts";
import { MAX_HEALTH_REPORT, MAX_WATCH } from "../../domain/wire/limits.ts";

interface PollInputs extends Pick<
  Poll,
  | "unansweredMs"
  | "coordinatorsId"
  | "backup"
  | "jobs"
  | "agentKeys"
  | "streamTag"
  | "profile"
  | "processes"
  | "serverExit"
> {
  seq: number;
  clocks: Clocks;
  connector: ConnectorReport | null;
  /** The address of this agent's peer channel. */
  peer: Endpoint | null;
  hostOrder?: HostOrder | undefined;
  rebuild?: Omit<RebuildReport, "hasData"> | undefined;
  watch?: HostWatch | undefined;
}

/** Builds the poll of a host that runs only a connector. It has the common fields, and no server. */
export function buildRouterPoll(state: Pick<MemberState, "durable" | "live">, inputs: PollInputs): Poll {
  return {
    ...buildCommonFields(state, inputs),
    hasLeaseDoor: false,
    leaseRemainingMs: null,
    server: null,
    results: [],
  };
}

/** Builds a member's poll from its state at the moment of sending. */
export function buildMemberPoll(state: MemberState, inputs: PollInputs): Poll {
  const { durable, live, phase } = state;
  const { lease } = durable;
  return {
    ...buildCommonFields(state, inputs),
    hasLeaseDoor: declaresFirewall(state),
    ...(isFirewallChangePending(state) && { awaitsFirewall: true }),
    leaseRemainingMs: lease ? Math.max(0, leaseRemainingMs(lease, live.bootId, inputs.clocks)) : null,
    server: {
      phase: phase.kind,
      endpoint: live.endpoint,
      engine: live.view.engine,
      engineVersion: live.view.engineVersion,
      systemId: live.view.systemId,
      report: live.view.report,
      position: live.view.position,
      isWhole: live.view.isWhole,
      furthest: durable.furthest,
      applied: live.view.applied,
      latencyMs: live.view.latencyMs,
      receiver: getReceiver(state),
      lookedAfter: live.lookedAfter,
      shutdownLsn: live.view.shutdownLsn,
      tail: isDataInDoubt(state) ? null : live.view.tail,
      door: phase.kind === "open" && phase.sessionBlock !== null ? "shut" : "open",
      isDamaged: hasNoUsableData(state),
      sync: usesNewestSyncSet(state) ? getEffectiveSyncSet(durable) : null,
      wroteOutsideReign: durable.wroteOutsideReign,
      health: buildHealth(state),
    },
    results: live.results,
    ...(inputs.rebuild && { rebuild: { ...inputs.rebuild, hasData: live.view.isEmpty !== true } }),
    ...(inputs.backup && { backup: inputs.backup }),
    ...(inputs.streamTag !== undefined && { streamTag: inputs.streamTag }),
    ...(inputs.profile && { profile: inputs.profile }),
    ...(inputs.serverExit && { serverExit: inputs.serverExit }),
    ...(inputs.hostOrder && { hostOrder: inputs.hostOrder }),
    ...(inputs.watch && { watch: buildWatchReport(state, inputs.watch) }),
  };
}

function buildWatchReport({ live }: MemberState, { lacks, manager }: HostWatch): Poll["watch"] {
  const { configured } = live.view.receiver;
  return {
    lacks: lacks.slice(0, MAX_WATCH.lacks).map(truncate),
    manager: { state: manager.state, name: manager.name.slice(0, MAX_WATCH.name), remedy: truncate(manager.remedy) },
    source: configured && { host: truncate(configured.host), port: configured.port },
  };
}

function truncate(text: string): string {
  return text.slice(0, MAX_WATCH.text);
}

function buildCommonFields(
  { durable, live }: Pick<MemberState, "durable" | "live">,
  { seq, clocks, connector, peer, unansweredMs, coordinatorsId, jobs, agentKeys, processes }: PollInputs,
): Omit<Poll, "hasLeaseDoor" | "leaseRemainingMs" | "server" | "results"> {
  const { logGrew } = live;
  const stoppedWallMs = live.outage?.sinceWallMs ?? null;
  const outageMs = stoppedWallMs === null ? null : Math.max(0, Math.ceil(clocks.wallMs - stoppedWallMs));
  return {
    protocol: PROTOCOL_VERSION,
    dataservice: durable.dataservice,
    host: durable.host,
    startCount: durable.startCount,
    seq,
    nonce: live.nonce,
    nonceClocks: live.nonceClocks,
    clocks,
    epochSeen: durable.epochSeen,
    opSeen: durable.opSeen,
    attempted: durable.attempted,
    ownEpoch: durable.ownEpoch,
    released: durable.released,
    releaseCause: durable.releaseCause,
    version: durable.version,
    mac: durable.mac,
    incarnation: durable.incarnation,
    place: live.place,
    fenceMs: live.fenceMs,
    electorateVersion: durable.electorate.version,
    policyVersion: durable.policyVersion,
    syncSeen: durable.syncSet.version,
    connector,
    peer,
    promises: listGivenPromises({ durable, live }, clocks),
    ...(live.returnedPromises.length > 0 && { returnedPromises: live.returnedPromises }),
    ...(live.machine !== undefined && { machine: live.machine }),
    ...(processes && { processes }),
    ...(durable.waived && { waived: durable.waived }),
    ...(durable.localReigns && { localReigns: durable.localReigns }),
    ...(durable.witnessed && { witnessed: durable.witnessed }),
    ...(durable.journal && { journal: durable.journal }),
    ...(unansweredMs !== undefined && { unansweredMs }),
    ...(unansweredMs !== undefined && logGrew && { logGrewMsAgo: Math.ceil(largestElapsedMs(logGrew, clocks)) }),
    ...(unansweredMs !== undefined && outageMs !== null && { outageMs }),
    ...(coordinatorsId !== undefined && { coordinatorsId }),
    ...(agentKeys && { agentKeys }),
    ...(jobs && { jobs: unansweredMs === undefined ? jobs : withoutCheck(jobs) }),
    ...(durable.installation && { installation: { ...durable.installation, electorate: durable.electorate.members } }),
  };
}

/**
 * Drops the results of the host check, which can be many times larger than the rest of the poll. On a poor link they
 * could keep the poll from getting through, and the lease would expire. Spec: JOB-1
 */
function withoutCheck(jobs: JobRuns): JobRuns {
  const { check: _, ...others } = jobs;
  return others;
}

function listGivenPromises(state: Pick<MemberState, "durable" | "live">, clocks: Clocks): Poll["promises"] {
  const { promise } = state.durable;
  if (!promise) return [];
  const remaining = Math.ceil(promiseLeftMs(promise, state.live.bootId, clocks));
  const long = promise.long && { long: { id: getPromiseId(state), asker: promise.long.asker } };
  return remaining > 0 ? [{ holder: promise.holder, epoch: promise.epoch, remainingMs: remaining, ...long }] : [];
}

/** The problems that the engine has found, after those that only the state machine knows. */
function buildHealth(state: MemberState): ServerHealth {
  const { health } = state.live.view;
  const own = [...reportMissingPromises(state), ...reportReleasedCommits(state)];
  if (own.length === 0) return health;
  return { ...health, troubles: [...own, ...health.troubles].slice(0, MAX_HEALTH_REPORT.count) };
}

function reportMissingPromises(state: MemberState): ProblemReport[] {
  const missed = listPromisesMissingAtExpiry(state);
  const detail = `its right to write ended while the coordinator did not answer: no promise of ${missed.join(", ")}`;
  return missed.length === 0 ? [] : [{ code: "promise-missing", detail: detail.slice(0, MAX_HEALTH_REPORT.detail) }];
}

/** This is reported until a coordinator has heard it, even if commits wait again by then. Spec: ALONE-13 */
function reportReleasedCommits({ durable: { unawaited, journal = [] } }: MemberState): ProblemReport[] {
  const names = unawaited ?? journal.flatMap(({ event }) => (event.kind === "commits-released" ? event.without : []));
  const detail = `an operator has let commits go on without ${[...new Set(names)].join(", ")}`;
  return names.length === 0
    ? []
    : [{ code: "commits-released", detail: detail.slice(0, MAX_HEALTH_REPORT.detail), breaks: ["G2"] }];
}

/** Whether the server receives log, and from which member. Spec: FREEZE-2 */
export function getReceiver({ durable, live }: Pick<MemberState, "durable" | "live">): Receiver {
  const { streaming, configured } = live.view.receiver;
  if (streaming) return { state: "streaming", upstream: findUpstreamName(durable.upstream, configured) };
  if (configured) return { state: "ended", upstream: findUpstreamName(durable.upstream, configured) };
  // A freeze is reported only once it was carried out. Before that the server may still receive log, and the election
  // would rely on a position that is not final. Spec: FREEZE-2
  return live.frozenOp === null ? { state: "none" } : { state: "frozen", op: live.frozenOp };
}

/**
 * The member that the server replicates from. Null if the server's configured address is not the one that the agent was
 * told to follow.
 */
function findUpstreamName(
  upstream: (Endpoint & { member: string }) | null,
  configured: Endpoint | null,
): string | null {
  if (!upstream || !configured) return null;
  return upstream.host === configured.host && upstream.port === configured.port ? upstream.member : null;
}
