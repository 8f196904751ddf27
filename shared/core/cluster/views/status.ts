/** Builds the status of a dataservice, as `ls` and `GET /v1/dataservices/{s}` show it to people and scripts. */
import {
  toPublishedReason,
  type DataserverState,
  type ManagerState,
  type Policy,
  type PublishedReason,
  type ReplicatorState,
  type Role,
  type State,
  type StatusWord,
} from "../../../domain/datasource.ts";
import { explainCut, type ExplainedCut } from "../../../domain/cut-forecast.ts";
import type { DirectSessions } from "../../../domain/direct-sessions.ts";
import type { ConnectorReport, Endpoint, MemberServerReport, FailoverForecast } from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { positionNumber, type Position } from "../../../domain/position.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import { activePrimary, isSilent, staysFrozen } from "../members/datasources.ts";
import { findDirectSessions } from "../members/direct-sessions.ts";
import { getMemberEngine } from "../members/engines.ts";
import { type BootstrapView, bootstrapView } from "../requests/bootstrap-commands.ts";
import { isDeciding, isStandby } from "../coordinators/installation.ts";
import { describeStandby, type StandbyView } from "../coordinators/standby.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { type OperationView, operationView } from "./operation.ts";
import { type ProblemContext, NO_PROBLEM_CONTEXT, buildProblemList } from "../problems/problem-list.ts";
import { isolationProblem } from "../problems/dataservice.ts";
import type { FailedRecovery } from "../problems/member.ts";
import { dataAgeMs, hasReplayFailed } from "../members/replication.ts";
import { lastPollAt } from "../state/silence.ts";
import type { ClusterState, LiveHost, MemberRecord } from "../state/state.ts";
import { hasDefaultDurability, listCountedMembers } from "../durability/default.ts";
import { type DurabilityDoubt, findDurabilityDoubt } from "../durability/observed.ts";
import { requestedSyncPolicy, syncState } from "../durability/sync-sets.ts";
import type { Problem } from "../../../domain/problems/declare.ts";
import type { BackupSummary } from "../../../domain/backup.ts";
import { backupSummary } from "../problems/backups.ts";
import { type SiteView, siteViews } from "../problems/sites.ts";
import { type WatchView, watchView } from "../problems/watched.ts";
import { asIfManaged, isWatched, findReplicationSource } from "../members/watched.ts";

export interface DatasourceView {
  member: MemberName;
  role: Role;
  state: State;
  reason: PublishedReason;
  /**
   * The exact reason for the state. `reason` has only the values of the first release, while this
   * field can also have newer ones.
   */
  cause: string;
  status: StatusWord;
  /**
   * Set if `state` is only the stored value, and may be outdated. The member is not reporting, and this coordinator is
   * not the active one or gets no polls at all, or the member is a primary that nothing has replaced.
   */
  isUnknown?: true;
  sinceWallMs: number;
  position: Position | null;
  progress: number | null;
  latencyMs: number | null;
  /** The agent's report was read from the server after this time. It is null if that is unknown. */
  observedAfterWallMs: number | null;
  writable: boolean;
  endpoint: Endpoint | null;
  manager: { state: ManagerState };
  replicator: {
    role: Role;
    state: ReplicatorState;
    upstream: MemberName | null;
    order?: "stopping" | "offline" | "starting";
  };
  dataserver: { state: DataserverState; engine: string; version: string };
  logicalSlots?: string[];
  connections: { created: number; active: number };
  tags: string[];
}

export interface RouterView {
  name: string;
  host: HostName;
  pid: number;
  state: "online" | "offline" | "on-hold";
  created: number;
  active: number;
  /** The sessions by the member that serves them. */
  targets: ConnectorReport["targets"];
  /** Both fields are absent for a silent host, and for an agent that does not report them. Spec: KEEP-6 */
  keepsSessions?: boolean;
  wouldCut?: ExplainedCut[];
  /** Also absent if the connector keeps no sessions in a failover. */
  failover?: FailoverForecast | undefined;
}

export interface DataserviceView {
  dataservice: string;
  wallMs: number;
  founded: boolean;
  /** Why the dataservice cannot be bootstrapped yet. It is null after the bootstrap. */
  founding: BootstrapView | null;
  policy: Policy;
  epoch: number;
  primary: MemberName | null;
  coordinator: CoordinatorView;
  lease: LeaseView | null;
  durability: DurabilityView;
  operation: OperationView | null;
  datasources: DatasourceView[];
  routers: RouterView[];
  directSessions?: DirectSessions[];
  problems: Problem[];
  backups?: BackupSummary;
  sites?: SiteView[];
  /** Present while the dataservice is only watched. `primary` and the datasources then show what is observed. */
  watch?: WatchView;
}

