/**
 * Derives the members' states (ONLINE, FAILED and so on) from their reports and their silence. No report undoes an
 * operator's decision (Spec: G4).
 */
import { DEFAULT_SETTINGS } from "../../../domain/settings.ts";
import { isInRecovery, type MemberServerReport } from "../../../domain/messages.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { parseLsn, formatLsn, type Position } from "../../../domain/position.ts";
import { type Epoch, belongsToLineage } from "../../../domain/reign.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { hasLostLog, isLogReset, longestLog } from "../identity/lost-log.ts";
import {
  isReplayRebuildable,
  isAdvancing,
  lacksRemovedLog,
  recordReplay,
  recentMs,
  isReplicationStalled,
} from "./replication.ts";
import { lastPollAt, silentSince } from "../state/silence.ts";
import { findOwnEpoch } from "../state/voucher.ts";
import type { ClusterState, LiveHost, MemberRecord } from "../state/state.ts";
import { member, setHost, setMember, setState, type StepContext } from "../state/context.ts";
import { isHeldByUpgrade } from "../state/upgrade-holds.ts";
import { lastPrimary } from "./sites.ts";

/** Updates every member's state from the current reports. */
export function observeDatasources(ctx: StepContext): void {
  recordReports(ctx);
  for (const name of Object.keys(ctx.durable.members)) {
    if (member(ctx, name).isMissedInOutage && !isOutageRecent(ctx))
      setMember(ctx, name, { isMissedInOutage: undefined });
    observeReplicator(ctx, name);
    observeMember(ctx, name);
  }
}

/** Records each member's address and replication progress. No member becomes ONLINE, FAILED and so on here. */
export function recordReports(ctx: StepContext): void {
  const primary = activePrimary(ctx);
  for (const name of Object.keys(ctx.durable.members)) {
    recordEndpoint(ctx, name);
    recordStall(ctx, name);
    if (ctx.live.hosts[name]?.handledAt === ctx.live.at) recordProgress(ctx, name, primary);
  }
}

/** Returns the primary that clients can write to now, or null if there is none. */
export function activePrimary(state: ClusterState): MemberName | null {
  const { phase } = state.durable;
  return phase.kind === "reigning" && phase.opened ? phase.primary : null;
}

/** Whether a failover may be under way: a primary is being opened, fenced or elected, or is suspected to be dead. */
export function isReignChanging({ durable: { phase } }: Pick<ClusterState, "durable">): boolean {
  if (phase.kind === "reigning") return !phase.opened || phase.isSuspected;
  return phase.kind === "deposing" || phase.kind === "collecting";
}

/** Whether the host's agent has polled within the last few poll intervals. */
export function isReporting(state: ClusterState, name: MemberName): boolean {
  return state.live.hosts[name] !== undefined && state.live.at - lastPollAt(state, name) <= recentMs(state);
}

/** Whether a member's host is shutting down, or has stopped the server's service. Spec: SERVICE-2 */
export function isStoppedByHost({ live }: Pick<ClusterState, "live">, name: MemberName): boolean {
  return live.hosts[name]?.poll.hostOrder === "stop";
}

/** Whether the agent of a host has ever reported. */
export function hasReported({ durable }: Pick<ClusterState, "durable">, name: MemberName): boolean {
  return (durable.identities[name]?.startCount ?? 0) > 0;
}

/** Whether a host's agent has been silent for `silentMs`. */
export function isSilent(state: ClusterState, name: MemberName): boolean {
  return state.live.at - silentSince(state, name) >= state.durable.settings.silentMs;
}

/** When any member last polled, on the machine's clock. Routers do not count. */
export function lastMemberPollAt({ live }: ClusterState): number {
  let at = -Infinity;
  for (const { handledAt, poll } of Object.values(live.hosts)) if (poll.server) at = Math.max(at, handledAt);
  return at;
}

/** Whether no member has polled for several poll intervals. The coordinator itself may then be cut off. */
export function isNoMemberReporting(state: ClusterState): boolean {
  const { durable, live } = state;
  const lastAt = Math.max(0, lastMemberPollAt(state));
  const { pollMs, pollTimeoutMs } = durable.settings;
  if (pollMs <= DEFAULT_SETTINGS.pollMs) return live.at - lastAt > recentMs(state);
  // A second long interval would pass only after members have been taken for silent. A lost poll is repeated sooner.
  const last = Object.values(live.hosts).find(({ handledAt, poll }) => poll.server && handledAt === lastAt);
  return live.at - lastAt > (last?.reply?.nextPollMs ?? pollMs) + DEFAULT_SETTINGS.pollMs + 2 * pollTimeoutMs;
}

