/**
 * How a coordinator recovers after its storage was restored to an earlier state. It notices the restore from a voucher:
 * a signed summary of its own later state, which members keep and send back.
 *
 *   (a voucher is newer) -> reporting -> unconfirmed -> (an operator sets the policy)
 *
 * While members report, the coordinator decides nothing, but keeps extending the lease of the newest primary. Then it
 * reconstructs its state from their reports: counters above those of all vouchers, the current or last reign, and the
 * members that operators had excluded.
 *
 * AUTOMATIC becomes MANUAL, because an operator's last decision may be lost, and nothing automatic may undo it
 * (Spec: G4). The exception is a coordinator with a standby, if its copy of the state has every operator's request that the
 * vouchers know of.
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Position, withoutLocalWrites } from "../../../domain/position.ts";
import { type Epoch, type Reign, toOpenedReign, TIMELINE_LEEWAY } from "../../../domain/reign.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import { isPairActive } from "../../../domain/standby.ts";
import type { Exclusion, Voucher } from "../../../domain/voucher.ts";
import { type ClusterResponse, refused, setAtOnce } from "../state/responses.ts";
import { isReporting, activePrimary, recordReports, streamsFrom } from "../members/datasources.ts";
import { adoptNewerVersion } from "../lease/electorate.ts";
import { restartExpiryWait } from "../lease/lease.ts";
import type { DurableState, LiveHost } from "../state/state.ts";
import {
  hasEveryRequest,
  isVoucherAhead,
  isLeaseHolder,
  hasConflictingEpoch,
  isRestoring,
  lastVouchedFor,
  leaseReportedBy,
  mergeVouchers,
  buildVoucher,
  withKnownHistory,
} from "../state/voucher.ts";
import { hasDefaultDurability } from "../durability/default.ts";
import { assumeWorstCaseSet } from "../durability/sync-sets.ts";
import {
  type StepContext,
  emit,
  emitOnce,
  endOperation,
  identity,
  member,
  nextOp,
  setIdentity,
  setMember,
  setPhase,
  setState,
} from "../state/context.ts";
import { fencePrimary } from "./end-of-reign.ts";
import { lastPrimary } from "../members/sites.ts";

/**
 * Compares a poll's voucher (the summary of the coordinator's state that its sender last received) with the stored
 * state, to detect a restore. If the sender is the newest primary, its reign is reconstructed at once, so that its
 * lease continues.
 */
export function checkVoucher(ctx: StepContext, poll: Poll, voucher: Voucher | null): void {
  if (voucher && isStaleRouterVoucher(ctx, poll, voucher)) return;
  if (voucher && isHarmlessLateVoucher(ctx, voucher)) return raiseVersion(ctx, voucher);
  if (voucher && isVoucherAhead(ctx.durable, voucher)) learnFromVoucher(ctx, poll, voucher);
  if (!isRestoring(ctx)) return;
  const vouched = voucher && extendByLocalEpochs(voucher, poll);
  if (vouched !== voucher && vouched) raiseCounters(ctx, vouched);
  if (!isLeaseHolder(ctx, poll) || isOpenedByAnother(ctx, poll)) return;
  // The agent's own word that it is the primary is not enough. Its signed voucher, or this coordinator's table of
  // reigns, must confirm the epoch.
  if (poll.attempted <= (vouched?.epoch ?? 0) || isOwnReign(ctx, poll)) rebuildReign(ctx, poll);
}

/**
 * No voucher can confirm the epochs that a primary has started by itself since. They count if they continue its voucher
 * and all members have agreed to the last one, so that no other member can have been promoted. Spec: ALONE-11
 */
function extendByLocalEpochs(voucher: Voucher, { localReigns = [], attempted }: Poll): Voucher {
  const last = localReigns.at(-1);
  if (!last?.isCompared || last.epoch !== attempted || attempted <= voucher.epoch) return voucher;
  if (attempted - localReigns.length > voucher.epoch || last.timeline > voucher.timeline + TIMELINE_LEEWAY)
    return voucher;
  return { ...voucher, epoch: attempted, timeline: Math.max(voucher.timeline, last.timeline), mintedWallMs: 0 };
}

