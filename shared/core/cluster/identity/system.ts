/** The servers' system identifier, which a major upgrade of PostgreSQL changes. Spec: UPGRADE-1 */
import type { Voucher } from "../../../domain/voucher.ts";
import { identity, setHost, setIdentity, type StepContext } from "../state/context.ts";
import type { DurableState, LiveHost } from "../state/state.ts";
import { isVoucherAhead } from "../state/voucher.ts";
import type { Poll } from "../../../domain/messages.ts";

export type HostReport = Pick<LiveHost, "poll" | "otherCluster">;

const NO_LOG = { systemId: null, position: null, applied: null, shutdownLsn: null, tail: null, isWhole: false };

/**
 * Positions of two clusters must never be compared. But the agent of a host that has a major upgrade's other version
 * stays admitted, to get its jobs. So the report about its server is set aside as `otherCluster`, and the member has no
 * position until it has the dataservice's cluster.
 */
export function setAsideOtherCluster(durable: DurableState, poll: Poll, voucher?: Voucher | null): HostReport {
  const [{ upgrade, identities }, { host, server }] = [durable, poll];
  const known = Object.hasOwn(identities, host) ? identities[host] : undefined;
  const own = findVouchedSystem(durable, voucher) ?? known?.systemId;
  if (!server?.systemId || !own || server.systemId === own) return { poll, otherCluster: null };
  const others = [upgrade?.oldSystemId, upgrade?.newSystemId, known?.oldSystemId, known?.systemId];
  // The new system identifier is not known until the host has reported the end of its job.
  if (!others.includes(server.systemId) && !upgrade?.waiting.includes(host)) return { poll, otherCluster: null };
  return { poll: { ...poll, server: { ...server, ...NO_LOG } }, otherCluster: server };
}

/** Makes this cluster the dataservice's, and forgets every position in the other. */
export function adoptSystem(ctx: StepContext, systemId: string): void {
  // No replica of the other cluster can acknowledge a commit of this one.
  ctx.durable = { ...ctx.durable, upgradedSystemId: systemId, syncSets: [] };
  for (const name of Object.keys(ctx.durable.members)) {
    const oldSystemId = identity(ctx, name).systemId ?? systemId;
    setIdentity(ctx, name, { systemId, lost: null, isStray: false, ...(oldSystemId !== systemId && { oldSystemId }) });
  }
  for (const [name, { poll, otherCluster }] of Object.entries(ctx.live.hosts)) {
    const report = setAsideOtherCluster(ctx.durable, { ...poll, server: otherCluster ?? poll.server });
    if (poll.server) setHost(ctx, name, { ...report, furthest: null, replay: null, downtime: null });
  }
  if (ctx.lease) ctx.lease = { ...ctx.lease, position: null };
  const { backups } = ctx.durable;
  if (backups?.records.length)
    ctx.durable = { ...ctx.durable, backups: { ...backups, upgradedWallMs: ctx.live.wallMs } };
}

/** Returns the system identifier of an upgrade that this coordinator has forgotten, because its storage was restored. */
export function findVouchedSystem(durable: DurableState, voucher: Voucher | null | undefined): string | undefined {
  const isNews = voucher && voucher.systemId !== durable.upgradedSystemId && isVoucherAhead(durable, voucher);
  return isNews ? voucher.systemId : undefined;
}

/** Adopts a vouched system. A member that no longer reports the old cluster is treated like any other. */
export function recordSystem(ctx: StepContext, { poll, otherCluster }: HostReport, voucher: Voucher | null): void {
  const vouched = findVouchedSystem(ctx.durable, voucher);
  if (vouched !== undefined) adoptSystem(ctx, vouched);
  const { oldSystemId, ...rest } = identity(ctx, poll.host);
  if (oldSystemId === undefined || (otherCluster ?? poll.server)?.systemId === oldSystemId) return;
  ctx.durable = { ...ctx.durable, identities: { ...ctx.durable.identities, [poll.host]: rest } };
}
