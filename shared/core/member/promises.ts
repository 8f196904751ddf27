/**
 * Promises let a primary extend its lease without the coordinator.
 *
 * A promise says: "While it runs, I will not be promoted merely because your lease has timed out." If every member that
 * could be elected (the "electorate") has promised, no second writer can appear, so the primary may extend its lease by
 * itself.
 *
 * The primary counts one lease from sending its request, by its fastest clock. The giver counts from receiving the
 * request, by its slowest clock, for the whole time that a coordinator would wait for such a lease to expire. So the
 * primary always stops writing before the giver is free.
 *
 * A majority is not enough, because a returning coordinator may elect any member that it can reach. Spec: ALONE-4
 */
import { largestElapsedMs, smallestElapsedMs, type Clocks } from "../../domain/clocks.ts";
import { isInRecovery, type PeerLog, type PromiseRequest, type Reply, type Route } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import type { Epoch, ProofKind } from "../../domain/reign.ts";
import { isTolerantLease, renewalThresholdMs } from "../../domain/short-lease.ts";
import { parseStoredVoucher } from "../../domain/voucher.ts";
import { msUntilAlone } from "./silence.ts";
import { holdsLease, leaseRemainingMs } from "./lease.ts";
import type { GivenPromise, HeldLease, MemberEvent, MemberState, ReceivedPromises, PromiseRefusal } from "./state.ts";
import { extraPromiseMs, computeLongPromiseEnd } from "./long-promises.ts";
import { getHostIdentity, isDataInDoubt, isExcluded, mayBeCopy, setDurable, type StepContext } from "./context.ts";

/**
 * A reply is overdue when it is late by this fraction of the lease. The same time passes between two requests for
 * promises. Spec: ALONE-1
 */
const OVERDUE_SHARE = 0.1;
/**
 * Adjustments for a lease that is configured to outlast network disturbances. After one, such a lease has little time
 * left. So replies count as overdue sooner, and missing promises are requested more often. Even so, a lease of more
 * than 17 s can tolerate up to a tenth of its length less while the coordinator is away. Spec: ALONE-1, CALM-1
 */
const TOLERANT = { soonerMs: 700, askAgainMs: 250 };
/** Used instead of `OVERDUE_SHARE` until this process has had its first reply. */
const FIRST_OVERDUE_SHARE = 0.02;

/**
 * Whether the coordinator's reply is so overdue that the agent must also poll through its peers, and request promises.
 * Spec: ALONE-5
 */
export function isCoordinatorOverdue(state: Pick<MemberState, "durable" | "live">, clocks: Clocks): boolean {
  return msUntilOverdue(state, clocks) <= 0;
}

/**
 * The time until the coordinator's reply is overdue. It is infinite for a member without a lease, which has nothing to
 * extend. Spec: NET-3, ONE-3
 */
function msUntilOverdue({ durable: { lease }, live }: Pick<MemberState, "durable" | "live">, clocks: Clocks): number {
  if (live.lastAnsweredAt === null || lease === null) return Number.POSITIVE_INFINITY;
  // A coordinator that is still taking over replies, but grants no lease. Without promises the lease would expire
  // meanwhile.
  if (live.isUndecided) return 0;
  // A new process waits only briefly, because it polls at once, and most of its lease may have elapsed since the
  // previous agent died. Spec: NET-3
  const timeoutMs =
    live.answeredSeq === 0 ? lease.ttlMs * FIRST_OVERDUE_SHARE : live.nextPollMs + overdueAfterMs(lease);
  return timeoutMs - largestElapsedMs(live.lastAnsweredAt, clocks);
}

function overdueAfterMs({ ttlMs }: HeldLease): number {
  return ttlMs * OVERDUE_SHARE - (isTolerantLease(ttlMs) ? TOLERANT.soonerMs : 0);
}

/**
 * The epoch whose lease promises may extend; null if there is none. That is the epoch of a writable primary, or a local
 * one whose promotion is under way. Spec: ALONE-2
 */
function findExtensibleEpoch({ phase, durable }: Pick<MemberState, "phase" | "durable">): Epoch | null {
  return phase.kind === "open" || (phase.kind === "opening" && durable.localReigns) ? phase.epoch : null;
}

