/**
 * A coordinator whose storage was restored to an earlier state, and how it recovers.
 *
 *   (a voucher is ahead) -> reporting -> unconfirmed -> (an operator sets the policy)
 *
 * While members report, the coordinator decides nothing, but extends the lease of the primary that is proved to be the
 * newest. Then it rebuilds its state from their reports: numbers above all vouchers, the current reign or no primary
 * after the last one, and the members that operators had excluded. MAINTENANCE stays; any other policy becomes MANUAL,
 * because an operator's last decision may be lost, and nothing automatic may undo it (Spec: G4). AUTOMATIC stays only
 * at one of a pair whose copy has every request that the vouchers know.
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Position, withoutOwn } from "../../../domain/position.ts";
import { type Epoch, type Reign, seenOpen } from "../../../domain/reign.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import { isInForce } from "../../../domain/standby.ts";
import type { Exclusion, Voucher } from "../../../domain/voucher.ts";
import { type Answer, refused, setAtOnce } from "../responses.ts";
import { isHeard, livingPrimary, recordReports, streamsFrom } from "../datasources.ts";
import { adoptNewerVersion } from "../lease/electorate.ts";
import { restartExpiryWait } from "../lease/lease.ts";
import type { DurableState, LiveHost } from "../state.ts";
import {
  hasEveryRequest,
  isBeyond,
  isHolder,
  isOfAnother,
  isRestoring,
  lastVouchedFor,
  leaseReportedBy,
  merged,
  voucherOf,
  withLearnt,
} from "../voucher.ts";
import { forgetSets } from "../durability/sync-sets.ts";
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
} from "../context.ts";

/** Takes in a poll's voucher, and rebuilds the reign of a primary whose lease must continue. */
export function noteVoucher(ctx: StepContext, poll: Poll, voucher: Voucher | null): void {
  if (voucher && isOfLateRouter(ctx, poll, voucher)) return;
  if (voucher && isOfLateMember(ctx, voucher)) return passVersion(ctx, voucher);
  if (voucher && isBeyond(ctx.durable, voucher)) learn(ctx, poll, voucher);
  if (!isRestoring(ctx) || !isHolder(ctx, poll) || isOpenedByAnother(ctx, poll)) return;
  // The agent's claim alone is not enough: a voucher or this coordinator's own table must know the epoch.
  if (poll.attempted <= (voucher?.epoch ?? 0) || isOwnReign(ctx, poll)) rebuildReign(ctx, poll);
}

/**
 * Rebuilds the state when every member has reported and none is between two epochs. Returns whether it did, so that the
 * coordinator may decide again.
 * Spec: ID-9
 */
export function restoreFromMembers(ctx: StepContext): boolean {
  recordReports(ctx);
  adoptNewerVersion(ctx);
  const names = Object.keys(ctx.durable.members);
  const haveAll = names.every((name) => hasReported(ctx, name) && isAtRest(ctx, name)) && strangers(ctx).length === 0;
  if (haveAll) rebuildFromMembers(ctx, { waived: [], mayStayAutomatic: hasEveryRequest(ctx.durable) });
  return haveAll;
}

/** Members that others replicate from, and that this storage does not know: they were added after the copy was made. */
function strangers({ durable, live }: StepContext): MemberName[] {
  const upstreams = Object.values(live.hosts).flatMap(({ poll }) => {
    const receiver = poll.server?.receiver;
    return receiver && "upstream" in receiver && receiver.upstream !== null ? [receiver.upstream] : [];
  });
  return [...new Set(upstreams)].filter((name) => !Object.hasOwn(durable.members, name));
}

