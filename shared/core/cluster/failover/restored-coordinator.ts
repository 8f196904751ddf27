/**
 * A coordinator whose storage was restored to an earlier state, and how it recovers.
 *
 *   (a voucher is ahead) -> reporting -> unconfirmed -> (an operator sets the policy)
 *
 * While members report, the coordinator decides nothing, but extends the lease of the primary that is proved to be the
 * newest. Then it rebuilds its state from their reports: numbers above all vouchers, the current reign or no primary
 * after the last one, and the members that operators had excluded. MAINTENANCE stays; any other policy becomes MANUAL,
 * because an operator's last decision may be lost, and nothing automatic may undo it (Spec: G4).
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import { type Poll, paddingOf } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Position, withoutOwn } from "../../../domain/position.ts";
import { type Epoch, type Reign, seenOpen } from "../../../domain/reign.ts";
import { expiryWaitMs, MOST_PROMISE_MS } from "../../../domain/settings.ts";
import type { Exclusion, Voucher } from "../../../domain/voucher.ts";
import { type Answer, refused, setAtOnce } from "../responses.ts";
import { isHeard, livingPrimary, recordReports, streamsFrom } from "../datasources.ts";
import { adoptNewerVersion } from "../lease/electorate.ts";
import { restartExpiryWait } from "../lease/lease.ts";
import type { DurableState, LiveHost } from "../state.ts";
import {
  isBeyond,
  isHolder,
  isOfAnother,
  isRestoring,
  lastVouchedFor,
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

/** Takes in a poll's voucher, and rebuilds the reign of a primary whose lease must go on. */
export function noteVoucher(work: StepContext, poll: Poll, voucher: Voucher | null): void {
  if (voucher && isOfLateRouter(work, poll, voucher)) return;
  if (voucher && isBeyond(work.durable, voucher)) learn(work, poll, voucher);
  if (!isRestoring(work) || !isHolder(work, poll) || isOpenedByAnother(work, poll)) return;
  // The agent's claim alone is not enough: a voucher or this coordinator's own table must know the epoch.
  if (poll.attempted <= (voucher?.epoch ?? 0) || isOwnReign(work, poll)) rebuildReign(work, poll);
}

/**
 * Rebuilds the state when every member has reported and none is between two epochs. Returns whether it did, so that the
 * coordinator may decide again.
 * Spec: ID-9
 */