/** The time until the next request for promises; null while none are needed. */
export function msUntilPromiseRequest(state: MemberState, clocks: Clocks): number | null {
  const { durable, live } = state;
  const { lease, policy, promiseBindsMs } = durable;
  const epoch = findExtensibleEpoch(state);
  if (lease?.epoch !== epoch || live.lastAnsweredAt === null) return null;
  // No promises are needed in MAINTENANCE, where the lease does not expire. And none can be requested until a lease has
  // said whom to ask (the electorate), and how long promises must last.
  if (policy === "maintenance" || promiseBindsMs === 0 || !durable.electorate.members.includes(durable.host))
    return null;
  // The first request of a local epoch goes out at once, because it tells the other members of that epoch.
  const isUntold = durable.localReigns !== undefined && live.promised.epoch !== epoch;
  const untilDue = isUntold ? 0 : leaseRemainingMs(lease, live.bootId, clocks) - renewalThresholdMs(lease.ttlMs);
  const retryMs = live.missing && isTolerantLease(lease.ttlMs) ? TOLERANT.askAgainMs : overdueAfterMs(lease);
  const untilRetry = live.promisesRequestedAt ? retryMs - largestElapsedMs(live.promisesRequestedAt, clocks) : 0;
  return Math.max(0, msUntilOverdue(state, clocks), untilDue, untilRetry);
}

/**
 * Requests promises from the other members if that is due. If no other member could be elected, the primary needs none,
 * and extends its lease by itself.
 */
export function requestPromisesIfDue(ctx: StepContext): void {
  const epoch = findExtensibleEpoch(ctx);
  if (epoch === null || msUntilPromiseRequest(ctx, ctx.clocks) !== 0) return;
  recordMissingPromises(ctx, epoch);
  ctx.live = { ...ctx.live, promisesRequestedAt: ctx.clocks };
  // The responses show when a replica is back, for which commits no longer wait.
  const purpose = ctx.durable.unawaited && ({ purpose: "catch-up" } as const);
  requestPromises(ctx, { epoch, bindsMs: ctx.durable.promiseBindsMs, ...purpose });
  // Try to extend the lease now, because there may be no response to trigger that. Either no promise is needed, or
  // earlier long promises stand in for the members that are silent.
  if (listRequiredPromisers(ctx).length === 0 || ctx.live.missing) extendLeaseByPromises(ctx, epoch);
}

/**
 * Requests promises, by default from every other member that could be elected. That includes those that an operator has
 * excused from promising, because they may be reachable again.
 */
export function requestPromises(
  ctx: StepContext,
  terms: Pick<PromiseRequest, "epoch" | "bindsMs" | "purpose" | "localReigns">,
  of: MemberName[] = listOtherElectors(ctx),
): void {
  const { host: holder, localReigns = [], attempted } = ctx.durable;
  const asker = getHostIdentity(ctx.live);
  // `continues` is the last epoch that a coordinator started. With it, a giver can tell whether a coordinator has
  // assigned a later epoch to another member.
  const continues = attempted - localReigns.length;
  const local = continues < terms.epoch && { continues, ...(localReigns.length > 0 && { localReigns }) };
  const request = { holder, ...local, ...terms, ...(asker !== null && { asker }) };
  if (of.length > 0) ctx.effects.push({ kind: "ask-promises", of, request });
}

/**
 * Records whose promises are missing before the next request. This is logged once, and again only if another member
 * goes missing. Spec: ALONE-7
 */
function recordMissingPromises(ctx: StepContext, epoch: Epoch): void {
  const { live, durable, clocks } = ctx;
  const before = live.missing?.epoch === epoch ? live.missing.of : [];
  const unanswered = listUnansweredMembers(ctx, epoch);
  const of = listRequiredPromisers(ctx).filter((name) => before.includes(name) || unanswered.includes(name));
  ctx.live = { ...live, missing: of.length > 0 ? { epoch, of } : null };
  if (durable.lease === null || of.every((name) => before.includes(name))) return;
  const base = earliestClocks(of.map((name) => promisedAt(ctx, epoch, name))) ?? durable.lease.base;
  const leftMs = Math.max(
    ...[durable.lease, { ...durable.lease, base }].map((each) => leaseRemainingMs(each, live.bootId, clocks)),
  );
  ctx.events.push({ kind: "promise-missing", epoch, of, leftMs });
}

