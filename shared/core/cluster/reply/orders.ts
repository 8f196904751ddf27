/**
 * The parts of a reply other than lease and commands: instructions for connectors, the WAL that other members need, and
 * the member's own state.
 */
import {
  type ConnectorOrders,
  type Poll,
  type LogNeed,
  type OwnDatasource,
  isInRecovery,
} from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { listDefects } from "../defects/defects.ts";
import type { ClusterState, MemberRecord } from "../state/state.ts";
import { isReporting, activePrimary, isSilent } from "../members/datasources.ts";
import type { StepContext } from "../state/context.ts";
import { formatLsn, recordsEnd } from "../../../domain/position.ts";
import { syncState } from "../durability/sync-sets.ts";
import { dataAgeMs, isSlowToAnswer, isReplicationStalled } from "../members/replication.ts";
import { areInDifferentSites } from "../members/sites.ts";

/**
 * The instructions for a host's connector: whether to be online, which members to drain, and which to use only as a
 * second choice. Null if there are none. Spec: ROUTER-1, SITE-5
 */
export function ordersFor(state: StepContext, { host, connector }: Poll): ConnectorOrders | null {
  if (connector === null) return null;
  const order = state.durable.identities[host]?.connectorOrder ?? "online";
  const draining = Object.values(state.durable.members).filter((record) => isDraining(state, record));
  const remote = secondChoices(state, host);
  if (order === "online" && draining.length === 0 && remote.length === 0) return null;
  return { order, draining: draining.map(({ name }) => name), ...(remote.length > 0 && { remote }) };
}

/**
 * The members to which a host's connector sends new readers only if the others fail. These are the members with a
 * defect that readers would notice, and the members in other sites. The latter are not included if every replica in the
 * host's own site has such a defect. Spec: DEFECT-4
 */
function secondChoices(ctx: StepContext, host: HostName): MemberName[] {
  const records = Object.values(ctx.durable.members);
  const avoided = records.filter((record) => isAvoided(ctx, record.name) && isReadable(ctx, record));
  const isLocal = ({ name }: MemberRecord): boolean => !areInDifferentSites(ctx, host, name);
  const mustLeaveSite =
    avoided.some(isLocal) && !records.some((record) => isLocal(record) && isFirstChoice(ctx, record));
  return records
    .filter((record) => avoided.includes(record) || (!isLocal(record) && !mustLeaveSite))
    .map(({ name }) => name);
}

function isAvoided(state: ClusterState, name: MemberName): boolean {
  return listDefects(state, name).some(({ readers }) => readers === "avoid");
}

function isFirstChoice(ctx: StepContext, record: MemberRecord): boolean {
  return isReadable(ctx, record) && isReporting(ctx, record.name) && !isAvoided(ctx, record.name);
}

/**
 * Whether the sessions of a replica that an operator has shunned may still continue. Spec: ROUTER-2
 */
export function isDraining({ live }: Pick<ClusterState, "live">, { state, drain, reason }: MemberRecord): boolean {
  if (state !== "shunned" || reason.kind !== "manually-shunned" || drain === null) return false;
  return drain.untilWallMs === null || live.wallMs < drain.untilWallMs;
}

/**
 * The position from which each other member needs log, so that this member's replication slots can keep it. Returns
 * null for a host without a server, and before the bootstrap. Spec: SLOT-1
 */
export function logNeedsFor(ctx: StepContext, { host, server }: Poll): LogNeed[] | null {
  if (!server || ctx.durable.phase.kind === "founding") return null;
  const primary = activePrimary(ctx);
  return Object.keys(ctx.durable.members)
    .filter((member) => member !== host)
    .map((member) => {
      const other = ctx.live.hosts[member]?.poll.server;
      // A member that streams needs no log before its position. A stalled member's slot is not advanced, because it may
      // have to discard the end of its own log.
      const isStreaming = primary !== null && (member === primary || other?.receiver.state === "streaming");
      return { member, from: isStreaming && isReporting(ctx, member) ? (other?.position?.lsn ?? null) : null };
    });
}

/**
 * Builds the `datasource` field of the reply. It is left out for hosts without a server. Spec: POLL-8
 */
export function ownDatasource(ctx: StepContext, { host, server }: Poll): { datasource: OwnDatasource } | undefined {
  const record = ctx.durable.members[host];
  if (!server || !record) return undefined;
  const primary = activePrimary(ctx);
  const end = primary === null ? null : (ctx.live.hosts[primary]?.poll.server?.position ?? null);
  const primaryEnd = end && formatLsn(BigInt(recordsEnd(end)));
  const isSync = ctx.durable.durability === "sync" && syncState(ctx)?.members.includes(host) === true;
  // A load balancer has no notion of a second choice. So a replica with a defect that readers would notice counts as
  // unreadable, as long as a better one exists. Spec: DEFECT-4
  const isPassedOver =
    isAvoided(ctx, host) && Object.values(ctx.durable.members).some((other) => isFirstChoice(ctx, other));
  return {
    datasource: { state: record.state, isReadable: isReadable(ctx, record) && !isPassedOver, isSync, primaryEnd },
  };
}

/**
 * Whether readers may use a replica: its data must be fresh enough, and come from the running primary. While there is
 * no primary, the replica's data is the best there is. An elected replica is no longer readable, so that nobody writes
 * through the read-only port. Spec: READ-1
 */
export function isReadable(
  ctx: StepContext,
  { name, role, state, replicator, isMissedInOutage }: MemberRecord,
): boolean {
  if (replicator !== undefined) return false;
  const { phase, settings } = ctx.durable;
  const isPromoted = phase.kind === "reigning" && phase.primary === name;
  // Readers' locks could delay the log that the winner must apply before its promotion (Spec: CHOOSE-10).
  if (phase.kind === "collecting" && phase.salvage.kind === "fetching" && phase.salvage.winner === name) return false;
  if (role !== "replica" || (state !== "online" && !isMissedInOutage) || isPromoted) return false;
  // A bulk load can make a replica miss a probe, which must not disconnect its readers. Spec: READ-1
  if (!isInRecovery(ctx.live.hosts[name]?.poll.server?.report) && !isSlowToAnswer(ctx, name)) return false;
  if ((dataAgeMs(ctx, name) ?? Infinity) > settings.maxLatencyMs) return false;
  // A replica that gives wrong results serves no readers, even if it is the last one. Spec: DEFECT-4
  if (listDefects(ctx, name).some(({ readers }) => readers === "none")) return false;
  // Silence and stalls are checked here, because in MAINTENANCE the member's state does not show them.
  return (isMissedInOutage ?? !isSilent(ctx, name)) && !isReplicationStalled(ctx, name);
}