/**
 * Reconstructs the coordinator's state once every member has reported, and none is being opened or fenced. Returns true
 * if it did, and the coordinator may then decide again. Spec: ID-9
 */
export function restoreFromMembers(ctx: StepContext): boolean {
  recordReports(ctx);
  adoptNewerVersion(ctx);
  const names = Object.keys(ctx.durable.members);
  const haveAll =
    names.every((name) => hasConfirmedReport(ctx, name) && isAtRest(ctx, name)) &&
    listUnknownUpstreams(ctx).length === 0;
  if (haveAll) rebuildFromMembers(ctx, { waived: [], mayStayAutomatic: hasEveryRequest(ctx.durable) });
  return haveAll;
}

/**
 * Returns the upstreams that members replicate from, but that the stored state does not know. They were added after the
 * backup.
 */
function listUnknownUpstreams({ durable, live }: StepContext): MemberName[] {
  const upstreams = Object.values(live.hosts).flatMap(({ poll }) => {
    const receiver = poll.server?.receiver;
    return receiver && "upstream" in receiver && receiver.upstream !== null ? [receiver.upstream] : [];
  });
  return [...new Set(upstreams)].filter((name) => !Object.hasOwn(durable.members, name));
}

/**
 * Handles `coordinator restored`. The first time, the operator says that the coordinator's storage is from a backup,
 * and the members' reports are collected. While they are, the operator can say with `force` that the missing members
 * will not report.
 */
export function coordinatorRestored(
  ctx: StepContext,
  { force, logRequest }: { force: boolean; logRequest: () => void },
): ClusterResponse {
  const { durable, live } = ctx;
  if (!isRestoring(ctx)) {
    logRequest();
    return setAtOnce(ctx, "coordinator-restored", () => beginReporting(ctx));
  }
  const silent = Object.keys(durable.members).filter(
    (name) => !hasConfirmedReport(ctx, name) || !isReporting(ctx, name),
  );
  if (!force) {
    return refused(
      "needs-force",
      `'${durable.dataservice}' waits for ${[...silent, ...listUnknownUpstreams(ctx)].join(", ") || "members that are being opened or fenced"}: start their agents, or \`set force true\` to vouch that their servers are dead`,
    );
  }
  const waitMs = expiryWaitMs(ctx.lease ?? durable.settings, durable.settings) - live.at;
  const unsettled = Object.keys(durable.members).filter((name) => !silent.includes(name) && !isSettled(ctx, name));
  if (waitMs > 0 || unsettled.length > 0) {
    const why =
      unsettled.length > 0 ? `${unsettled.join(", ")} is being opened or fenced` : "leases may still be valid";
    return refused("coordinator-restoring", `${why}: try again in ${Math.max(1, Math.ceil(waitMs / 1_000))} s`);
  }
  logRequest();
  return setAtOnce(ctx, "coordinator-restored", () => {
    for (const name of Object.keys(durable.members)) acceptClaims(ctx, name);
    rebuildFromMembers(ctx, { waived: silent, mayStayAutomatic: false });
  });
}

/**
 * Whether a router host's voucher (a signed summary of a coordinator's state) comes from the coordinator that this one
 * has replaced, or is replacing as its standby. Such a voucher is ignored, because routers get no leases or commands.
 * Spec: ONE-5
 */
function isStaleRouterVoucher(
  { durable: { installation, pair } }: StepContext,
  { server }: Poll,
  voucher: Voucher,
): boolean {
  const isAwaitingMembers = installation.standing === "unconfirmed" && isPairActive(pair);
  return (
    server === null &&
    (installation.standing === "confirmed" || isAwaitingMembers) &&
    voucher.installation < installation.number
  );
}

/**
 * Whether this voucher only shows that the replaced coordinator has replied to a member after the takeover, without
 * starting an epoch, operation or sync set. That happens if the member and the old coordinator return from an outage
 * and reach each other first. The state then need not be reconstructed. Spec: ONE-5
 */