export function restoreFromMembers(work: StepContext): boolean {
  recordReports(work);
  adoptNewerVersion(work);
  const names = Object.keys(work.durable.members);
  const haveAll =
    names.every((name) => hasReported(work, name) && isAtRest(work, name)) && strangers(work).length === 0;
  if (haveAll) rebuildFromMembers(work, []);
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
export function coordinatorRestored(work: StepContext, { force, tell }: { force: boolean; tell: () => void }): Answer {
  const { durable, live } = work;
  if (!isRestoring(work)) {
    tell();
    return setAtOnce(work, "coordinator-restored", () => beginReporting(work));
  }
  const silent = Object.keys(durable.members).filter((name) => !hasReported(work, name) || !isHeard(work, name));
  if (!force) {
    return refused(
      "needs-force",
      `'${durable.dataservice}' waits for ${[...silent, ...strangers(work)].join(", ") || "members that are being opened or fenced"}: start their agents, or \`set force true\` to vouch that their servers are dead`,
    );
  }
  const waitMs = expiryWaitMs(work.lease ?? durable.settings, durable.settings) - live.at;
  const unsettled = Object.keys(durable.members).filter((name) => !silent.includes(name) && !isSettled(work, name));
  if (waitMs > 0 || unsettled.length > 0) {
    const why = unsettled.length > 0 ? `${unsettled.join(", ")} is being opened or fenced` : "leases may still run";
    return refused("coordinator-restoring", `${why}: try again in ${Math.max(1, Math.ceil(waitMs / 1_000))} s`);
  }
  tell();
  return setAtOnce(work, "coordinator-restored", () => {
    for (const name of Object.keys(durable.members)) believe(work, name);
    rebuildFromMembers(work, silent);
  });
}

/** What the old coordinator has told a router after a confirmed takeover concerns nobody. Spec: ONE-5 */
function isOfLateRouter({ durable: { installation } }: StepContext, { server }: Poll, voucher: Voucher): boolean {
  return server === null && installation.standing === "confirmed" && voucher.installation < installation.number;
}

function learn(work: StepContext, { host }: Poll, voucher: Voucher): void {
  const { epoch: epochSeen, op: opSeen, version } = voucher;
  emitOnce(work, { kind: "coordinator-behind-members", host, epochSeen, opSeen, version });
  if (isOfAnother(work.durable, voucher) && Object.hasOwn(work.durable.members, host))
    markForReclone(work, host, voucher.epoch);
  if (!isRestoring(work)) beginReporting(work);
  raise(work, voucher);
  work.durable = withLearnt(work.durable, voucher);
}

function markForReclone(work: StepContext, name: MemberName, epoch: Epoch): void {
  if (identity(work, name).isStray) return;
  setIdentity(work, name, { isStray: true });
  emit(work, { kind: "member-strayed", member: name, epoch });
}

/** Drops the operation under way: the members have gone on without this coordinator. */
function beginReporting(work: StepContext): void {
  const known = lastVouchedFor(work.durable);
  endOperation(work, "coordinator-restored");
  work.durable = {
    ...work.durable,
    plan: null,
    durabilityChange: null,
    commands: {},
    restoration: { kind: "reporting", ownVersion: known.version, known },
  };
  // A report counts only if its member has heard this coordinator since. Until then an earlier reply may reach it.
  const hosts = Object.entries(work.live.hosts).map(([name, host]): [string, LiveHost] => [
    name,
    { ...host, issued: [] },
  ]);
  work.live = { ...work.live, hosts: Object.fromEntries(hosts) };
}

function raise(work: StepContext, voucher: Voucher): void {
  const { restoration } = work.durable;
  if (restoration?.kind !== "reporting") return;
  const known = merged(restoration.known, voucher);
  work.durable = {
    ...work.durable,
    version: Math.max(work.durable.version, voucher.version),
    op: Math.max(work.durable.op, known.op),
    restoration: { ...restoration, known },
  };
}

/** No dataservice gets further than this between a backup and its restore. Each epoch adds a row to the reign table. */
const MOST_EPOCHS_FORGOTTEN = 10_000;
const MOST_FORGOTTEN = 2 ** 32;

/**
 * Accepts the numbers that a member claims without a voucher, within reason. Only an operator's force makes them count.
 * Spec: ID-12
 */
function believe(work: StepContext, name: MemberName): void {
  const poll = work.live.hosts[name]?.poll;
  if (!poll || !hasReported(work, name)) return;
  const epoch = Math.max(poll.epochSeen, poll.attempted, poll.ownEpoch, poll.released);
  const own = voucherOf(work.durable);
  const isLie =
    epoch > own.epoch + MOST_EPOCHS_FORGOTTEN ||
    Math.max(poll.version - own.version, poll.opSeen - own.op) > MOST_FORGOTTEN ||
    Math.max(poll.policyVersion - own.policyVersion, poll.electorateVersion - own.electorateVersion) > MOST_FORGOTTEN;
  if (isLie) return;
  const { version, opSeen: op, policyVersion, electorateVersion } = poll;
  const claim = { ...own, version, op, policyVersion, electorateVersion };
  raise(work, { ...claim, epoch, mintedWallMs: 0 });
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
function isAtRest(work: StepContext, name: MemberName): boolean {
  const poll = work.live.hosts[name]?.poll;
  const known = voucherOf(work.durable);
  if (!poll || !isSettled(work, name)) return false;
  return Math.max(poll.epochSeen, poll.attempted) <= known.epoch && poll.opSeen <= known.op;
}

/** Whether a member is the primary of the rebuilt reign, or has released every epoch that it attempted. */
function isSettled(work: StepContext, name: MemberName): boolean {
  const poll = work.live.hosts[name]?.poll;
  if (!poll?.server) return false;
  if (isHolder(work, poll)) return livingPrimary(work) === name;
  const isShut = poll.server.phase === "closed" || poll.server.phase === "observing";
  return isShut && poll.released >= poll.attempted;
}

/** Rebuilds a reign from its primary's own report, so that its lease goes on, whatever was forgotten. */
function rebuildReign(work: StepContext, poll: Poll): void {
  const { attempted: epoch, host: primary, server } = poll;
  const { phase, settings, op } = work.durable;
  if (phase.kind === "reigning" && phase.opened && phase.epoch === epoch && phase.primary === primary) return;
  fillReigns(work, epoch);
  noteOpened(work, { epoch, member: primary, position: server?.position ?? null });
  const timeline = work.durable.reigns.find((reign) => reign.epoch === epoch)?.timeline ?? 0;
  setPhase(work, {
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
  // Leases may have been longer in the time that was lost.
  const ttlMs = Math.max(settings.ttlMs, Math.min(Math.ceil(poll.leaseRemainingMs ?? 0), MOST_PROMISE_MS));
  const fenceMs = Math.max(settings.fenceMs, poll.fenceMs);
  const serial = work.lease?.serial ?? 0;
  for (const { name, role, reason } of Object.values(work.durable.members)) {
    if (role === "primary" && name !== primary && !isSetByOperator(reason))
      setState(work, name, "shunned", { kind: "failed-over-to", to: primary });
  }
  setMember(work, primary, { role: "primary" });
  const position = server?.position ?? null;
  // Whether a lease firewall came with the lease is not known, so the wait includes the fence bound.
  const { place } = poll;
  const log = { position, ...paddingOf(server?.health) };
  const { marginMs } = settings;
  restartExpiryWait(work, {
    member: primary,
    epoch,
    ttlMs,
    marginMs,
    fenceMs,
    hasLeaseDoor: false,
    place,
    serial,
    grantedWallMs: work.live.wallMs,
    ...log,
  });
}

/** Adds a row for every epoch up to `epoch` that this coordinator does not know. */
function fillReigns(work: StepContext, epoch: Epoch): void {
  const known = voucherOf(work.durable);
  const rows: Reign[] = [];
  for (let next = work.durable.epoch + 1; next <= epoch; next += 1) {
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
  if (rows.length > 0) work.durable = { ...work.durable, epoch, reigns: [...work.durable.reigns, ...rows] };
}

/**
 * Marks a reign as opened. If its row was lost, or is of another history that had given the epoch to another member,
 * the history of its member's log shows the fork and the parent.
 */
function noteOpened(work: StepContext, seen: { epoch: Epoch; member: MemberName; position: Position | null }): void {
  const { epoch, member: name, position } = seen;
  const before = work.durable.reigns;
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
  work.durable = { ...work.durable, reigns: before.map(restated) };
}

/** Rebuilds everything that can be known. Spec: ID-9 */
function rebuildFromMembers(work: StepContext, waived: MemberName[]): void {
  const known = voucherOf(work.durable);
  const holder = holderFromMembers(work, waived);
  if (known.epoch > 0 && holder === null) vacate(work, known.epoch, waived);
  for (const name of Object.keys(work.durable.members)) restoreMember(work, name, { holder, aside: known.aside });
  if (holder !== null) demoteByOperator(work, holder);
  for (const name of waived)
    emit(work, { kind: "reign-ended", epoch: known.epoch, member: name, proof: "asserted", cause: "none" });
  const policyVersion = known.policyVersion + 1;
  const policy = known.policy === "maintenance" ? "maintenance" : "manual";
  const { electorate, syncVersion } = work.durable;
  work.durable = {
    ...work.durable,
    restoration: { kind: "unconfirmed" },
    policy,
    policyVersion,
    // The lost policy may be MAINTENANCE: until a member confirms the new one, its lease has no end.
    endlessBelow: policyVersion,
    electorate: { ...electorate, version: Math.max(electorate.version, known.electorateVersion) + 1 },
    syncVersion: Math.max(syncVersion, known.syncVersion),
    ...durabilityFromMembers(work, known),
  };
  raisePhaseOp(work);
  const { epoch, op, phase } = work.durable;
  if (phase.kind === "reigning" || phase.kind === "deposing") forgetSets(work, phase);
  // If the newest writer was given up, no older log answers for what it acknowledged.
  if (phase.kind === "vacant") {
    const isNewest = lastWritten(work, phase.deposed) >= known.epoch;
    forgetSets(work, { epoch: isNewest ? lastWritten(work, phase.deposed) : known.epoch, primary: phase.deposed });
  }
  const aside = known.aside.map((entry) => entry.member);
  emit(work, { kind: "coordinator-restated", epoch, op, primary: livingPrimary(work), policy, aside, waived });
}

/**
 * Members have obeyed the number of an operation that is forgotten. No command may carry a lower one.
 * Spec: POLICY-7
 */
function raisePhaseOp(work: StepContext): void {
  const { phase, op } = work.durable;
  if (phase.kind === "reigning" || phase.kind === "deposing")
    work.durable = { ...work.durable, phase: { ...phase, op } };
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
function holderFromMembers(work: StepContext, waived: readonly MemberName[]): MemberName | null {
  const primary = livingPrimary(work);
  if (primary !== null && waived.includes(primary)) return null;
  const poll = primary === null ? undefined : work.live.hosts[primary]?.poll;
  return poll && isHolder(work, poll) ? primary : null;
}

/** Records that no member reigns. The member that wrote last counts as the last primary. */
function vacate(work: StepContext, epoch: Epoch, waived: MemberName[]): void {
  fillReigns(work, epoch);
  const polls = Object.keys(work.durable.members).flatMap((name) => work.live.hosts[name]?.poll ?? []);
  const last = polls
    .filter(({ host, ownEpoch }) => ownEpoch > 0 && !identity(work, host).isStray)
    .toSorted((a, b) => b.ownEpoch - a.ownEpoch || (a.host < b.host ? -1 : 1))[0];
  if (last) noteOpened(work, { epoch: last.ownEpoch, member: last.host, position: last.server?.position ?? null });
  const deposed = last?.host ?? subjectOf(work);
  // An operator decides who comes next if a member was not heard (it may have more log), if a log has strayed, if no
  // member remembers the newest epoch, or if none has ever written: a server may then still belong to its owner.
  const isOlder = !last || last.ownEpoch < epoch;
  const mustAsk = waived.length > 0 || isOlder || polls.some(({ host }) => identity(work, host).isStray);
  const code = mustAsk ? "coordinator-restored" : "not-automatic";
  const proof = waived.length > 0 ? "asserted" : "released";
  const op = nextOp(work);
  setPhase(work, { kind: "vacant", epoch, deposed, op, proof, cause: "lease-lost", code, welcomed: null });
}

function lastWritten({ live }: StepContext, name: MemberName): Epoch {
  return live.hosts[name]?.poll.ownEpoch ?? 0;
}

/** The member that the forgotten phase was about, for a dataservice in which none has ever written. */
function subjectOf({ durable: { phase } }: StepContext): MemberName {
  return phase.kind === "collecting" || phase.kind === "vacant" ? phase.deposed : phase.primary;
}

/** Deposes a primary that an operator had failed or shunned before the storage was restored. */
function demoteByOperator(work: StepContext, primary: MemberName): void {
  const { reason } = member(work, primary);
  const { epoch } = work.durable;
  if (!isSetByOperator(reason)) return;
  const cause = reason.kind === "manually-failed" ? "operator-failed" : "operator-shunned";
  const op = nextOp(work);
  emit(work, { kind: "primary-fencing", op, epoch, member: primary, cause });
  setPhase(work, { kind: "deposing", epoch, primary, op, cause });
}

function restoreMember(
  work: StepContext,
  name: MemberName,
  { holder, aside }: { holder: MemberName | null; aside: Exclusion[] },
): void {
  const { phase } = work.durable;
  const { role, reason } = member(work, name);
  const word = aside.find((entry) => entry.member === name)?.as;
  const isFirst = name === holder || (phase.kind === "vacant" && phase.deposed === name);
  if (isFirst && role !== "primary") setMember(work, name, { role: "primary" });
  if (word) return setState(work, name, word === "manually-failed" ? "failed" : "shunned", { kind: word });
  if (phase.kind === "founding") return;
  // The newest voucher does not exclude this member: an operator has lifted that since.
  if (isSetByOperator(reason)) setState(work, name, "offline", { kind: "none" });
  if (name === holder) return setState(work, name, "online", { kind: "none" });
  if (isFirst) return setState(work, name, "shunned", { kind: "failsafe-shun" });
  if (holder !== null && streamsFrom(work, name, holder)) {
    setMember(work, name, { role: "replica" });
    return setState(work, name, "online", { kind: "none" });
  }
  const to = holder ?? (phase.kind === "vacant" ? phase.deposed : null);
  if (role === "primary" && to !== null) setState(work, name, "shunned", { kind: "failed-over-to", to });
}
