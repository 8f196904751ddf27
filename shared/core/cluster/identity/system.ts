/** The servers' system identifier, which a major upgrade of PostgreSQL changes. Spec: UPGRADE-1 */
import type { Poll } from "../../../domain/messages.ts";
import type { Voucher } from "../../../domain/voucher.ts";
import { identity, setHost, setIdentity, type StepContext } from "../state/context.ts";
import type { DurableState } from "../state/state.ts";
import { hideOtherVersion } from "../upgrade/state.ts";
import { isVoucherAhead } from "../state/voucher.ts";

/** Makes this cluster the dataservice's, and forgets every position in the other. */
export function adoptSystem(ctx: StepContext, systemId: string): void {
  // No replica of the other cluster can acknowledge a commit of this one.
  ctx.durable = { ...ctx.durable, upgradedSystemId: systemId, syncSets: [] };
  for (const name of Object.keys(ctx.durable.members)) {
    const oldSystemId = identity(ctx, name).systemId ?? systemId;
    setIdentity(ctx, name, { systemId, lost: null, isStray: false, ...(oldSystemId !== systemId && { oldSystemId }) });
  }
  for (const [name, { poll }] of Object.entries(ctx.live.hosts)) {
    if (poll.server)
      setHost(ctx, name, { poll: hideOtherVersion(ctx.durable, poll), furthest: null, replay: null, downtime: null });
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

/** A member that no longer reports the old cluster is treated like any other. */
export function forgetOldSystem(ctx: StepContext, { host, server }: Poll): void {
  const { oldSystemId, ...rest } = identity(ctx, host);
  if (oldSystemId === undefined || server?.systemId === oldSystemId) return;
  ctx.durable = { ...ctx.durable, identities: { ...ctx.durable.identities, [host]: rest } };
}