function isHarmlessLateVoucher(
  { durable }: StepContext,
  { installation, version, epoch, op, syncVersion }: Voucher,
): boolean {
  const left = durable.installation.past.find(({ number }) => number === installation);
  if (durable.installation.standing !== "confirmed" || isRestoring({ durable }) || !left?.orders) return false;
  return (
    version > left.version &&
    epoch <= left.orders.epoch &&
    op <= left.orders.op &&
    syncVersion <= left.orders.syncVersion
  );
}

/**
 * Raises the state's version to the voucher's. A host accepts a new policy or voucher only if its version is higher
 * than the one that the host has.
 */
function raiseVersion(ctx: StepContext, { version }: Voucher): void {
  const { durable } = ctx;
  if (version >= durable.version) ctx.durable = { ...durable, version };
}

function learnFromVoucher(ctx: StepContext, { host }: Poll, voucher: Voucher): void {
  const { epoch: epochSeen, op: opSeen, version } = voucher;
  emitOnce(ctx, { kind: "coordinator-behind-members", host, epochSeen, opSeen, version });
  if (hasConflictingEpoch(ctx.durable, voucher) && Object.hasOwn(ctx.durable.members, host))
    markForReclone(ctx, host, voucher.epoch);
  if (!isRestoring(ctx)) beginReporting(ctx);
  raiseCounters(ctx, voucher);
  ctx.durable = withKnownHistory(ctx.durable, voucher);
}

export function markForReclone(ctx: StepContext, name: MemberName, epoch: Epoch): void {
  if (identity(ctx, name).isStray) return;
  setIdentity(ctx, name, { isStray: true });
  emit(ctx, { kind: "member-strayed", member: name, epoch });
}

/**
 * Starts to collect the members' reports. The operation under way is dropped, because the members are already past it.
 */
function beginReporting(ctx: StepContext): void {
  const known = lastVouchedFor(ctx.durable);
  endOperation(ctx, "coordinator-restored");
  ctx.durable = {
    ...ctx.durable,
    plan: null,
    durabilityChange: null,
    commands: {},
    restoration: { kind: "reporting", ownVersion: known.version, known },
  };
  // Until a member has received a reply of this coordinator, an older reply with a command may still reach it.
  // Forgetting the issued nonces makes only later reports count.
  const hosts = Object.entries(ctx.live.hosts).map(([name, host]): [string, LiveHost] => [
    name,
    { ...host, issued: [] },
  ]);
  ctx.live = { ...ctx.live, hosts: Object.fromEntries(hosts) };
}

function raiseCounters(ctx: StepContext, voucher: Voucher): void {
  const { restoration } = ctx.durable;
  if (restoration?.kind !== "reporting") return;
  const known = mergeVouchers(restoration.known, voucher);
  ctx.durable = {
    ...ctx.durable,
    version: Math.max(ctx.durable.version, voucher.version),
    op: Math.max(ctx.durable.op, known.op),
    restoration: { ...restoration, known },
  };
}

/**
 * A member's report is not believed if it is more than this many epochs ahead of the coordinator. Each epoch would add
 * a row to the table of reigns.
 */
const MAX_EPOCHS_FORGOTTEN = 10_000;
const MAX_FORGOTTEN = 2 ** 32;

/**
 * Accepts the counters that a member reports without a signed voucher to confirm them, if they are plausible. This is
 * done only when an operator forces it. Spec: ID-12
 */
function acceptClaims(ctx: StepContext, name: MemberName): void {
  const poll = ctx.live.hosts[name]?.poll;
  if (!poll || !hasConfirmedReport(ctx, name)) return;
  const epoch = Math.max(poll.epochSeen, poll.attempted, poll.ownEpoch, poll.released);
  const own = buildVoucher(ctx.durable);
  const isImplausible =
    epoch > own.epoch + MAX_EPOCHS_FORGOTTEN ||
    Math.max(poll.version - own.version, poll.opSeen - own.op) > MAX_FORGOTTEN ||
    Math.max(poll.policyVersion - own.policyVersion, poll.electorateVersion - own.electorateVersion) > MAX_FORGOTTEN;
  if (isImplausible) return;
  const { version, opSeen: op, policyVersion, electorateVersion } = poll;
  const claim = { ...own, version, op, policyVersion, electorateVersion };
  raiseCounters(ctx, { ...claim, epoch, mintedWallMs: 0 });
}