/** An operator says that this storage is old, or, while the coordinator waits for reports, that no more will come. */
export function coordinatorRestored(ctx: StepContext, { force, tell }: { force: boolean; tell: () => void }): Answer {
  const { durable, live } = ctx;
  if (!isRestoring(ctx)) {
    tell();
    return setAtOnce(ctx, "coordinator-restored", () => beginReporting(ctx));
  }
  const silent = Object.keys(durable.members).filter((name) => !hasReported(ctx, name) || !isHeard(ctx, name));
  if (!force) {
    return refused(
      "needs-force",
      `'${durable.dataservice}' waits for ${[...silent, ...strangers(ctx)].join(", ") || "members that are being opened or fenced"}: start their agents, or \`set force true\` to vouch that their servers are dead`,
    );
  }
  const waitMs = expiryWaitMs(ctx.lease ?? durable.settings, durable.settings) - live.at;
  const unsettled = Object.keys(durable.members).filter((name) => !silent.includes(name) && !isSettled(ctx, name));
  if (waitMs > 0 || unsettled.length > 0) {
    const why =
      unsettled.length > 0 ? `${unsettled.join(", ")} is being opened or fenced` : "leases may still be valid";
    return refused("coordinator-restoring", `${why}: try again in ${Math.max(1, Math.ceil(waitMs / 1_000))} s`);
  }
  tell();
  return setAtOnce(ctx, "coordinator-restored", () => {
    for (const name of Object.keys(durable.members)) believe(ctx, name);
    rebuildFromMembers(ctx, { waived: silent, mayStayAutomatic: false });
  });
}

/** What the old coordinator has told a router after a confirmed takeover, or during a standby's, concerns nobody. Spec: ONE-5 */
function isOfLateRouter({ durable: { installation, pair } }: StepContext, { server }: Poll, voucher: Voucher): boolean {
  const isAwaitingMembers = installation.standing === "unconfirmed" && isInForce(pair);
  return (
    server === null &&
    (installation.standing === "confirmed" || isAwaitingMembers) &&
    voucher.installation < installation.number
  );
}

/**
 * Whether the old coordinator has answered a member after the takeover, without any new order. That happens when both return
 * from an outage, and meet each other first. Spec: ONE-5
 */
function isOfLateMember({ durable }: StepContext, { installation, version, epoch, op, syncVersion }: Voucher): boolean {
  const left = durable.installation.past.find(({ number }) => number === installation);
  if (durable.installation.standing !== "confirmed" || isRestoring({ durable }) || !left?.orders) return false;
  return (
    version > left.version &&
    epoch <= left.orders.epoch &&
    op <= left.orders.op &&
    syncVersion <= left.orders.syncVersion
  );
}

/** A host takes the policy and a new voucher only from a higher version than it has. */
function passVersion(ctx: StepContext, { version }: Voucher): void {
  const { durable } = ctx;
  if (version >= durable.version) ctx.durable = { ...durable, version };
}

function learn(ctx: StepContext, { host }: Poll, voucher: Voucher): void {
  const { epoch: epochSeen, op: opSeen, version } = voucher;
  emitOnce(ctx, { kind: "coordinator-behind-members", host, epochSeen, opSeen, version });
  if (isOfAnother(ctx.durable, voucher) && Object.hasOwn(ctx.durable.members, host))
    markForReclone(ctx, host, voucher.epoch);
  if (!isRestoring(ctx)) beginReporting(ctx);
  raise(ctx, voucher);
  ctx.durable = withLearnt(ctx.durable, voucher);
}

export function markForReclone(ctx: StepContext, name: MemberName, epoch: Epoch): void {
  if (identity(ctx, name).isStray) return;
  setIdentity(ctx, name, { isStray: true });
  emit(ctx, { kind: "member-strayed", member: name, epoch });
}

/** Drops the operation under way: the members have continued without this coordinator. */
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
  // A report counts only if its member has heard this coordinator since. Until then an earlier reply may reach it.
  const hosts = Object.entries(ctx.live.hosts).map(([name, host]): [string, LiveHost] => [
    name,
    { ...host, issued: [] },
  ]);
  ctx.live = { ...ctx.live, hosts: Object.fromEntries(hosts) };
}

function raise(ctx: StepContext, voucher: Voucher): void {
  const { restoration } = ctx.durable;
  if (restoration?.kind !== "reporting") return;
  const known = merged(restoration.known, voucher);
  ctx.durable = {
    ...ctx.durable,
    version: Math.max(ctx.durable.version, voucher.version),
    op: Math.max(ctx.durable.op, known.op),
    restoration: { ...restoration, known },
  };
}

/** No dataservice gets further than this between a backup and its restore. Each epoch adds a row to the reign table. */
const MAX_EPOCHS_FORGOTTEN = 10_000;
const MAX_FORGOTTEN = 2 ** 32;

/**
 * Accepts the numbers that a member claims without a voucher, within reason. Only an operator's force makes them count.
 * Spec: ID-12
 */