/**
 * For how long polls of members have been arriving without a break, which shows that the coordinator was reachable. If
 * one member was silent during that time, the fault is certainly not the coordinator's.
 */
export function reachableForMs(state: ClusterState): number {
  return isNoMemberReporting(state) ? 0 : state.live.at - (state.live.unheardUntil ?? 0);
}

/** Whether a replica streams from the primary, has not diverged, and has lost no log. */
export function streamsFrom(state: ClusterState, name: MemberName, primary: MemberName): boolean {
  const host = state.live.hosts[name];
  const server = host?.poll.server;
  if (!host || !server?.position || !isInRecovery(server.report)) return false;
  if (server.receiver.state !== "streaming" || server.receiver.upstream !== primary) return false;
  return !hasDiverged(state, name) && !hasLostLog(state, name);
}

export function isOnline({ durable }: Pick<ClusterState, "durable">, name: MemberName): boolean {
  return durable.members[name]?.state === "online";
}

/** Whether a replica is ONLINE and streams from the primary, so that it can be the source of a copy. */
export function isUsableReplica(state: ClusterState, name: MemberName, primary: MemberName): boolean {
  return isOnline(state, name) && streamsFrom(state, name, primary);
}

/**
 * Whether a replica is ONLINE, may become the primary, and has no `replicator` command in effect. Only such a replica
 * acknowledges commits, or can be a switch's target.
 */
export function isPossibleSuccessor(state: Pick<ClusterState, "durable">, name: MemberName): boolean {
  if (state.durable.members[name]?.replicator !== undefined) return false;
  return isOnline(state, name) && state.durable.members[name]?.neverPrimary !== true;
}

/** Whether a member has stopped receiving log, and has no `follow` command that would make it receive again. */
export function staysFrozen({ durable, live }: ClusterState, name: MemberName): boolean {
  return live.hosts[name]?.poll.server?.receiver.state === "frozen" && durable.commands[name]?.kind !== "follow";
}

/**
 * Whether a replica streams, and is either up to date or catching up. The state `streaming` alone is not enough: a
 * replica also reports it for a moment before it learns that the primary has removed the log that it needs.
 */
export function isReplicating(state: ClusterState, name: MemberName, primary: MemberName): boolean {
  return streamsFrom(state, name, primary) && isAdvancing(state, name);
}

function recordEndpoint(ctx: StepContext, name: MemberName): void {
  const endpoint = ctx.live.hosts[name]?.poll.server?.endpoint;
  const known = member(ctx, name).endpoint;
  if (!endpoint || (known && known.host === endpoint.host && known.port === endpoint.port)) return;
  setMember(ctx, name, { endpoint });
}

/**
 * Tracks how far a replica has followed the primary. A diverged log is not tracked, because its positions cannot be
 * compared.
 */
function recordProgress(ctx: StepContext, name: MemberName, primary: MemberName | null): void {
  if (primary !== null) recordReplay(ctx, name, name === primary || hasDiverged(ctx, name) ? null : primary);
}

function recordStall(ctx: StepContext, name: MemberName): void {
  const host = ctx.live.hosts[name];
  const server = host?.poll.server;
  if (!host || !server) return;
  const isStalled = member(ctx, name).role === "replica" && server.receiver.state !== "streaming";
  if (isStalled === (host.stalledAt !== null)) return;
  setHost(ctx, name, { stalledAt: isStalled ? ctx.live.at : null });
}

/**
 * Clears the pending state of an operator's `replicator online` once the agent has carried it out, or once it has
 * become impossible. If the member is now the primary, its `replicator offline` is cleared too. Spec: REPLICATOR-2
 */
function observeReplicator(ctx: StepContext, name: MemberName): void {
  const { replicator, role } = member(ctx, name);
  if (replicator === undefined || (replicator === "offline" && role === "replica")) return;
  const command = ctx.durable.commands[name];
  const result = ctx.live.hosts[name]?.poll.results.find(({ id }) => id === command?.id);
  const isObeyed = command?.kind === "follow" && result?.outcome === "done";
  if (isObeyed || role === "primary" || activePrimary(ctx) === null || hasDiverged(ctx, name))
    setMember(ctx, name, { replicator: undefined });
}