/** The members that were asked for a promise since the present lease began, and have not given one since. */
function listUnansweredMembers(ctx: StepContext, epoch: Epoch): MemberName[] {
  const { live, durable, clocks } = ctx;
  const { lease } = durable;
  const isAfterLeaseStart = (reading: Clocks | null | undefined): boolean =>
    !!reading && lease !== null && largestElapsedMs(reading, clocks) < largestElapsedMs(lease.base, clocks);
  if (!isAfterLeaseStart(live.promisesRequestedAt)) return [];
  return listOtherElectors(ctx).filter(
    (name) => live.promised.epoch !== epoch || !isAfterLeaseStart(live.promised.by[name]),
  );
}

/**
 * The members whose missing promises made the lease expire. Empty unless the server is being fenced, or is still
 * closed, for that reason. Spec: ALONE-7
 */
export function listPromisesMissingAtExpiry({ phase, durable, live }: MemberState): MemberName[] {
  const { missing } = live;
  const end =
    phase.kind === "fencing"
      ? { epoch: phase.releases, cause: phase.cause }
      : { epoch: durable.released, cause: durable.releaseCause };
  const isClosed = phase.kind === "fencing" || (phase.kind === "closed" && durable.upstream === null);
  return isClosed && missing?.epoch === end.epoch && end.cause === "lease-lost" ? missing.of : [];
}

/** Handles a promise from another member, and extends the lease if all needed promises are there. */
export function recordPromise(
  ctx: StepContext,
  { sent, by, epoch, bindsMs, purpose, extraMs = 0 }: Extract<MemberEvent, { kind: "promised" }>,
): void {
  const { live, clocks } = ctx;
  // The response to a trial binds nobody.
  if (purpose === "trial") return;
  // A late promise must not revive a lease that has ended, and a promise for another epoch or from outside the
  // electorate protects nothing.
  if (findExtensibleEpoch(ctx) !== epoch || !listOtherElectors(ctx).includes(by)) return;
  // The lease's duration was raised after this promise was requested, so the promise would end while the primary still
  // writes. Spec: ALONE-4
  if (bindsMs < ctx.durable.promiseBindsMs) return;
  const known: ReceivedPromises = live.promised.epoch === epoch ? live.promised : { epoch, by: {} };
  const before = known.by[by];
  // Responses can arrive out of order. Keep the one to the newest request, which binds the member longest.
  if (before && largestElapsedMs(before, clocks) <= largestElapsedMs(sent, clocks)) return;
  const longUntil = computeLongPromiseEnd(ctx, sent, extraMs);
  const long = longUntil && { longUntil: { ...known.longUntil, [by]: longUntil } };
  const of = live.missing?.epoch === epoch ? live.missing.of.filter((name) => name !== by) : [];
  const missing = of.length > 0 ? { epoch, of } : null;
  ctx.live = { ...live, missing, promised: { ...known, by: { ...known.by, [by]: sent }, ...long } };
  extendLeaseByPromises(ctx, epoch);
}

/**
 * Extends the lease if all required members have promised. The new lease counts from the oldest request among those
 * promises, because that promise ends first. Spec: ALONE-4
 */
function extendLeaseByPromises(ctx: StepContext, epoch: number): void {
  const { durable, live, clocks } = ctx;
  const { lease } = durable;
  if (lease?.epoch !== epoch) return;
  const by = listRequiredPromisers(ctx);
  const sent = by.map((name) => promisedAt(ctx, epoch, name));
  const base = earliestClocks([clocks, ...sent]);
  // A member that has not promised could be promoted, so a single missing promise prevents the extension.
  if (base === null) return;
  const { ttlMs, hasLeaseDoor } = lease;
  const extended: HeldLease = { epoch, ttlMs, base, bootId: live.bootId, hasLeaseDoor };
  // Old promises must not shorten a lease that the coordinator has granted since.
  if (!endsLater(extended, lease, { bootId: live.bootId, clocks })) return;
  setDurable(ctx, { lease: extended });
  ctx.events.push({ kind: "promises-held", epoch, by });
}

/**
 * The latest moment from which the promise of `name` lets a lease count; undefined without a promise. That is when the
 * promise was requested. If its giver has stopped responding, it is the end of its long promise, if there is one.
 */