function believe(ctx: StepContext, name: MemberName): void {
  const poll = ctx.live.hosts[name]?.poll;
  if (!poll || !hasReported(ctx, name)) return;
  const epoch = Math.max(poll.epochSeen, poll.attempted, poll.ownEpoch, poll.released);
  const own = voucherOf(ctx.durable);
  const isLie =
    epoch > own.epoch + MAX_EPOCHS_FORGOTTEN ||
    Math.max(poll.version - own.version, poll.opSeen - own.op) > MAX_FORGOTTEN ||
    Math.max(poll.policyVersion - own.policyVersion, poll.electorateVersion - own.electorateVersion) > MAX_FORGOTTEN;
  if (isLie) return;
  const { version, opSeen: op, policyVersion, electorateVersion } = poll;
  const claim = { ...own, version, op, policyVersion, electorateVersion };
  raise(ctx, { ...claim, epoch, mintedWallMs: 0 });
}

/**
 * Whether two histories have used the number of this epoch twice, and both opened it. The table names one of the two
 * members, and only that one gets a lease.
 */
function isOpenedByAnother({ durable }: StepContext, { attempted, host }: Poll): boolean {
  return durable.reigns.some(({ epoch, member: name, opened }) => epoch === attempted && opened && name !== host);
}

function isOwnReign({ durable }: StepContext, { attempted, host }: Poll): boolean {
  return durable.reigns.some((reign) => reign.epoch === attempted && reign.member === host);
}

/** Whether a member has polled since it heard this coordinator, so that no earlier reply can still reach it. */
function hasReported({ live }: StepContext, name: MemberName): boolean {
  const host = live.hosts[name];
  return host !== undefined && host.issued.some(({ nonce }) => nonce === host.poll.nonce);
}

/** Whether a member is settled, and claims no number above those that are known. */
function isAtRest(ctx: StepContext, name: MemberName): boolean {
  const poll = ctx.live.hosts[name]?.poll;
  const known = voucherOf(ctx.durable);
  if (!poll || !isSettled(ctx, name)) return false;
  return Math.max(poll.epochSeen, poll.attempted) <= known.epoch && poll.opSeen <= known.op;
}

/** Whether a member is the primary of the rebuilt reign, or has released every epoch that it attempted. */
function isSettled(ctx: StepContext, name: MemberName): boolean {
  const poll = ctx.live.hosts[name]?.poll;
  if (!poll?.server) return false;
  if (isHolder(ctx, poll)) return livingPrimary(ctx) === name;
  const isShut = poll.server.phase === "closed" || poll.server.phase === "observing";
  return isShut && poll.released >= poll.attempted;
}