export interface CoordinatorView {
  name: string;
  /**
   * A `restoring` coordinator promotes and commands nobody. A `restored` one waits for an operator to check it and set
   * the policy.
   */
  state: "online" | "restoring" | "restored";
  /** Set while this coordinator is not the active one. `state`, whose values are fixed, is then `restoring`. */
  standing?: "taking-over" | "superseded" | "standby";
  /** This coordinator's own address, if it has a standby. */
  url?: string;
  standby?: StandbyView;
  /** The address of the other coordinator of the pair, while this one does not decide. */
  otherUrl?: string;
  generation: number;
}

/** `leftMs` is null while the lease does not expire. */
export interface LeaseView {
  member: MemberName;
  epoch: number;
  ttlMs: number;
  leftMs: number | null;
}

/**
 * `k` of `members` must acknowledge each commit. `settled` is true once a failover has no other sync set to consider.
 */
export interface DurabilityView {
  /**
   * `mode` is what is promised now, and `goal` is what it is being changed to. They are equal while no change is under
   * way.
   */
  mode: "async" | "sync";
  goal: "async" | "sync";
  k: number;
  members: MemberName[];
  settled: boolean;
  /** Why commits are not seen to wait as promised. It is absent if they are, or if nothing is promised. */
  doubt?: DurabilityDoubt;
}

/** Builds the complete status at this moment. `failures` are the last failed recoveries, newest first. */
export function buildStatus(
  state: ClusterState,
  coordinatorName: string,
  failures: readonly FailedRecovery[] = [],
  context: ProblemContext = NO_PROBLEM_CONTEXT,
): DataserviceView {
  const { durable, live } = state;
  const { phase } = durable;
  const standby = describeStandby(state);
  const polls = lastPolls(state);
  const directSessions = findDirectSessions(state);
  return {
    dataservice: durable.dataservice,
    wallMs: live.wallMs,
    founded: phase.kind !== "founding",
    founding: phase.kind === "founding" ? bootstrapView(state, phase) : null,
    policy: durable.policy,
    epoch: durable.epoch,
    primary: activePrimary(state),
    coordinator: {
      name: coordinatorName,
      ...coordinatorState(state),
      generation: live.generation,
      ...(standby && durable.pair && { url: durable.pair.own.url, standby }),
      ...(!isDeciding(state) && durable.pair && { otherUrl: durable.pair.other.url }),
    },
    lease: leaseView(state),
    durability: durabilityView(state),
    operation: operationView(state),
    datasources: Object.values(durable.members).map((record) => datasourceView(state, record, polls)),
    routers: routerViews(state, polls),
    ...(directSessions.length > 0 && { directSessions }),
    problems: buildProblemList(state, failures, context).listed,
    ...backupSummary(state),
    ...siteViews(state),
    ...(isWatched(state) && observedView(state)),
  };
}

/**
 * The fields that differ for a watched dataservice. It has no stored primary or member states, so they show what is
 * observed. Spec: TRIAL-2
 */
function observedView(state: ClusterState): Partial<DataserviceView> {
  const asManaged = asIfManaged(state);
  const polls = lastPolls(asManaged);
  const datasources = Object.values(asManaged.durable.members).map((record) => {
    const view = datasourceView(asManaged, record, polls);
    const isUnknown = isolationProblem(state) !== null && { isUnknown: true as const };
    // The upstream is named only if its address is known to be a member's.
    const upstream = view.replicator.upstream && findReplicationSource(state, record.name);
    return Object.assign(view, isUnknown, { replicator: { ...view.replicator, upstream } });
  });
  return {
    founded: false,
    founding: { waitsFor: [], obstacle: null, members: [], detail: "Interrex only watches it until `adopt`" },
    primary: activePrimary(asManaged),
    lease: null,
    durability: { ...durabilityView(asManaged), goal: state.durable.durability },
    datasources,
    ...watchView(state),
  };
}

function leaseView(state: ClusterState): LeaseView | null {
  const { lease, live } = state;
  if (!lease) return null;
  const { member, epoch, ttlMs } = lease;
  const leftMs = hasNoExpiry(state) ? null : Math.max(0, live.leaseAt + ttlMs - live.at);
  return { member, epoch, ttlMs, leftMs };
}