function promisedAt({ live: { promised, missing } }: StepContext, epoch: Epoch, name: MemberName): Clocks | undefined {
  if (promised.epoch !== epoch) return undefined;
  const [sent, longUntil] = [promised.by[name], promised.longUntil?.[name]];
  return sent && longUntil && missing?.of.includes(name) && longUntil.monoMs > sent.monoMs ? longUntil : sent;
}

/**
 * The members whose promises are needed to extend the lease: all others that could be elected, except those that an
 * operator has excused with `rex agent continue`. Spec: ALONE-9
 */
function listRequiredPromisers(ctx: StepContext): MemberName[] {
  return listOtherElectors(ctx).filter((name) => !ctx.durable.waived?.includes(name));
}

/**
 * Builds the route by which this agent tells connectors that its member is the primary, and for how long that is
 * guaranteed. The time counts from when the connector sent its request. Null unless the server is writable under a
 * running lease. Spec: DOOR-6
 */
export function buildPrimaryRoute({ phase, durable, live }: MemberState, clocks: Clocks): Route | null {
  const { lease, host } = durable;
  const now = { bootId: live.bootId, clocks };
  if (phase.kind !== "open" || !lease || !holdsLease(durable, phase.epoch, now)) return null;
  // The route must not outlast the lease, or connectors would still send writers here after a successor has been
  // promoted.
  const leftMs = durable.policy === "maintenance" ? lease.ttlMs : leaseRemainingMs(lease, live.bootId, clocks);
  const validMs = Math.floor(Math.min(leftMs, lease.ttlMs));
  const target = { member: host, ...live.endpoint };
  return { service: "read-write", epoch: phase.epoch, target, hold: phase.sessionBlock !== null, validMs };
}

/** Whether lease `a` expires later than lease `b`, by the present clocks. */
export function endsLater(a: HeldLease, b: HeldLease, now: { bootId: string; clocks: Clocks }): boolean {
  return leaseRemainingMs(a, now.bootId, now.clocks) > leaseRemainingMs(b, now.bootId, now.clocks);
}

/** The earliest value of each clock; null if a reading is missing. */
function earliestClocks(readings: readonly (Clocks | undefined)[]): Clocks | null {
  const known = readings.filter((reading) => reading !== undefined);
  if (known.length < readings.length) return null;
  const least = (clock: keyof Clocks): number => Math.min(...known.map((reading) => reading[clock]));
  return { monoMs: least("monoMs"), bootMs: least("bootMs"), wallMs: least("wallMs") };
}

/** The other members that could be elected, according to the list that came with the lease. */
export function listOtherElectors({ durable: { electorate, host } }: Pick<StepContext, "durable">): MemberName[] {
  return electorate.members.filter((name) => name !== host);
}

/**
 * Handles a primary's request for a promise. The promise is on disk before the response is sent, so that a restart of
 * this agent cannot break it.
 */
export function handlePromiseRequest(ctx: StepContext, request: PromiseRequest): void {
  const { holder, epoch, purpose } = request;
  const isResuming = purpose === "trial" || purpose === "resume";
  const refusal = findPromiseRefusal(ctx, request) ?? (isResuming ? findResumeRefusal(ctx, request) : null);
  if (refusal !== null) {
    ctx.effects.push({ kind: "answer-promise", refusal });
    ctx.events.push({ kind: "promise-refused", holder, epoch, code: refusal });
    return;
  }
  const log = purpose && { log: describeLog(ctx, holder) };
  if (purpose === "trial") return void ctx.effects.push({ kind: "answer-promise", refusal, ...log });
  const promise = buildPromise(ctx, request);
  setDurable(ctx, { promise });
  recordWitnessed(ctx, request);
  ctx.live = { ...ctx.live, promisesGiven: ctx.live.promisesGiven + 1 };
  const extra = promise.long && { extraMs: promise.bindsMs - request.bindsMs };
  ctx.effects.push({ kind: "answer-promise", refusal, ...extra, ...log });
  ctx.events.push({ kind: "promise-given", holder, epoch });
}

/** Spec: ALONE-15 */
function recordWitnessed(ctx: StepContext, { holder, localReigns: reigns }: PromiseRequest): void {
  const known = ctx.durable.witnessed;
  const witnessed = reigns && { holder, reigns };
  if (JSON.stringify(known) === JSON.stringify(witnessed)) return;
  setDurable(ctx, { witnessed });
  ctx.live = { ...ctx.live, witnessedAt: ctx.clocks };
}

