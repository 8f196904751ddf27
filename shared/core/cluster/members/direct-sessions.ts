/**
 * Finds the primary's sessions that bypass the connectors. An address alone proves nothing, because NAT changes it and
 * an application can share it with a connector. So only sessions beyond the number that connectors have are reported.
 *
 * This misses short and idle TCP sessions. If the server sees the connectors through NAT or by host name, it also
 * misses direct sessions that are fewer than theirs. Nothing is reported while a connector cannot say from which
 * addresses its sessions come, because it has `send_proxy` or its agent is too old. Spec: SWITCH-13
 */
import { type DirectSessions, LASTING } from "../../../domain/direct-sessions.ts";
import type { MemberName } from "../../../domain/names.ts";
import { activePrimary, isReporting } from "./datasources.ts";
import type { ClusterState } from "../state/state.ts";
import type { ClientGroup } from "../../../domain/messages.ts";

/** A connector's report must be younger than a lasting session, or it may not count that session yet. */
const MAX_REPORT_AGE_MS = LASTING.minAgeMs / 2;
const MAX_NAMED = 10;

export function findDirectSessions(state: ClusterState): DirectSessions[] {
  const { durable, live } = state;
  const primary = activePrimary(state);
  if (primary === null || !isReporting(state, primary)) return [];
  const groups = live.hosts[primary]?.poll.server?.health.clients ?? [];
  const hosts = Object.values(live.hosts).filter(({ poll }) => poll.connector);
  // A connector that reports no origin may lead to a pooler, whose sessions can come from anywhere. So may a host that
  // has not reported yet.
  const areAllKnown =
    Object.keys(durable.identities).every((name) => live.hosts[name]) &&
    hosts.every(({ poll }) => poll.connector?.origin);
  if (groups.length === 0 || hosts.length === 0 || !areAllKnown) return [];
  const areCountsRecent = hosts.every(({ handledAt }) => live.at - handledAt <= MAX_REPORT_AGE_MS);
  const connectors = locateConnectors(state, primary, groups);
  return groups
    .map(({ address, users, count: total, lasting }) => {
      // Connectors use only TCP.
      if (address === "") return { address, users, count: total, total };
      const explained = connectors.reduce((sum, { mayUse, peak }) => sum + (mayUse(address) ? peak : 0), 0);
      return { address, users, count: areCountsRecent ? lasting - explained : 0, total };
    })
    .filter(({ count }) => count > 0)
    .slice(0, MAX_NAMED);
}

/**
 * Says for each connector from which addresses its sessions may come. That is any address, unless the server sees
 * enough sessions from addresses that only the connector's host has. Spec: SWITCH-13
 */
function locateConnectors(
  { live }: ClusterState,
  primary: MemberName,
  groups: readonly ClientGroup[],
): { mayUse: (address: string) => boolean; peak: number }[] {
  const polls = Object.values(live.hosts).map(({ poll }) => poll);
  const all = polls.flatMap(({ connector }) => connector?.origin?.addresses ?? []);
  return polls.flatMap(({ host, connector }) => {
    if (!connector?.origin) return [];
    const { addresses, peak } = connector.origin;
    const active = connector.targets.find(({ member }) => member === primary)?.active ?? 0;
    const seen = groups
      .filter(({ address }) => addresses.includes(address) && all.indexOf(address) === all.lastIndexOf(address))
      .reduce((sum, { count }) => sum + count, 0);
    const isOwn = (address: string): boolean =>
      addresses.includes(address) || (host === primary && /^(?:127\.|::1$|localhost)/.test(address));
    return [{ mayUse: seen >= Math.max(1, active) ? isOwn : () => true, peak }];
  });
}