function durabilityView(state: ClusterState): DurabilityView {
  const { durability: mode, syncSets } = state.durable;
  const goal = requestedSyncPolicy(state.durable) === null ? "async" : "sync";
  // After a change to asynchronous durability, earlier sync sets still matter to a failover until every member has
  // their commits.
  const isOver = goal === "async" && syncSets.length === 0;
  const sync = mode === "sync" ? syncState(state) : null;
  const doubt = findDurabilityDoubt(state);
  return {
    mode,
    goal,
    ...(sync ?? { k: 0, members: [], settled: mode === "async" && isOver }),
    ...(mode === "sync" && { onLoss: state.durable.syncPolicy.onLoss }),
    ...(hasDefaultDurability(state) && { counted: listCountedMembers(state) }),
    ...(doubt && { doubt }),
  };
}

function coordinatorState(state: ClusterState): Pick<CoordinatorView, "state" | "standing"> {
  const { restoration, installation } = state.durable;
  const standing = installation.supersededBy === null ? "taking-over" : isStandby(state) ? "standby" : "superseded";
  if (!isDeciding(state)) return { state: "restoring", standing };
  if (restoration === null) return { state: "online" };
  return { state: restoration.kind === "reporting" ? "restoring" : "restored" };
}

type LastPoll = Pick<LiveHost, "poll" | "handledAt" | "issued">;

/**
 * Returns the last poll of each host. A standby refuses polls, and keeps them separately so that no decision uses them.
 */
function lastPolls({ durable, live }: ClusterState): Record<HostName, LastPoll> {
  if (durable.installation.supersededBy === null) return live.hosts;
  return Object.fromEntries(
    Object.entries(live.standby.polls).map(([host, { poll, at }]) => [host, { poll, handledAt: at, issued: [] }]),
  );
}

function datasourceView(state: ClusterState, stored: MemberRecord, polls: Record<HostName, LastPoll>): DatasourceView {
  const record = asSeenNow(state, stored);
  const host = polls[record.name];
  const server = host?.poll.server ?? null;
  const isReporting = host !== undefined && !hasManagerStopped(state, host);
  const report = isReporting && server?.report.state === "running" ? server.report : null;
  const replicator = replicatorView(record, isReporting ? server : null, isOldPrimary(state, record));
  const dataserver = isReporting && server ? dataserverState(server) : "unknown";
  const isReplicatorUp = replicator.state !== "offline" && !hasReplayFailed(state, record.name);
  return {
    member: record.name,
    role: record.role,
    state: record.state,
    reason: toPublishedReason(record.reason),
    cause: record.reason.kind,
    status: statusWord(record, isReporting && isReplicatorUp && dataserver === "online"),
    ...(!isReporting && isOnlyStored(state, record) && { isUnknown: true }),
    sinceWallMs: record.sinceWallMs,
    position: server?.position ?? null,
    progress: server?.applied ?? (server?.position ? positionNumber(server.position) : null),
    latencyMs: record.role === "replica" ? dataAgeMs(state, record.name) : (server?.latencyMs ?? null),
    observedAfterWallMs: host ? observedAfter(host) : null,
    writable: report?.writable ?? false,
    endpoint: record.endpoint,
    manager: { state: isReporting ? "online" : "stopped" },
    replicator: { ...replicator, ...replicatorOrder(state, record) },
    dataserver: {
      state: dataserver,
      engine: getMemberEngine(state, record.name),
      version: server?.engineVersion ?? "",
    },
    ...(isReporting && server?.health.logicalSlots && { logicalSlots: server.health.logicalSlots }),
    connections: countConnections(polls, record.name),
    tags: [],
  };
}

/**
 * Whether a member's state is only the stored value, and may be outdated. That is so if this coordinator is not the
 * active one. It is also so for an ONLINE member while the coordinator gets no polls at all, and for a silent primary
 * whose reign cannot be ended yet.
 */
function isOnlyStored(state: ClusterState, record: MemberRecord): boolean {
  const isSilentPrimary =
    activePrimary(state) === record.name && state.durable.policy !== "maintenance" && isSilent(state, record.name);
  return !isDeciding(state) || (record.state === "online" && (isSilentPrimary || isolationProblem(state) !== null));
}

/**
 * Returns a wall time after which the agent's last probe of its server began, or null if unknown. The agent reports the
 * newest nonce that it had at that moment, so the probe is newer than the reply that issued this nonce.
 * Spec: REPLICATOR-3
 */
function observedAfter({ issued, poll }: LastPoll): number | null {
  return issued.find(({ nonce }) => nonce === poll.server?.lookedAfter)?.wallMs ?? null;
}