/**
 * Whether this epoch number was given out twice, before and after the restore, and opened both times. Only the member
 * that the table of reigns names gets a lease. Spec: ID-9
 */
function isOpenedByAnother({ durable }: StepContext, { attempted, host }: Poll): boolean {
  return durable.reigns.some(({ epoch, member: name, opened }) => epoch === attempted && opened && name !== host);
}

function isOwnReign({ durable }: StepContext, { attempted, host }: Poll): boolean {
  return durable.reigns.some((reign) => reign.epoch === attempted && reign.member === host);
}

/**
 * Whether the member has returned a nonce of this coordinator, so that no older reply can still change what it reports.
 */
function hasConfirmedReport({ live }: StepContext, name: MemberName): boolean {
  const host = live.hosts[name];
  return host !== undefined && host.issued.some(({ nonce }) => nonce === host.poll.nonce);
}

/** Whether the member is not being opened or fenced, and has seen no epoch or operation above the known ones. */
function isAtRest(ctx: StepContext, name: MemberName): boolean {
  const poll = ctx.live.hosts[name]?.poll;
  const known = buildVoucher(ctx.durable);
  if (!poll || !isSettled(ctx, name)) return false;
  return Math.max(poll.epochSeen, poll.attempted) <= known.epoch && poll.opSeen <= known.op;
}

/**
 * Whether a member is the primary of the reconstructed reign, or has released every epoch in which it began to open.
 */
function isSettled(ctx: StepContext, name: MemberName): boolean {
  const poll = ctx.live.hosts[name]?.poll;
  if (!poll?.server) return false;
  if (isLeaseHolder(ctx, poll)) return activePrimary(ctx) === name;
  const isClosed = poll.server.phase === "closed" || poll.server.phase === "observing";
  return isClosed && poll.released >= poll.attempted;
}

/** Reconstructs a reign from its primary's own report, so that a healthy primary keeps its lease. */
function rebuildReign(ctx: StepContext, poll: Poll): void {
  const { attempted: epoch, host: primary, server } = poll;
  const { phase, settings, op } = ctx.durable;
  if (phase.kind === "reigning" && phase.opened && phase.epoch === epoch && phase.primary === primary) return;
  fillReigns(ctx, epoch);
  markReignOpened(ctx, { epoch, member: primary, position: server?.position ?? null });
  const timeline = ctx.durable.reigns.find((reign) => reign.epoch === epoch)?.timeline ?? 0;
  setPhase(ctx, {
    kind: "reigning",
    epoch,
    primary,
    op,
    how: "promote",
    proof: "released",
    timeline,
    opened: true,
    isSuspected: false,
  });
  const serial = ctx.lease?.serial ?? 0;
  for (const { name, role, reason } of Object.values(ctx.durable.members)) {
    if (role === "primary" && name !== primary && !isSetByOperator(reason))
      setState(ctx, name, "shunned", { kind: "failed-over-to", to: primary });
  }
  setMember(ctx, primary, { role: "primary" });
  const { marginMs } = settings;
  const lease = { member: primary, epoch, marginMs, place: poll.place, serial, position: null, paddingBytes: 0 };
  restartExpiryWait(ctx, { ...lease, ...leaseReportedBy(poll, settings), grantedWallMs: ctx.live.wallMs });
}

