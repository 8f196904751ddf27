/** What a reply says of the member that polls, so that its agent can answer the checks of load balancers. */
import { type OwnDatasource, type Poll, isStandby } from "../../../domain/messages.ts";
import { lsnOf, recordsEnd } from "../../../domain/position.ts";
import { isSilent, livingPrimary } from "../datasources.ts";
import { syncState } from "../durability/sync-sets.ts";
import { dataAgeMs, standsStill } from "../replication.ts";
import type { MemberRecord } from "../state.ts";
import type { StepContext } from "../context.ts";

/** The field of the reply; none for agents that do not know it, and for hosts without a server. Spec: POLL-8 */
export function ownDatasource(
  work: StepContext,
  { host, protocol, server }: Poll,
): { datasource: OwnDatasource } | undefined {
  const record = work.durable.members[host];
  if (protocol < 2 || !server || !record) return undefined;
  const primary = livingPrimary(work);
  const end = primary === null ? null : (work.live.hosts[primary]?.poll.server?.position ?? null);
  const primaryEnd = end && lsnOf(BigInt(recordsEnd(end)));
  const isSync = work.durable.durability === "sync" && syncState(work)?.members.includes(host) === true;
  return { datasource: { state: record.state, isReadable: isReadable(work, record), isSync, primaryEnd } };
}

/**
 * Whether readers may reach a replica: its data is fresh enough, and comes from the living primary. Without a primary its data is
 * the best there is. A replica leaves the list when it is elected, so that nobody writes through the port for readers.
 * Spec: READ-1
 */
export function isReadable(work: StepContext, { name, role, state }: MemberRecord): boolean {
  const { phase, settings } = work.durable;
  const isPromoted = phase.kind === "reigning" && phase.primary === name;
  // Readers can hold up what it has to apply first (Spec: CHOOSE-10).
  if (phase.kind === "collecting" && phase.salvage.kind === "fetching" && phase.salvage.winner === name) return false;
  if (role !== "replica" || state !== "online" || isPromoted) return false;
  if (!isStandby(work.live.hosts[name]?.poll.server?.report)) return false;
  if ((dataAgeMs(work, name) ?? Infinity) > settings.maxLatencyMs) return false;
  // In MAINTENANCE the member's state does not show this.
  return !isSilent(work, name) && !standsStill(work, name);
}