function replicatorOrder(
  state: ClusterState,
  { name, replicator }: MemberRecord,
): Pick<DatasourceView["replicator"], "order"> {
  if (replicator === undefined) return {};
  return { order: replicator === "offline" && !staysFrozen(state, name) ? "stopping" : replicator };
}

/**
 * Shows an ONLINE replica as FAILED if it has been silent for `silentMs`. The state machine does not fail members while
 * no agent at all reaches the coordinator (STATE-8). This may then be the coordinator's first request for hours, and
 * the status must not call them ONLINE. On a coordinator that is not the active one, the record stays as it is, because
 * members do not poll there. Spec: STATE-3
 */
function asSeenNow(state: ClusterState, record: MemberRecord): MemberRecord {
  const { policy, phase, settings } = state.durable;
  const isShownOnline =
    record.role === "replica" && record.state === "online" && policy !== "maintenance" && phase.kind !== "founding";
  if (!isShownOnline || !isDeciding(state) || state.live.at - lastPollAt(state, record.name) < settings.silentMs)
    return record;
  return { ...record, state: "failed", reason: { kind: "manager-stopped" } };
}

function hasManagerStopped(state: ClusterState, host: LastPoll): boolean {
  const { settings } = state.durable;
  const timeoutMs = Math.min(settings.silentMs, expiryWaitMs(settings, settings));
  return state.live.at - host.handledAt >= timeoutMs;
}

/** Whether a member is an old primary: it still has that role, but another member reigns, or none does. */
function isOldPrimary(state: ClusterState, record: MemberRecord): boolean {
  const { phase } = state.durable;
  const isReigning = phase.kind === "reigning" && phase.primary === record.name;
  // Two former primaries are still shown as the primary: one whose server is stopped in MAINTENANCE, which stays
  // ONLINE, and one that an operator has failed, until another member takes over.
  const isShownAsPrimary = record.state === "online" || record.reason.kind === "manually-failed";
  return record.role === "primary" && !isReigning && phase.kind !== "founding" && !isShownAsPrimary;
}

function replicatorView(
  record: MemberRecord,
  server: MemberServerReport | null,
  isOld: boolean,
): DatasourceView["replicator"] {
  const { role } = record;
  if (!server) return { role, state: "unknown", upstream: null };
  if (role === "primary") return { role, state: isOld ? "degraded" : "online", upstream: null };
  const { receiver } = server;
  switch (receiver.state) {
    case "streaming":
      return { role, state: "online", upstream: receiver.upstream };
    case "ended":
      return { role, state: "synchronizing", upstream: receiver.upstream };
    case "frozen":
    case "none":
      return { role, state: "offline", upstream: null };
  }
}

function dataserverState(server: MemberServerReport): DataserverState {
  switch (server.report.state) {
    case "running":
      return "online";
    case "stopped":
    case "starting":
      return "stopped";
    case "unresponsive":
      return "unknown";
  }
}

/** `isAllUp` means that the agent, the replicator and the server are all up. */
function statusWord(record: MemberRecord, isAllUp: boolean): StatusWord {
  switch (record.state) {
    case "online":
      return isAllUp ? "ok" : "diminished";
    case "offline":
      return "warn";
    case "failed":
      return "critical";
    case "shunned":
      return "shunned";
  }
}

function countConnections(polls: Record<HostName, LastPoll>, member: MemberName): { created: number; active: number } {
  const targets = Object.values(polls)
    .flatMap((host) => host.poll.connector?.targets ?? [])
    .filter((target) => target.member === member);
  return {
    created: targets.reduce((sum, target) => sum + target.created, 0),
    active: targets.reduce((sum, target) => sum + target.active, 0),
  };
}

function routerViews(state: ClusterState, polls: Record<HostName, LastPoll>): RouterView[] {
  return Object.entries(polls)
    .flatMap(([host, { poll, handledAt }]): RouterView[] => {
      if (!poll.connector) return [];
      const { pid, created, active, targets, forecast } = poll.connector;
      const isQuiet = state.live.at - handledAt >= state.durable.settings.silentMs;
      return [
        {
          name: `connector@${host}`,
          host,
          pid,
          state: isQuiet ? "offline" : poll.connector.state,
          created,
          active,
          targets,
          ...(forecast &&
            !isQuiet && {
              ...forecast,
              wouldCut: forecast.wouldCut.map((cut) => explainCut(cut, forecast.keepsSessions)),
            }),
        },
      ];
    })
    .toSorted((a, b) => (a.host < b.host ? -1 : 1));
}