/** Adds a row for every epoch up to `epoch` that this coordinator does not know. */
function fillReigns(ctx: StepContext, epoch: Epoch): void {
  const known = buildVoucher(ctx.durable);
  const rows: Reign[] = [];
  for (let next = ctx.durable.epoch + 1; next <= epoch; next += 1) {
    const isNewest = next === known.epoch;
    rows.push({
      epoch: next,
      member: "",
      parent: next - 1,
      proof: "restated",
      fork: null,
      timeline: isNewest ? known.timeline : 0,
      opened: false,
      mintedWallMs: isNewest ? known.mintedWallMs : 0,
    });
  }
  if (rows.length > 0) ctx.durable = { ...ctx.durable, epoch, reigns: [...ctx.durable.reigns, ...rows] };
}

/**
 * Marks a reign as opened. If its row is a placeholder or names another member, the fork and the parent are taken from
 * the timeline history of the member's log.
 */
function markReignOpened(
  ctx: StepContext,
  seen: { epoch: Epoch; member: MemberName; position: Position | null },
): void {
  const { epoch, member: name, position } = seen;
  const before = ctx.durable.reigns;
  const restated = (reign: Reign): Reign => {
    if (reign.epoch !== epoch) return reign;
    if (reign.proof !== "restated" && reign.member === name) {
      // A coordinator backup from before the promotion knows only the member's position at the election. The exact fork
      // point is therefore taken from the member's report.
      const isPromoted = !reign.opened && position !== null && position.timeline >= reign.timeline;
      return toOpenedReign(reign, isPromoted ? position : null);
    }
    const known = { ...reign, member: name, proof: "restated", opened: true } as const;
    if (!position) return known;
    const last = position.history.at(-1);
    const fork: Position | null = last
      ? {
          ...withoutLocalWrites(position),
          timeline: last.timeline,
          lsn: last.endLsn,
          history: position.history.slice(0, -1),
        }
      : null;
    const parent = before.findLast(
      (other) => other.epoch < epoch && position.history.some((end) => end.timeline === other.timeline),
    );
    return { ...known, parent: parent?.epoch ?? 0, fork, timeline: position.timeline };
  };
  ctx.durable = { ...ctx.durable, reigns: before.map(restated) };
}

/**
 * Reconstructs the phase, the members' states, the policy and the counters from the reports. `waived` are the members
 * that have not reported, and that an operator has declared dead.
 *
 * An automatic recovery that was under way begins again. Nobody knows any more whether a forgotten failover was
 * lossless, so the rebuild of its old primary reports lost writes. Spec: ID-9, STANDBY-5
 */
function rebuildFromMembers(ctx: StepContext, how: { waived: MemberName[]; mayStayAutomatic: boolean }): void {
  const { waived, mayStayAutomatic } = how;
  const known = buildVoucher(ctx.durable);
  const keptOut = Object.values(ctx.durable.members).filter(
    ({ reason, isKeptOut }) => isKeptOut ?? isSetByOperator(reason),
  );
  const primary = findReportedPrimary(ctx, waived);
  if (isStillWatched(ctx)) resumeWatch(ctx, known.epoch);
  else if (known.epoch > 0 && primary === null) vacate(ctx, known.epoch, waived);
  for (const name of Object.keys(ctx.durable.members))
    restoreMember(ctx, name, { holder: primary, aside: known.aside });
  for (const { name, replicator, reason } of Object.values(ctx.durable.members)) {
    if (known.stopped?.includes(name)) setMember(ctx, name, { replicator: "offline" });
    else if (replicator !== undefined && !isSetByOperator(reason)) setMember(ctx, name, { replicator: "starting" });
  }
  if (mayStayAutomatic) for (const { name } of keptOut) keepOut(ctx, name);
  if (primary !== null) fenceIfExcluded(ctx, primary);
  for (const name of waived)
    emit(ctx, { kind: "reign-ended", epoch: known.epoch, member: name, proof: "asserted", cause: "none" });
  const policyVersion = known.policyVersion + 1;
  const policy = known.policy === "automatic" && !mayStayAutomatic ? "manual" : known.policy;
  const { electorate, syncVersion } = ctx.durable;
  ctx.durable = {
    ...ctx.durable,
    restoration: policy === "automatic" ? null : { kind: "unconfirmed" },
    policy,
    policyVersion,
    // The forgotten policy may have been MAINTENANCE. So a member's lease does not expire until it has confirmed the
    // new policy.
    endlessBelow: policyVersion,
    // The primary may have its list from another coordinator, under a version that this one has used for a different
    // list. It may then be writing without the promise of a member that is listed here. Spec: ALONE-6
    electorate: {
      ...electorate,
      version: Math.max(electorate.version, known.electorateVersion) + 1,
      ...(primary !== null && { unconfirmed: electorate.members }),
    },
    syncVersion: Math.max(syncVersion, known.syncVersion),
    ...durabilityFromMembers(ctx, known),
  };
  // It is not known which members had caught up. The default must not fall back to `degrade` for that. Spec: SYNC-16
  if (hasDefaultDurability(ctx) && ctx.durable.syncPolicy.onLoss === "block")
    for (const name of Object.keys(ctx.durable.members)) setMember(ctx, name, { hasCaughtUp: true });
  raisePhaseOp(ctx);
  const { epoch, op, phase } = ctx.durable;
  if (phase.kind === "reigning" || phase.kind === "deposing") assumeWorstCaseSet(ctx, phase);
  // The old primary gets the assumed sync set in the newest epoch, even if it was last writable in an earlier one. If
  // an operator has declared the newest primary dead, an older primary's log cannot prove that the newest commits are
  // safe.
  if (phase.kind === "vacant") {
    const isNewest = lastWritableEpoch(ctx, phase.deposed) >= known.epoch;
    assumeWorstCaseSet(ctx, {
      epoch: isNewest ? lastWritableEpoch(ctx, phase.deposed) : known.epoch,
      primary: phase.deposed,
    });
  }
  const aside = known.aside.map((entry) => entry.member);
  emit(ctx, { kind: "coordinator-restated", epoch, op, primary: activePrimary(ctx), policy, aside, waived });
}

