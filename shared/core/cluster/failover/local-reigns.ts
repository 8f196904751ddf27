/**
 * While the coordinator is unreachable, the last primary can start epochs by itself (shared/core/member/local-epoch.ts),
 * and an operator can excuse members from promising. This brings the coordinator up to date afterwards. Spec: ALONE-9
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { LocalReign, Poll, Reply, WitnessedReigns } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { DEFAULT_SETTINGS } from "../../../domain/settings.ts";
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
  setIdentity,
  setPhase,
  type StepContext,
} from "../state/context.ts";
import { interruptDurability } from "../durability/change.ts";
import { dropSets, recordOpeningSet } from "../durability/sync-sets.ts";
import { removeFromElectorate } from "../lease/electorate.ts";
import { restartExpiryWait } from "../lease/lease.ts";
import { hasReleased } from "../identity/duplicate-agents.ts";
import { isReporting, isSilent } from "../members/datasources.ts";
import type { ClusterState, LeaseRecord } from "../state/state.ts";
import { findOwnEpoch, isRestoring, leaseReportedBy, buildVoucher } from "../state/voucher.ts";
import { markForReclone } from "./restored-coordinator.ts";
import { abandonRecovery } from "../operations/recovery-plan.ts";

/**
 * Records what a member has decided without the coordinator. The epochs that the agent started by itself are
 * added to the table of reigns. A member that the operator has excused from promising is removed from the electorate,
 * because the primary writes without its promise.
 *
 * A restored coordinator learns of them in `checkVoucher` instead. Spec: ALONE-9
 */
export function recordLocalDecisions(ctx: StepContext, poll: Poll): void {
  const { host, localReigns, witnessed, waived = [] } = poll;
  if (poll.server === null) return;
  if (localReigns && !isRestoring(ctx)) recordOwnReigns(ctx, poll, localReigns);
  if (witnessed && !isRestoring(ctx)) recordWitnessedReigns(ctx, poll, witnessed);
  if (ctx.lease?.member !== host || ctx.lease.epoch !== poll.attempted || poll.released >= poll.attempted) return;
  for (const name of waived) if (name !== host) removeFromElectorate(ctx, name);
}

function recordOwnReigns(ctx: StepContext, poll: Poll, reported: LocalReign[]): void {
  const { host, attempted, released, place, unansweredMs = 0 } = poll;
  const reigns = listUnknownReigns(ctx, host, reported);
  if (reigns.length === 0) return;
  // If another member was given an epoch meanwhile, this member has diverged. Its writes are then reported and saved
  // like those of any diverged member, and it must be cloned again.
  if (reigns.at(-1)?.epoch !== attempted || !mayContinue(ctx, host, reigns))
    return markForReclone(ctx, host, attempted);
  const lease = {
    place,
    ...leaseReportedBy(poll, ctx.durable.settings),
    grantedWallMs: ctx.live.wallMs - unansweredMs,
  };
  addReigns(ctx, poll, { holder: host, reigns }, lease);
  if (released >= attempted) markPhaseOpened(ctx);
}

/**
 * The holder may never have started the last of these epochs. If it is reporting, it will say so itself, unless the
 * witness has already followed it there. Spec: ALONE-15
 */
function recordWitnessedReigns(ctx: StepContext, poll: Poll, { holder, reigns: reported }: WitnessedReigns): void {
  const reigns = listUnknownReigns(ctx, holder, reported);
  if (reigns.length === 0 || !Object.hasOwn(ctx.durable.members, holder)) return;
  if (isReporting(ctx, holder) && !reigns.some((reign) => hasLogOf(poll, reign))) return;
  if (!mayContinue(ctx, holder, reigns)) return;
  const { settings } = ctx.durable;
  const { fenceMs = 0, grantedWallMs = 0 } = ctx.lease ?? {};
  const times = {
    ttlMs: Math.max(settings.ttlMs, DEFAULT_SETTINGS.ttlMs),
    fenceMs: Math.max(settings.fenceMs, fenceMs),
  };
  addReigns(ctx, poll, { holder, reigns }, { place: null, ...times, hasLeaseDoor: false, grantedWallMs });
}

function hasLogOf({ server }: Poll, { timeline }: LocalReign): boolean {
  return !!server?.position && includesTimeline(server.position, timeline);
}

function listUnknownReigns({ durable }: ClusterState, holder: MemberName, reported: LocalReign[]): LocalReign[] {
  return reported.filter(({ epoch }) => {
    const known = durable.reigns[epoch - 1];
    return known?.isLocal !== true || known.member !== holder;
  });
}

/** Whether these epochs follow the holder's last reign, and no other member can have opened in one since. */
function mayContinue(ctx: StepContext, holder: MemberName, reigns: LocalReign[]): boolean {
  const { durable } = ctx;
  const last = (reigns[0]?.epoch ?? 0) - 1;
  const maxTimeline = buildVoucher(durable).timeline + TIMELINE_LEEWAY;
  if (!reigns.every(({ epoch, timeline }, index) => epoch === last + index + 1 && timeline <= maxTimeline))
    return false;
  if (last < 1 || last > durable.epoch || last + reigns.length < durable.epoch || durable.watch) return false;
  if (identity(ctx, holder).isStray || isSetByOperator(member(ctx, holder).reason)) return false;
  // An unopened epoch of the same member is no conflict: the coordinator tried to reopen it, and that reply was lost.
  const [continued, ...later] = durable.reigns.slice(last - 1);
  const isVoid = (reign: Reign): boolean => !reign.opened && (reign.member === holder || isRenounced(ctx, reign));
  return continued?.member === holder && later.every(isVoid);
}