/**
 * Updates one member's state (ONLINE, FAILED and so on) from its reports. The checks at the top skip the cases in which
 * something else sets that state: an operator, MAINTENANCE, or a failover. Spec: STATE-1, STATE-2
 */
function observeMember(ctx: StepContext, name: MemberName): void {
  const record = member(ctx, name);
  const { phase, policy } = ctx.durable;
  if (phase.kind === "founding" || isSetByOperator(record.reason)) return;
  // Only an operator can resolve two agents that report as one member.
  if (hasDuplicateAgent(ctx, name)) return;
  // In MAINTENANCE reports change no state: the operator is at work.
  if (policy === "maintenance") return;
  // The state of the current or old primary is set by the phases (failover/phases.ts).
  const primary = lastPrimary(ctx);
  if (name === primary) return;
  if (isRebuiltSince(ctx, record)) return becomeReplica(ctx, name);
  if (record.role === "primary") return;
  // A SHUNNED member stays SHUNNED until `welcome` or `recover`. It must not become FAILED when it is silent, because a
  // FAILED member can come back ONLINE by itself.
  if (record.state === "shunned") return;
  // A member that was just added has not failed merely because its agent has not started yet.
  if (!hasReported(ctx, name)) return;
  if (isSilent(ctx, name)) return markSilent(ctx, record);
  const host = ctx.live.hosts[name];
  if (!host?.poll.server) return;
  observeReplica(ctx, name, host);
}

/**
 * Marks a silent member as FAILED. If the coordinator itself was unreachable a moment ago, the member may be healthy.
 * `isMissedInOutage` records that, so that readers can stay on the member. It stays on their list, and is not recovered
 * automatically, until members have been heard again for `silentMs`. Spec: READ-1
 */
function markSilent(ctx: StepContext, { name, state }: MemberRecord): void {
  setState(ctx, name, "failed", { kind: "manager-stopped" });
  if (state === "online" && isOutageRecent(ctx)) setMember(ctx, name, { isMissedInOutage: true });
}

function isOutageRecent(state: ClusterState): boolean {
  return reachableForMs(state) < state.durable.settings.silentMs;
}

/**
 * Whether a member that is marked as needing a new copy has intact data after all. That happens if its rebuild finished
 * after the recovery had given up waiting.
 */
function isRebuiltSince(ctx: StepContext, { name, reason }: MemberRecord): boolean {
  const server = ctx.live.hosts[name]?.poll.server;
  const isIntact = server !== undefined && server !== null && !server.isDamaged;
  return reason.kind === "needs-provision" && isIntact && isReporting(ctx, name) && !isPartOfPlan(ctx, name);
}

/** Marks a rebuilt member as a replica. It is FAILED until its server is started. */
function becomeReplica(ctx: StepContext, name: MemberName): void {
  setMember(ctx, name, { role: "replica" });
  setState(ctx, name, "failed", { kind: "dataserver-stopped" });
}

/**
 * Sets a replica's state from its report. The most serious fault is checked first. A slow, delayed or paused replay is
 * no fault, and neither is a large transaction that is still being received: the replica stays ONLINE, and the age of
 * its data is shown. Spec: STATE-3
 */