/**
 * Gives the phase the highest operation number, because members refuse commands with a lower number than they have
 * seen. Spec: POLICY-7
 */
function raisePhaseOp(ctx: StepContext): void {
  const { phase, op } = ctx.durable;
  if (phase.kind === "reigning" || phase.kind === "deposing") ctx.durable = { ...ctx.durable, phase: { ...phase, op } };
}

/**
 * Restores the durability from the newest voucher. The sync sets themselves are lost (see `assumeWorstCaseSet`). Spec: SYNC-9
 */
function durabilityFromMembers(
  { durable: { durability, syncPolicy } }: StepContext,
  { sync }: Voucher,
): Pick<DurableState, "durability" | "syncPolicy"> {
  if (sync === "unknown") return { durability, syncPolicy };
  return sync === null ? { durability: "async", syncPolicy } : { durability: "sync", syncPolicy: sync };
}

/**
 * Returns the member that reports itself as the newest epoch's primary. Returns null if none does, or if an operator
 * has declared that member dead (`waived`).
 */
function findReportedPrimary(ctx: StepContext, waived: readonly MemberName[]): MemberName | null {
  const primary = activePrimary(ctx);
  if (primary !== null && waived.includes(primary)) return null;
  const poll = primary === null ? undefined : ctx.live.hosts[primary]?.poll;
  return poll && isLeaseHolder(ctx, poll) ? primary : null;
}

/**
 * Whether the dataservice is still only watched: no agent manages its server, even if an adoption has used up an epoch.
 * Spec: TRIAL-5
 */
function isStillWatched({ durable, live }: StepContext): boolean {
  const isUntouched = (name: MemberName) => (live.hosts[name]?.poll.server?.phase ?? "observing") === "observing";
  return (
    durable.watch !== undefined &&
    activePrimary({ durable, live, lease: null }) === null &&
    Object.keys(durable.members).every(isUntouched)
  );
}

function resumeWatch(ctx: StepContext, epoch: Epoch): void {
  fillReigns(ctx, epoch);
  ctx.durable = { ...ctx.durable, syncSets: [] };
  setPhase(ctx, { kind: "founding", primary: lastPrimary(ctx), isForced: false });
}