/** Whether the elected member has not begun to open in its epoch, and never will: it has released it, or promised for it. */
function isRenounced(state: ClusterState, { member: name, epoch }: Reign): boolean {
  const poll = state.live.hosts[name]?.poll;
  if (!poll || poll.attempted >= epoch || findOwnEpoch(state, name) >= epoch) return false;
  const hasPromised = poll.witnessed?.reigns.some((reign) => reign.epoch >= epoch) === true;
  return hasPromised || hasReleased(state, { epoch, primary: name });
}

/**
 * Whether a local epoch has the number of one for which another member was elected, and that member may be about to
 * renounce it. Until it has, the primary must get no reply, which would end its reign. Spec: ALONE-15
 */
export function mustPostponeLocalEpoch(state: ClusterState, { host, localReigns = [] }: Poll): boolean {
  return localReigns.some(({ epoch }) => {
    const reign = state.durable.reigns[epoch - 1];
    if (!reign || reign.opened || reign.member === host || !Object.hasOwn(state.durable.members, reign.member))
      return false;
    const attempted = state.live.hosts[reign.member]?.poll.attempted ?? 0;
    return attempted < epoch && !isSilent(state, reign.member) && !isRenounced(state, reign);
  });
}

type LeaseTerms = Pick<LeaseRecord, "place" | "ttlMs" | "fenceMs" | "hasLeaseDoor" | "grantedWallMs">;

/**
 * Makes the last of these epochs the present one. It is recorded as not opened. `advanceOpening` then sees that it is,
 * and completes the operation as usual. `poll` is the one that has reported them.
 */
function addReigns(ctx: StepContext, poll: Poll, { holder, reigns }: WitnessedReigns, terms: LeaseTerms): void {
  endRunningOperation(ctx);
  const op = nextOp(ctx);
  beginOperation(ctx, op, "reopening", true);
  for (const local of reigns) addReign(ctx, { ...local, member: holder, opened: hasLogOf(poll, local) }, op);
  const { epoch, timeline } = reigns.at(-1) as LocalReign;
  const phase = { kind: "reigning", epoch, primary: holder, op, how: "promote", proof: "released", timeline } as const;
  setPhase(ctx, { ...phase, opened: false, isSuspected: false });
  const { marginMs } = ctx.durable.settings;
  const held = { member: holder, epoch, marginMs, serial: ctx.lease?.serial ?? 0, position: null, paddingBytes: 0 };
  restartExpiryWait(ctx, { ...held, ...terms });
}

/** An epoch that has ended already must not count as a failed promotion. */
function markPhaseOpened(ctx: StepContext): void {
  const { phase, reigns } = ctx.durable;
  if (phase.kind === "reigning" && reigns.at(-1)?.opened) setPhase(ctx, { ...phase, opened: true });
}

/** Logs the entries of a member's journal that are new, with their times by the coordinator's clock. Spec: ALONE-14 */
export function recordJournal(ctx: StepContext, { host, journal = [], clocks }: Poll): void {
  for (const { id, wallMs, event } of journal) {
    if (id <= (identity(ctx, host).journalId ?? 0)) continue;
    const atWallMs = Math.round(ctx.live.wallMs - Math.max(0, clocks.wallMs - wallMs));
    emit(ctx, { kind: "acted-alone", member: host, atWallMs, event });
    setIdentity(ctx, host, { journalId: id });
  }
}

/** Tells a member who the others are, and whether the local epoch for which it has promised is on record. */
export function buildResumeTerms({ durable }: ClusterState, poll: Poll): Pick<Reply, "members" | "knownLocalEpoch"> {
  if (poll.server === null) return {};
  const [promise] = poll.promises;
  const reign = promise && durable.reigns[promise.epoch - 1];
  const isKnown = reign?.isLocal === true && reign.member === promise?.holder;
  return { members: Object.keys(durable.members), ...(isKnown && { knownLocalEpoch: reign.epoch }) };
}

function endRunningOperation(ctx: StepContext): void {
  const { plan } = ctx.durable;
  interruptDurability(ctx, "primary-lost");
  if (plan?.kind === "recover") abandonRecovery(ctx, plan);
  else endPlan(ctx, "primary-lost");
  endOperation(ctx, ctx.durable.operation?.kind === "reopening" ? "" : "promotion-failed");
}

function addReign(ctx: StepContext, reported: LocalReign & Pick<Reign, "member" | "opened">, op: number): void {
  const { isCompared, ...local } = reported;
  const { epoch, member: name } = local;
  const { reigns } = ctx.durable;
  const replaced = reigns[epoch - 1];
  if (replaced && replaced.member !== name) dropSets(ctx, { epoch, primary: replaced.member });
  const created = { epoch, member: name, parent: epoch - 1, proof: "released" } as const;
  // If the coordinator had already started an epoch with this number, that start time stays. Members hold signed
  // summaries of the coordinator's state (vouchers) that contain it.
  const mintedWallMs = replaced?.mintedWallMs ?? ctx.live.wallMs;
  // A log that was not compared with the others' may be an old image of itself. Spec: ALONE-12
  const reign: Reign = { ...local, ...created, isLocal: true, ...(isCompared && { isLossless: true }), mintedWallMs };
  ctx.durable = { ...ctx.durable, epoch, reigns: reigns.toSpliced(epoch - 1, 1, reign) };
  recordOpeningSet(ctx, { ...created, isLocal: true });
  emit(ctx, { kind: "epoch-minted", ...created, op }, op);
}