/** The shell has observed the server since the request arrived. Spec: ALONE-12 */
function describeLog(ctx: StepContext, holder: MemberName): PeerLog {
  const { position, applied, report, isWhole, isLate, receiver } = ctx.live.view;
  return {
    ends: [position, ctx.durable.furthest].filter((end) => end !== null),
    applied,
    isWhole: position !== null && isWhole && isInRecovery(report) && !isLate && !isDataInDoubt(ctx),
    isStreaming: receiver.streaming && ctx.durable.upstream?.member === holder,
  };
}

/**
 * Returns why this member leaves a stopped primary to the coordinator or to an operator, or null. It may have heard of
 * decisions that never reached that primary. Spec: ALONE-11
 */
function findResumeRefusal(
  ctx: StepContext,
  { holder, epoch, continues = epoch }: PromiseRequest,
): PromiseRefusal | null {
  const { durable, clocks } = ctx;
  if ((parseStoredVoucher(durable.mac)?.epoch ?? 0) > continues) return "epoch-superseded";
  if (durable.policy !== "automatic" || isExcluded(durable, holder)) return "operator-decides";
  return msUntilAlone(ctx, clocks) > 0 ? "hears-coordinator" : null;
}

/** Builds the promise to store, which replaces the previous one. Spec: ALONE-8 */
function buildPromise(ctx: StepContext, { asker, ...request }: PromiseRequest): GivenPromise {
  const { promise } = ctx.durable;
  const leftMs = promise ? promiseLeftMs(promise, ctx.live.bootId, ctx.clocks) : 0;
  // A primary may still rely on the previous promise, so the new one must not end earlier.
  const bindsMs = Math.max(request.bindsMs, Math.ceil(leftMs));
  const { holder, epoch, continues } = request;
  const isLocal = continues !== undefined || (promise?.isLocal === true && promise.epoch === epoch);
  const given = { holder, epoch, bindsMs, base: ctx.clocks, bootId: ctx.live.bootId, ...(isLocal && { isLocal }) };
  // A long promise is given only to an agent that identifies itself (`asker`), because only that very agent may give it
  // up early.
  if (asker === undefined) return given;
  const isSameAsker = promise?.long?.asker === asker && promise.holder === request.holder;
  // `firmMs` is how long the promise still binds after the asker has given it up. If the previous promise went to a
  // different agent, `firmMs` must cover all of that one, because that agent has given up nothing.
  const firmMs = isSameAsker ? Math.max(request.bindsMs, promise.long?.firmMs ?? 0) : bindsMs;
  const longMs = Math.max(bindsMs, request.bindsMs + extraPromiseMs(ctx));
  return longMs > firmMs ? { ...given, bindsMs: longMs, long: { asker, firmMs } } : { ...given, bindsMs: longMs };
}

/** Returns why this member refuses the promise, or null if it can give it. Spec: ALONE-4 */
function findPromiseRefusal(
  { durable, live, phase }: StepContext,
  { holder, epoch, continues = epoch }: PromiseRequest,
): PromiseRefusal | null {
  // Refuse if no coordinator has ever replied to this agent (`place` is null): it may not be the real member, or may
  // have lost its state. A reply is enough without a bootstrap, because a replica may get its first command only after
  // the primary has begun to write.
  if (!durable.founded && durable.place === null) return "not-founded";
  // This state may have been copied from another host. A copy's promise would not bind the original, which could be
  // promoted. Spec: ID-13
  if (mayBeCopy({ durable, live })) return "maybe-a-copy";
  // A primary never asks itself, so the request was misdirected or comes from a copy of this host.
  if (holder === durable.host) return "own-request";
  // An operator has barred this host. Promises would let it keep writing although the coordinator refuses it.
  // Spec: TOKEN-5
  if (live.barred.includes(holder)) return "token-revoked";
  const seen = Math.max(durable.epochSeen, durable.promise?.epoch ?? 0);
  // The requester has been replaced if this member knows a later epoch, or has itself attempted a promotion in this
  // one. It is no such sign if this member has merely released the requester's epoch: an old primary that is fenced
  // late also releases its successor's epoch.
  if (epoch < seen || epoch <= durable.attempted || epoch < durable.released) return "epoch-superseded";
  // The requester may have started its epoch by itself. If the coordinator has assigned the same number to another
  // member, that epoch would have two primaries. Spec: ALONE-9
  const isTaken = durable.promise !== null && durable.promise.epoch > continues && durable.promise.holder !== holder;
  if (continues < durable.epochSeen || isTaken) return "epoch-superseded";
  // A member that is being promoted, or is about to be, could not keep the promise.
  if (phase.kind === "opening" || phase.kind === "open") return "promotion-under-way";
  if (phase.kind === "closed" && phase.queued?.command.kind === "promote") return "promotion-under-way";
  // This member was frozen for an election, which may choose a successor based on its log position. The old primary
  // must then stop, so it gets no more promises.
  if (durable.frozenOp !== null && (durable.frozenEpoch ?? durable.epochSeen) >= continues)
    return "frozen-for-a-successor";
  return null;
}