function observeReplica(ctx: StepContext, name: MemberName, host: LiveHost): void {
  if (isHeldByUpgrade(ctx, name))
    return member(ctx, name).state === "online" ? setState(ctx, name, "offline", { kind: "none" }) : undefined;
  const record = member(ctx, name);
  if (host.poll.server?.report.state === "stopped") {
    // A server that a switch or an upgrade has stopped is about to be started again.
    const { plan, upgrade } = ctx.durable;
    if (plan?.kind === "switch" && plan.primary === name) return;
    if (upgrade?.turn?.member === name && record.state === "offline") return;
    if (isReplacedByPlan(ctx, name)) return;
    // A server whose rebuild has failed cannot be started, and needs a new copy.
    const isDamaged = host.poll.server.isDamaged && !isPartOfPlan(ctx, name);
    return setState(ctx, name, "failed", { kind: isDamaged ? "needs-provision" : "dataserver-stopped" });
  }
  const primary = activePrimary(ctx);
  if (isLogReset(ctx, name)) return setState(ctx, name, "failed", { kind: "log-lost" });
  if (primary !== null && record.state === "failed" && isDivergenceUndecided(ctx, name)) return;
  if (primary !== null && hasDiverged(ctx, name)) return setState(ctx, name, "failed", { kind: "diverged" });
  if (hasLostLog(ctx, name)) return setState(ctx, name, "failed", { kind: "log-lost" });
  if (primary === null) return;
  if (host.poll.server?.isDamaged === true || isPartOfPlan(ctx, name)) return;
  if (record.replicator === "offline") return;
  // Someone had made this server writable by hand, but its agent has since found no write in its binary log. So it has
  // not diverged. Spec: FENCE-7
  if (record.reason.kind === "diverged" && host.poll.server?.position && host.poll.server.engine !== "postgres")
    return setState(ctx, name, "failed", { kind: "dataserver-stopped" });
  if (lacksRemovedLog(ctx, name)) return setState(ctx, name, "failed", { kind: "log-removed" });
  if (isReplicationStalled(ctx, name) && isExpectedToReplicate(ctx, record, host)) {
    return setState(ctx, name, "failed", { kind: "not-replicating" });
  }
  if (mayReturnByItself(ctx, record) && isReplicating(ctx, name, primary) && !isReplayRebuildable(ctx, name)) {
    setState(ctx, name, "online", { kind: "none" });
  }
}

/**
 * Whether stalled replication should mark this member as FAILED with the reason `not-replicating`. An OFFLINE member
 * first gets `silentMs` to start replicating. A FAILED one may already have a more specific reason, which then stays.
 */
function isExpectedToReplicate(
  { durable, live }: StepContext,
  { state, reason, sinceWallMs }: MemberRecord,
  { poll }: LiveHost,
): boolean {
  if (state === "offline") return live.wallMs - sinceWallMs >= durable.settings.silentMs || live.wallMs < sinceWallMs;
  return state === "online" || (reason.kind !== "log-removed" && poll.server?.report.state === "running");
}

/** Whether the running plan makes this member a replica: it is being recovered, or is the old primary of a switch. */
export function isRejoinPlanned({ durable: { plan } }: ClusterState, name: MemberName): boolean {
  return name === (plan?.kind === "recover" ? plan.member : plan?.primary);
}

/**
 * Whether the running switch or recovery involves this member. That plan has its own timeouts, and reports its own
 * result.
 */
function isPartOfPlan({ durable: { plan } }: StepContext, name: MemberName): boolean {
  if (plan === null) return false;
  return plan.kind === "recover" ? plan.member === name : plan.primary === name || plan.target === name;
}

/**
 * Whether an operator's restart, provision or restore is under way for this member. Its server is then stopped on
 * purpose, and will be started again.
 */
function isReplacedByPlan({ durable: { operation, plan } }: StepContext, name: MemberName): boolean {
  if (plan?.kind !== "recover" || plan.member !== name) return false;
  return (
    plan.restart !== undefined || operation?.kind === "datasource-provision" || operation?.kind === "datasource-restore"
  );
}

/**
 * Whether a member may become ONLINE again without an operator. That requires the policy AUTOMATIC. A member that an
 * operator has taken offline first stays OFFLINE for a second at most, and until the connectors have confirmed that
 * state. Spec: STATE-3
 */
function mayReturnByItself(ctx: StepContext, { state, sinceWallMs }: MemberRecord): boolean {
  const { durable, live } = ctx;
  if (durable.policy !== "automatic" || isOfflineUnconfirmed(ctx)) return false;
  const stayMs = Math.min(durable.settings.pollMs, DEFAULT_SETTINGS.pollMs);
  if (state === "offline") return live.wallMs - sinceWallMs >= stayMs || live.wallMs < sinceWallMs;
  return state === "failed";
}

/**
 * Whether `datasource offline` is still waiting for the connectors. No member may return by itself meanwhile, or the
 * command would report success for a member that serves readers again. Spec: COMMAND-1
 */
export function isOfflineUnconfirmed({ durable }: ClusterState): boolean {
  return durable.confirmations?.some(({ operation }) => operation?.kind === "datasource-offline") === true;
}