/** Moves to the phase `vacant`. The member that was writable last counts as the old primary. */
function vacate(ctx: StepContext, epoch: Epoch, waived: MemberName[]): void {
  fillReigns(ctx, epoch);
  const polls = Object.keys(ctx.durable.members).flatMap((name) => ctx.live.hosts[name]?.poll ?? []);
  const last = polls
    .filter(({ host, ownEpoch }) => ownEpoch > 0 && !identity(ctx, host).isStray)
    .toSorted((a, b) => b.ownEpoch - a.ownEpoch || (a.host < b.host ? -1 : 1))[0];
  if (last) markReignOpened(ctx, { epoch: last.ownEpoch, member: last.host, position: last.server?.position ?? null });
  const deposed = last?.host ?? lastPrimary(ctx);
  // An operator must choose the next primary if a member has not reported (it may have more log), if a log has
  // diverged, or if no member was writable in the newest epoch. That includes the case that no member was ever opened,
  // because a server may then still be running unmanaged. Spec: ID-9, STANDBY-5
  const isOlder = !last || last.ownEpoch < epoch;
  const mustAsk = waived.length > 0 || isOlder || polls.some(({ host }) => identity(ctx, host).isStray);
  const code = mustAsk ? "coordinator-restored" : "not-automatic";
  const proof = waived.length > 0 ? "asserted" : "released";
  const op = nextOp(ctx);
  setPhase(ctx, { kind: "vacant", epoch, deposed, op, proof, cause: "lease-lost", code, welcomed: null });
}

function lastWritableEpoch({ live }: StepContext, name: MemberName): Epoch {
  return live.hosts[name]?.poll.ownEpoch ?? 0;
}

/**
 * Shuns an old primary on which an operator had run `fail`, and excludes it from automatic recovery. Vouchers stop
 * listing it as excluded once it has a successor, but no operator has brought it back since. Spec: REBUILD-1
 */
function keepOut(ctx: StepContext, name: MemberName): void {
  const to = lastPrimary(ctx);
  if (name === to || isSetByOperator(member(ctx, name).reason)) return;
  setState(ctx, name, "shunned", { kind: "failed-over-to", to });
  setMember(ctx, name, { isKeptOut: true });
}

/**
 * Fences the primary if an operator has failed or shunned it since the backup from which the coordinator was restored.
 */
function fenceIfExcluded(ctx: StepContext, primary: MemberName): void {
  const { reason } = member(ctx, primary);
  const { epoch } = ctx.durable;
  if (!isSetByOperator(reason)) return;
  const cause = reason.kind === "manually-failed" ? "operator-failed" : "operator-shunned";
  fencePrimary(ctx, { epoch, primary }, cause);
}

function restoreMember(
  ctx: StepContext,
  name: MemberName,
  { holder, aside }: { holder: MemberName | null; aside: Exclusion[] },
): void {
  const { phase } = ctx.durable;
  const { role, reason } = member(ctx, name);
  const exclusion = aside.find((entry) => entry.member === name)?.as;
  const isPrimary = name === holder || (phase.kind === "vacant" && phase.deposed === name);
  if (isPrimary && role !== "primary") setMember(ctx, name, { role: "primary" });
  if (exclusion)
    return setState(ctx, name, exclusion === "manually-failed" ? "failed" : "shunned", { kind: exclusion });
  if (phase.kind === "founding") return;
  // The newest voucher does not exclude this member, so an operator has lifted the exclusion since the backup.
  if (isSetByOperator(reason)) setState(ctx, name, "offline", { kind: "none" });
  if (name === holder) return setState(ctx, name, "online", { kind: "none" });
  if (isPrimary) return setState(ctx, name, "shunned", { kind: "failsafe-shun" });
  if (holder !== null && streamsFrom(ctx, name, holder)) {
    setMember(ctx, name, { role: "replica" });
    return setState(ctx, name, "online", { kind: "none" });
  }
  const to = holder ?? (phase.kind === "vacant" ? phase.deposed : null);
  if (role === "primary" && to !== null) setState(ctx, name, "shunned", { kind: "failed-over-to", to });
}