/** Rebuilds a reign from its primary's own report, so that its lease continues, whatever was forgotten. */
function rebuildReign(ctx: StepContext, poll: Poll): void {
  const { attempted: epoch, host: primary, server } = poll;
  const { phase, settings, op } = ctx.durable;
  if (phase.kind === "reigning" && phase.opened && phase.epoch === epoch && phase.primary === primary) return;
  fillReigns(ctx, epoch);
  noteOpened(ctx, { epoch, member: primary, position: server?.position ?? null });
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
  const known = voucherOf(ctx.durable);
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
 * Marks a reign as opened. If its row was lost, or is of another history that had given the epoch to another member,
 * the history of its member's log shows the fork and the parent.
 */
function noteOpened(ctx: StepContext, seen: { epoch: Epoch; member: MemberName; position: Position | null }): void {
  const { epoch, member: name, position } = seen;
  const before = ctx.durable.reigns;
  const restated = (reign: Reign): Reign => {
    if (reign.epoch !== epoch) return reign;
    if (reign.proof !== "restated" && reign.member === name) {
      // A copy from before the opening has only the position that the member was elected with.
      const isPromoted = !reign.opened && position !== null && position.timeline >= reign.timeline;
      return seenOpen(reign, isPromoted ? position : null);
    }
    const known = { ...reign, member: name, proof: "restated", opened: true } as const;
    if (!position) return known;
    const last = position.history.at(-1);
    const fork: Position | null = last
      ? { ...withoutOwn(position), timeline: last.timeline, lsn: last.endLsn, history: position.history.slice(0, -1) }
      : null;
    const parent = before.findLast(
      (other) => other.epoch < epoch && position.history.some((end) => end.timeline === other.timeline),
    );
    return { ...known, parent: parent?.epoch ?? 0, fork, timeline: position.timeline };
  };
  ctx.durable = { ...ctx.durable, reigns: before.map(restated) };
}

/** Rebuilds everything that can be known. Spec: ID-9, STANDBY-5 */
function rebuildFromMembers(ctx: StepContext, how: { waived: MemberName[]; mayStayAutomatic: boolean }): void {
  const { waived, mayStayAutomatic } = how;
  const known = voucherOf(ctx.durable);
  const keptOut = Object.values(ctx.durable.members).filter(
    ({ reason, isKeptOut }) => isKeptOut ?? isSetByOperator(reason),
  );
  const holder = holderFromMembers(ctx, waived);
  if (isStillWatched(ctx)) resumeWatch(ctx, known.epoch);
  else if (known.epoch > 0 && holder === null) vacate(ctx, known.epoch, waived);
  for (const name of Object.keys(ctx.durable.members)) restoreMember(ctx, name, { holder, aside: known.aside });
  for (const { name, replicator, reason } of Object.values(ctx.durable.members)) {
    if (known.stopped?.includes(name)) setMember(ctx, name, { replicator: "offline" });
    else if (replicator !== undefined && !isSetByOperator(reason)) setMember(ctx, name, { replicator: "starting" });
  }
  if (mayStayAutomatic) for (const { name } of keptOut) keepOut(ctx, name);
  if (holder !== null) demoteByOperator(ctx, holder);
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
    // The lost policy may be MAINTENANCE: until a member confirms the new one, its lease has no end.
    endlessBelow: policyVersion,
    electorate: { ...electorate, version: Math.max(electorate.version, known.electorateVersion) + 1 },
    syncVersion: Math.max(syncVersion, known.syncVersion),
    ...durabilityFromMembers(ctx, known),
  };
  raisePhaseOp(ctx);
  const { epoch, op, phase } = ctx.durable;
  if (phase.kind === "reigning" || phase.kind === "deposing") forgetSets(ctx, phase);
  // If the newest writer was given up, no older log answers for what it acknowledged.
  if (phase.kind === "vacant") {
    const isNewest = lastWritten(ctx, phase.deposed) >= known.epoch;
    forgetSets(ctx, { epoch: isNewest ? lastWritten(ctx, phase.deposed) : known.epoch, primary: phase.deposed });
  }
  const aside = known.aside.map((entry) => entry.member);
  emit(ctx, { kind: "coordinator-restated", epoch, op, primary: livingPrimary(ctx), policy, aside, waived });
}

/**
 * Members have obeyed the number of an operation that is forgotten. No command may carry a lower one.
 * Spec: POLICY-7
 */
function raisePhaseOp(ctx: StepContext): void {
  const { phase, op } = ctx.durable;
  if (phase.kind === "reigning" || phase.kind === "deposing") ctx.durable = { ...ctx.durable, phase: { ...phase, op } };
}

/** The durability that was promised last. Which sync sets were in force is not known (`forgetSets`). Spec: SYNC-9 */
function durabilityFromMembers(
  { durable: { durability, syncPolicy } }: StepContext,
  { sync }: Voucher,
): Pick<DurableState, "durability" | "syncPolicy"> {
  if (sync === "unknown") return { durability, syncPolicy };
  return sync === null ? { durability: "async", syncPolicy } : { durability: "sync", syncPolicy: sync };
}

/** The primary of the newest epoch, by its own report; null if there is none, or an operator has given it up. */
function holderFromMembers(ctx: StepContext, waived: readonly MemberName[]): MemberName | null {
  const primary = livingPrimary(ctx);
  if (primary !== null && waived.includes(primary)) return null;
  const poll = primary === null ? undefined : ctx.live.hosts[primary]?.poll;
  return poll && isHolder(ctx, poll) ? primary : null;
}

/** Whether no agent has taken a server over, although an adoption may have used an epoch. Spec: TRIAL-5 */
function isStillWatched({ durable, live }: StepContext): boolean {
  const isUntouched = (name: MemberName) => (live.hosts[name]?.poll.server?.phase ?? "observing") === "observing";
  return (
    durable.watch !== undefined &&
    livingPrimary({ durable, live, lease: null }) === null &&
    Object.keys(durable.members).every(isUntouched)
  );
}

