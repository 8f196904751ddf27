/**
 * While the coordinator is unreachable, an operator can keep or reopen the primary with `rex agent continue`
 * (shared/core/member/continuing.ts). This brings the coordinator up to date afterwards. Spec: ALONE-9
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { LocalReign, Poll } from "../../../domain/messages.ts";
import { includesTimeline } from "../../../domain/position.ts";
import { type Reign, TIMELINE_LEEWAY } from "../../../domain/reign.ts";
import {
  beginOperation,
  emit,
  endOperation,
  endPlan,
  identity,
  member,
  nextOp,
  setPhase,
  type StepContext,
} from "../context.ts";
import { interruptDurability } from "../durability/change.ts";
import { recordOpeningSet } from "../durability/sync-sets.ts";
import { removeFromElectorate } from "../lease/electorate.ts";
import { restartExpiryWait } from "../lease/lease.ts";
import { abandonRecovery } from "../operations/recovery.ts";
import { isRestoring, leaseReportedBy, buildVoucher } from "../voucher.ts";
import { markForReclone } from "./restored-coordinator.ts";

/**
 * Records what `rex agent continue` has done without the coordinator. The epochs that the agent started by itself are
 * added to the table of reigns. A member that the operator has excused from promising is removed from the electorate,
 * because the primary writes without its promise.
 *
 * A restored coordinator believes such epochs only with `restored --force` (ID-12). Spec: ALONE-9
 */
export function recordLocalDecisions(ctx: StepContext, poll: Poll): void {
  const { host, localReigns, waived = [] } = poll;
  if (poll.server === null) return;
  if (localReigns && !isRestoring(ctx)) recordLocalReigns(ctx, poll, localReigns);
  if (ctx.lease?.member !== host || ctx.lease.epoch !== poll.attempted || poll.released >= poll.attempted) return;
  for (const name of waived) if (name !== host) removeFromElectorate(ctx, name);
}

function recordLocalReigns(ctx: StepContext, poll: Poll, reported: LocalReign[]): void {
  const isKnown = ({ epoch }: LocalReign): boolean => {
    const known = ctx.durable.reigns[epoch - 1];
    return known?.isLocal === true && known.member === poll.host;
  };
  const unknown = reported.filter((reign) => !isKnown(reign));
  const newest = unknown.at(-1);
  if (!newest) return;
  // If another member was given an epoch meanwhile, this member has diverged. Its writes are then reported and saved
  // like those of any diverged member, and it must be cloned again.
  if (!mayContinue(ctx, poll, unknown)) return markForReclone(ctx, poll.host, newest.epoch);
  endRunningOperation(ctx);
  const op = nextOp(ctx);
  beginOperation(ctx, op, "reopening", true);
  for (const reign of unknown) addReign(ctx, poll, reign, op);
  const { epoch, timeline } = newest;
  // An epoch that is not released yet is recorded as not opened. `advanceOpening` then sees that the server is open,
  // and completes the operation as usual.
  const opened = poll.released >= epoch && ctx.durable.reigns.at(-1)?.opened === true;
  setPhase(ctx, {
    kind: "reigning",
    epoch,
    primary: poll.host,
    op,
    how: "promote",
    proof: "released",
    timeline,
    opened,
    isSuspected: false,
  });
  const { settings } = ctx.durable;
  const held = {
    member: poll.host,
    epoch,
    place: poll.place,
    marginMs: settings.marginMs,
    serial: ctx.lease?.serial ?? 0,
  };
  restartExpiryWait(ctx, {
    ...held,
    position: null,
    paddingBytes: 0,
    ...leaseReportedBy(poll, settings),
    grantedWallMs: ctx.live.wallMs,
  });
}

/** Whether these epochs follow the sender's last reign, and no other member has been given one since. */
function mayContinue(ctx: StepContext, { host, attempted }: Poll, reigns: LocalReign[]): boolean {
  const { durable } = ctx;
  const last = attempted - reigns.length;
  const maxTimeline = buildVoucher(durable).timeline + TIMELINE_LEEWAY;
  if (!reigns.every(({ epoch, timeline }, index) => epoch === last + index + 1 && timeline <= maxTimeline))
    return false;
  if (last < 1 || last > durable.epoch || attempted < durable.epoch || durable.watch) return false;
  if (identity(ctx, host).isStray || isSetByOperator(member(ctx, host).reason)) return false;
  // An unopened epoch of the same member is no conflict: the coordinator tried to reopen it, and that reply was lost.
  return durable.reigns
    .slice(last - 1)
    .every((reign) => reign.member === host && (reign.epoch === last || !reign.opened));
}

function endRunningOperation(ctx: StepContext): void {
  const { plan } = ctx.durable;
  interruptDurability(ctx, "primary-lost");
  if (plan?.kind === "recover") abandonRecovery(ctx, plan);
  else endPlan(ctx, "primary-lost");
  endOperation(ctx, ctx.durable.operation?.kind === "reopening" ? "" : "promotion-failed");
}

function addReign(ctx: StepContext, { host, server }: Poll, local: LocalReign, op: number): void {
  const { epoch } = local;
  const { reigns } = ctx.durable;
  const created = { epoch, member: host, parent: epoch - 1, proof: "released" } as const;
  const opened = !!server?.position && includesTimeline(server.position, local.timeline);
  // If the coordinator had already started an epoch with this number, that start time stays. Members hold signed
  // summaries of the coordinator's state (vouchers) that contain it.
  const mintedWallMs = reigns[epoch - 1]?.mintedWallMs ?? ctx.live.wallMs;
  const reign: Reign = { ...local, ...created, opened, isLocal: true, isLossless: true, mintedWallMs };
  ctx.durable = { ...ctx.durable, epoch, reigns: reigns.toSpliced(epoch - 1, 1, reign) };
  recordOpeningSet(ctx, created);
  emit(ctx, { kind: "epoch-minted", ...created, op }, op);
}