/**
 * Whether a replica's log has certainly diverged from the history of the current reign. Such a replica could stream,
 * but would never catch up. Spec: ID-15, CHOOSE-9
 */
export function hasDiverged(state: ClusterState, name: MemberName): boolean {
  if (!state.live.hosts[name]?.poll.server?.position) return false;
  if (wasSentFollow(state, name) && isDivergenceUndecided(state, name)) return false;
  const { identities, epoch } = state.durable;
  return identities[name]?.isStray === true || !isOnLineage(state, name, epoch);
}

/**
 * Whether the member was told to follow the current primary. That command is given only after the member's complete log
 * was found not to have diverged. Until its replay has passed the point where the new timeline begins, the member
 * cannot report the end of its log again. That must not make it look diverged. Spec: CHOOSE-2
 */
function wasSentFollow(state: ClusterState, name: MemberName): boolean {
  const { commands, epoch } = state.durable;
  const command = commands[name];
  return command?.kind === "follow" && command.epoch === epoch && command.upstream.member === activePrimary(state);
}

/**
 * Whether the member may only look diverged, because its server has not read all of its log yet. It once began a
 * promotion, but may have written nothing in that epoch.
 */
function isDivergenceUndecided(state: ClusterState, name: MemberName): boolean {
  const { identities, epoch } = state.durable;
  if (identities[name]?.isStray === true || isOnLineage(state, name, epoch)) return false;
  return isOnLineage(state, name, epoch, { asIfWhole: true });
}

/**
 * Returns the position to use for comparisons. If a reign has a later timeline, a partial WAL record at the end is left
 * out. A promotion starts its timeline after the last complete record, and a replica discards the partial one when it
 * follows. Spec: CHOOSE-9
 */
export function comparablePosition(
  { durable }: ClusterState,
  position: Position,
  { health }: MemberServerReport,
): Position {
  if (!health.partialBytes || durable.reigns.every(({ timeline }) => timeline <= position.timeline)) return position;
  const end = parseLsn(position.lsn) - BigInt(health.partialBytes);
  return end < 0n ? position : { ...position, lsn: formatLsn(end) };
}

/**
 * Whether a member's log is part of the history that leads to `epoch`, as far as is known. A log outside that history
 * must not be elected, however long it is. Suppose db2 is elected while db3, which was passed over, has more log. If
 * db3 were elected after db2's death, all of db2's writes would be lost. Spec: CHOOSE-2, FENCE-7
 */
export function isOnLineage(state: ClusterState, name: MemberName, epoch: Epoch, { asIfWhole = false } = {}): boolean {
  const server = state.live.hosts[name]?.poll.server;
  if (!server?.position) return true;
  if (isLogReset(state, name)) return false;
  const { reigns } = state.durable;
  const reignMember = reigns.find((reign) => reign.epoch === epoch)?.member ?? name;
  const primary = reignMember === name ? null : longestLog(state, reignMember);
  const { wroteOutsideReign } = server;
  const position = comparablePosition(state, server.position, server);
  const isWhole = server.isWhole || asIfWhole;
  const ownEpoch = findOwnEpoch(state, name);
  // Writes that a server accepted outside any reign, as after a manual promotion, can have the same positions as the
  // history of `epoch`. So such a log counts as diverged, whatever its position. The primary of `epoch` is the
  // exception, because its log defines that history.
  if (wroteOutsideReign && ownEpoch !== epoch) return false;
  return belongsToLineage(reigns, epoch, { ownEpoch, position, isWhole }, primary);
}

/** A stopped server's log can become unreadable, as `pg_upgrade --link` makes it. Where it had ended is then still known. */
export function lastReadReport({ live }: ClusterState, name: MemberName): MemberServerReport | null | undefined {
  const { poll, downtime } = live.hosts[name] ?? {};
  const isUnreadable =
    poll?.server?.engine === "postgres" && poll.server.report.state === "stopped" && !poll.server.position;
  return isUnreadable && downtime?.isRead ? { ...downtime.server, isWhole: true } : poll?.server;
}

/** Whether the member's data directory is empty. Its agent may still report the position that it last saw there. */
export function hasEmptyDataDirectory({ live }: Pick<ClusterState, "live">, name: MemberName): boolean {
  return live.hosts[name]?.poll.rebuild?.hasData === false;
}