function resumeWatch(ctx: StepContext, epoch: Epoch): void {
  fillReigns(ctx, epoch);
  ctx.durable = { ...ctx.durable, syncSets: [] };
  setPhase(ctx, { kind: "founding", primary: subjectOf(ctx), isForced: false });
}

/** Records that no member reigns. The member that wrote last counts as the last primary. */
function vacate(ctx: StepContext, epoch: Epoch, waived: MemberName[]): void {
  fillReigns(ctx, epoch);
  const polls = Object.keys(ctx.durable.members).flatMap((name) => ctx.live.hosts[name]?.poll ?? []);
  const last = polls
    .filter(({ host, ownEpoch }) => ownEpoch > 0 && !identity(ctx, host).isStray)
    .toSorted((a, b) => b.ownEpoch - a.ownEpoch || (a.host < b.host ? -1 : 1))[0];
  if (last) noteOpened(ctx, { epoch: last.ownEpoch, member: last.host, position: last.server?.position ?? null });
  const deposed = last?.host ?? subjectOf(ctx);
  // An operator decides who comes next if a member was not heard (it may have more log), if a log has strayed, if no
  // member remembers the newest epoch, or if none has ever written: a server may then still belong to its owner.
  const isOlder = !last || last.ownEpoch < epoch;
  const mustAsk = waived.length > 0 || isOlder || polls.some(({ host }) => identity(ctx, host).isStray);
  const code = mustAsk ? "coordinator-restored" : "not-automatic";
  const proof = waived.length > 0 ? "asserted" : "released";
  const op = nextOp(ctx);
  setPhase(ctx, { kind: "vacant", epoch, deposed, op, proof, cause: "lease-lost", code, welcomed: null });
}

function lastWritten({ live }: StepContext, name: MemberName): Epoch {
  return live.hosts[name]?.poll.ownEpoch ?? 0;
}

/** The member that the phase is about. */
function subjectOf({ durable: { phase } }: StepContext): MemberName {
  return phase.kind === "collecting" || phase.kind === "vacant" ? phase.deposed : phase.primary;
}

/** A primary that an operator has failed is in no voucher once it is replaced. No request has taken it in since. Spec: REBUILD-1 */
function keepOut(ctx: StepContext, name: MemberName): void {
  const to = subjectOf(ctx);
  if (name === to || isSetByOperator(member(ctx, name).reason)) return;
  setState(ctx, name, "shunned", { kind: "failed-over-to", to });
  setMember(ctx, name, { isKeptOut: true });
}

/** Deposes a primary that an operator had failed or shunned before the storage was restored. */
function demoteByOperator(ctx: StepContext, primary: MemberName): void {
  const { reason } = member(ctx, primary);
  const { epoch } = ctx.durable;
  if (!isSetByOperator(reason)) return;
  const cause = reason.kind === "manually-failed" ? "operator-failed" : "operator-shunned";
  const op = nextOp(ctx);
  emit(ctx, { kind: "primary-fencing", op, epoch, member: primary, cause });
  setPhase(ctx, { kind: "deposing", epoch, primary, op, cause });
}

function restoreMember(
  ctx: StepContext,
  name: MemberName,
  { holder, aside }: { holder: MemberName | null; aside: Exclusion[] },
): void {
  const { phase } = ctx.durable;
  const { role, reason } = member(ctx, name);
  const word = aside.find((entry) => entry.member === name)?.as;
  const isFirst = name === holder || (phase.kind === "vacant" && phase.deposed === name);
  if (isFirst && role !== "primary") setMember(ctx, name, { role: "primary" });
  if (word) return setState(ctx, name, word === "manually-failed" ? "failed" : "shunned", { kind: word });
  if (phase.kind === "founding") return;
  // The newest voucher does not exclude this member: an operator has lifted that since.
  if (isSetByOperator(reason)) setState(ctx, name, "offline", { kind: "none" });
  if (name === holder) return setState(ctx, name, "online", { kind: "none" });
  if (isFirst) return setState(ctx, name, "shunned", { kind: "failsafe-shun" });
  if (holder !== null && streamsFrom(ctx, name, holder)) {
    setMember(ctx, name, { role: "replica" });
    return setState(ctx, name, "online", { kind: "none" });
  }
  const to = holder ?? (phase.kind === "vacant" ? phase.deposed : null);
  if (role === "primary" && to !== null) setState(ctx, name, "shunned", { kind: "failed-over-to", to });
}