/**
 * The time left on a given promise, counted by the slowest clock. A wall clock that is set back could prolong the
 * promise without limit. So it also ends once the monotonic clock and the boot clock, which cannot be set, have both
 * counted twice its duration (`bindsMs`). Spec: ALONE-4
 */
export function promiseLeftMs({ bindsMs, base, bootId }: GivenPromise, currentBootId: string, clocks: Clocks): number {
  // After a reboot the elapsed time is unknown, so the whole promise is assumed to be left.
  if (bootId !== currentBootId) return bindsMs;
  const steadyElapsedMs = Math.min(clocks.monoMs - base.monoMs, clocks.bootMs - base.bootMs);
  return bindsMs - Math.max(smallestElapsedMs(base, clocks), steadyElapsedMs - bindsMs);
}

/**
 * Whether a promise that this member has given forbids its promotion. `proof` is how the coordinator knows that the old
 * reign is over.
 *
 * After `expired` or `revoked` the old primary may still be writing on the promise. After `released` or `asserted` it
 * has stopped, so a promise for an earlier epoch no longer binds. A promise for this epoch or a later one always binds,
 * because it shows that the coordinator has forgotten that reign. So does one for a local epoch, unless an operator
 * overrides it: the release that the coordinator has seen is that of an earlier reign. Spec: ALONE-4, ALONE-11
 */
export function isBoundByPromise(
  { durable: { promise, witnessed }, live, clocks }: StepContext,
  { proof, epoch }: { proof: ProofKind; epoch: Epoch },
): boolean {
  // This member's polls say that the epoch belongs to another, and the coordinator may act on that. Spec: ALONE-15
  if (witnessed?.reigns.some((reign) => reign.epoch >= epoch)) return true;
  if (promise === null || promiseLeftMs(promise, live.bootId, clocks) <= 0) return false;
  if (promise.isLocal && proof !== "asserted") return true;
  return proof === "expired" || proof === "revoked" || promise.epoch >= epoch;
}

/**
 * Handles the reply to a poll that was sent at `sent`. Once the coordinator has recorded a local epoch, its proofs cover
 * that epoch, and the promise is an ordinary one.
 */
export function recordKnownLocalEpoch(ctx: StepContext, sent: Clocks, { knownLocalEpoch }: Reply): void {
  const { promise, witnessed } = ctx.durable;
  if (witnessed && sent.monoMs > (ctx.live.witnessedAt?.monoMs ?? -Infinity)) setDurable(ctx, { witnessed: undefined });
  if (promise?.isLocal && promise.epoch === knownLocalEpoch)
    setDurable(ctx, { promise: { ...promise, isLocal: undefined } });
}

/** Deletes the given promise if it has expired. */
export function dropExpiredPromise(ctx: StepContext): void {
  const { promise } = ctx.durable;
  if (promise && promiseLeftMs(promise, ctx.live.bootId, ctx.clocks) <= 0) setDurable(ctx, { promise: null });
}

/**
 * Restarts the stored promise's countdown when the agent starts, because it is unknown how long no agent was running.
 * Ending the promise too early could free this member while the primary still writes.
 */
export function restartPromise(ctx: StepContext): void {
  const { promise } = ctx.durable;
  if (promise) setDurable(ctx, { promise: { ...promise, base: ctx.clocks, bootId: ctx.live.bootId } });
}
