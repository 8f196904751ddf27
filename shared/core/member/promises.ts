/**
 * Promises let a primary extend its lease without the coordinator.
 *
 * A promise says: "While it runs, I will not be promoted merely because your lease has timed out." If every member that
 * could be elected has promised, no second writer can appear, so the primary may extend its lease by itself.
 *
 * The primary counts one lease from sending its request, by its fastest clock. The giver counts from receiving the
 * request, by its slowest clock, for the whole time that a coordinator would wait for such a lease to expire. So the
 * primary always stops writing before the giver is free.
 *
 * A majority is not enough, because a returning coordinator may elect any member that it can reach.
 */
import { largestElapsedMs, smallestElapsedMs, type Clocks } from "../../domain/clocks.ts";
import type { PromiseRequest, Route } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import type { Epoch, ProofKind } from "../../domain/reign.ts";
import { isTolerantLease, renewalThresholdMs } from "../../domain/short-lease.ts";
import { holdsLease, leaseRemainingMs } from "./lease.ts";
import type { GivenPromise, HeldLease, MemberEvent, MemberState, ReceivedPromises, PromiseRefusal } from "./state.ts";
import { extraPromiseMs, computeLongPromiseEnd } from "./long-promises.ts";
import { getHostIdentity, mayBeCopy, setDurable, type StepContext } from "./context.ts";

/**
 * A reply is overdue when it is late by this fraction of the lease. The same time passes between two requests for
 * promises.
 */
const OVERDUE_SHARE = 0.1;
/**
 * A lease that is meant to outlast disturbances has little time left after one. So replies are overdue sooner, and
 * missing promises are requested more often.
 */
const TOLERANT = { soonerMs: 700, askAgainMs: 250 };
/** The fraction that applies until this process has had its first reply. */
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
  // previous agent died.
  const timeoutMs =
    live.answeredSeq === 0 ? lease.ttlMs * FIRST_OVERDUE_SHARE : live.nextPollMs + overdueAfterMs(lease);
  return timeoutMs - largestElapsedMs(live.lastAnsweredAt, clocks);
}

function overdueAfterMs({ ttlMs }: HeldLease): number {
  return ttlMs * OVERDUE_SHARE - (isTolerantLease(ttlMs) ? TOLERANT.soonerMs : 0);
}

/** The time until the next request for promises; null while none are needed. */
export function msUntilPromiseRequest(state: MemberState, clocks: Clocks): number | null {
  const { phase, durable, live } = state;
  const { lease, policy, promiseBindsMs } = durable;
  // Promises only extend the running lease of an open primary. They never open a server. Spec: ALONE-2
  if (phase.kind !== "open" || lease?.epoch !== phase.epoch || live.lastAnsweredAt === null) return null;
  // In MAINTENANCE the lease does not expire. And until a lease has brought the electorate and the length of promises,
  // the primary does not know whom to ask, or for how long.
  if (policy === "maintenance" || promiseBindsMs === 0 || !durable.electorate.members.includes(durable.host))
    return null;
  const untilDue = leaseRemainingMs(lease, live.bootId, clocks) - renewalThresholdMs(lease.ttlMs);
  const retryMs = live.missing && isTolerantLease(lease.ttlMs) ? TOLERANT.askAgainMs : overdueAfterMs(lease);
  const untilRetry = live.promisesRequestedAt ? retryMs - largestElapsedMs(live.promisesRequestedAt, clocks) : 0;
  return Math.max(0, msUntilOverdue(state, clocks), untilDue, untilRetry);
}

/**
 * Requests promises from the other members if that is due. A primary that is alone in its electorate needs none, and
 * extends its lease by itself.
 */
export function requestPromisesIfDue(ctx: StepContext): void {
  if (msUntilPromiseRequest(ctx, ctx.clocks) !== 0 || ctx.phase.kind !== "open") return;
  const { epoch } = ctx.phase;
  recordMissingPromises(ctx, epoch);
  ctx.live = { ...ctx.live, promisesRequestedAt: ctx.clocks };
  requestPromises(ctx, { epoch, bindsMs: ctx.durable.promiseBindsMs });
  // No response may come to trigger the extension: either no promise is needed, or long promises substitute for the
  // members that are silent.
  if (listRequiredPromisers(ctx).length === 0 || ctx.live.missing) extendLeaseByPromises(ctx, epoch);
}

/**
 * Sends the request to every other member of the electorate. That includes waived members, which may be reachable
 * again.
 */
export function requestPromises(ctx: StepContext, terms: Pick<PromiseRequest, "epoch" | "bindsMs">): void {
  const { host: holder, localReigns = [], attempted } = ctx.durable;
  const [of, asker] = [listOtherElectors(ctx), getHostIdentity(ctx.live)];
  // This is the last epoch that a coordinator started. Givers need it to tell whether a coordinator has assigned a
  // later one to another member.
  const continues = attempted - localReigns.length;
  const request = { holder, ...terms, ...(asker !== null && { asker }), ...(continues < terms.epoch && { continues }) };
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
  { sent, by, epoch, bindsMs, extraMs = 0 }: Extract<MemberEvent, { kind: "promised" }>,
): void {
  const { phase, live, clocks } = ctx;
  // A late promise must not revive a lease that has ended, and a promise for another epoch or from outside the
  // electorate protects nothing.
  if (phase.kind !== "open" || phase.epoch !== epoch || !listOtherElectors(ctx).includes(by)) return;
  // The lease has become longer since the request, so this promise would end while the primary still writes.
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
 * Extends the lease on the strength of promises. It counts from the oldest request among them, because that promise
 * ends first. Spec: ALONE-4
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
 * The latest moment from which a lease may be counted on this member's promise; undefined without a promise. A long
 * promise is used only once its giver has stopped responding.
 */
function promisedAt({ live: { promised, missing } }: StepContext, epoch: Epoch, name: MemberName): Clocks | undefined {
  if (promised.epoch !== epoch) return undefined;
  const [sent, longUntil] = [promised.by[name], promised.longUntil?.[name]];
  return sent && longUntil && missing?.of.includes(name) && longUntil.monoMs > sent.monoMs ? longUntil : sent;
}

/**
 * The members whose promises are needed to extend the lease: the rest of the electorate, except those that an operator
 * has waived. Spec: ALONE-9
 */
function listRequiredPromisers(ctx: StepContext): MemberName[] {
  return listOtherElectors(ctx).filter((name) => !ctx.durable.waived?.includes(name));
}

/**
 * The route by which this agent proves to connectors that its member is the primary. Like every proof, it counts from
 * when the connector sent its request. Null unless the server is open under a running lease. Spec: DOOR-6
 */
export function buildPrimaryRoute({ phase, durable, live }: MemberState, clocks: Clocks): Route | null {
  const { lease, host } = durable;
  const now = { bootId: live.bootId, clocks };
  if (phase.kind !== "open" || !lease || !holdsLease(durable, phase.epoch, now)) return null;
  // The proof must not outlast the lease, or connectors would still send writers here after a successor has opened.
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

/** The other members of the electorate, by the list that came with the lease. */
export function listOtherElectors({ durable: { electorate, host } }: Pick<StepContext, "durable">): MemberName[] {
  return electorate.members.filter((name) => name !== host);
}

/**
 * Handles a primary's request for a promise. The promise is on disk before the response is sent, so that a restart of
 * this agent cannot break it.
 */
export function handlePromiseRequest(ctx: StepContext, request: PromiseRequest): void {
  const { holder, epoch } = request;
  const refusal = findPromiseRefusal(ctx, request);
  if (refusal !== null) {
    ctx.effects.push({ kind: "answer-promise", refusal });
    ctx.events.push({ kind: "promise-refused", holder, epoch, code: refusal });
    return;
  }
  const promise = buildPromise(ctx, request);
  setDurable(ctx, { promise });
  ctx.live = { ...ctx.live, promisesGiven: ctx.live.promisesGiven + 1 };
  ctx.effects.push({
    kind: "answer-promise",
    refusal,
    ...(promise.long && { extraMs: promise.bindsMs - request.bindsMs }),
  });
  ctx.events.push({ kind: "promise-given", holder, epoch });
}

/** Builds the promise to store, which replaces the previous one. Spec: ALONE-8 */
function buildPromise(ctx: StepContext, { asker, ...request }: PromiseRequest): GivenPromise {
  const { promise } = ctx.durable;
  const leftMs = promise ? promiseLeftMs(promise, ctx.live.bootId, ctx.clocks) : 0;
  // A primary may still rely on the previous promise, so the new one must not end earlier.
  const bindsMs = Math.max(request.bindsMs, Math.ceil(leftMs));
  const given = { holder: request.holder, epoch: request.epoch, bindsMs, base: ctx.clocks, bootId: ctx.live.bootId };
  // A long promise is given only to an agent that identifies itself, because only that very agent may return it.
  if (asker === undefined) return given;
  const isSameAsker = promise?.long?.asker === asker && promise.holder === request.holder;
  // `firmMs` is the part that stays after a return. It must cover what was promised to a different agent, which has
  // returned nothing.
  const firmMs = isSameAsker ? Math.max(request.bindsMs, promise.long?.firmMs ?? 0) : bindsMs;
  const longMs = Math.max(bindsMs, request.bindsMs + extraPromiseMs(ctx));
  return longMs > firmMs ? { ...given, bindsMs: longMs, long: { asker, firmMs } } : { ...given, bindsMs: longMs };
}

/** Returns why this member refuses the promise, or null if it can give it. Spec: ALONE-4 */
function findPromiseRefusal(
  { durable, live, phase }: StepContext,
  { holder, epoch, continues = epoch }: PromiseRequest,
): PromiseRefusal | null {
  // An agent that no coordinator has admitted may not be the real member, or may have lost its state. Being admitted is
  // enough, because a replica may get its first command only after the primary has opened.
  if (!durable.founded && durable.place === null) return "not-founded";
  // The promise of a copy would not bind the original, which could be promoted. Spec: ID-13
  if (mayBeCopy({ durable, live })) return "maybe-a-copy";
  // A primary never asks itself, so the request was misdirected or comes from a copy of this host.
  if (holder === durable.host) return "own-request";
  // An operator has barred this host. Promises would let it keep writing although the coordinator refuses it.
  // Spec: TOKEN-5
  if (live.barred.includes(holder)) return "token-revoked";
  const seen = Math.max(durable.epochSeen, durable.promise?.epoch ?? 0);
  // A later epoch, or this member's own attempt at this one, means that the requester has been replaced. Having
  // released this very epoch does not: an old primary that is fenced late also releases its successor's epoch.
  if (epoch < seen || epoch <= durable.attempted || epoch < durable.released) return "epoch-superseded";
  // The coordinator may have assigned the number of the requester's local epoch to another member, and there would be
  // two primaries in it. Spec: ALONE-9
  const isTaken = durable.promise !== null && durable.promise.epoch > continues && durable.promise.holder !== holder;
  if (continues < durable.epochSeen || isTaken) return "epoch-superseded";
  // A member that is being promoted, or is about to be, could not keep the promise.
  if (phase.kind === "opening" || phase.kind === "open") return "promotion-under-way";
  if (phase.kind === "closed" && phase.queued?.command.kind === "promote") return "promotion-under-way";
  // A successor may be elected by this member's frozen position. The old primary must then stop, so it gets no more
  // promises.
  if (durable.frozenOp !== null && (durable.frozenEpoch ?? durable.epochSeen) >= continues)
    return "frozen-for-a-successor";
  return null;
}

/**
 * The time left on a given promise, counted by the slowest clock. If the wall clock is set back, the promise lasts at
 * most twice as long, because the other two clocks cannot be set.
 */
export function promiseLeftMs({ bindsMs, base, bootId }: GivenPromise, currentBootId: string, clocks: Clocks): number {
  // After a reboot the elapsed time is unknown, so the whole promise is assumed to be left.
  if (bootId !== currentBootId) return bindsMs;
  const steadyElapsedMs = Math.min(clocks.monoMs - base.monoMs, clocks.bootMs - base.bootMs);
  return bindsMs - Math.max(smallestElapsedMs(base, clocks), steadyElapsedMs - bindsMs);
}

/**
 * Whether a promise that this member has given forbids its promotion with this proof.
 *
 * After `expired` or `revoked` the old primary may still be writing on the promise. After `released` or `asserted` it
 * has stopped, so a promise for an earlier epoch no longer binds. A promise for this epoch or a later one binds against
 * every proof, because the coordinator has forgotten that reign. Spec: ALONE-4
 */
export function isBoundByPromise(
  { durable: { promise }, live, clocks }: StepContext,
  { proof, epoch }: { proof: ProofKind; epoch: Epoch },
): boolean {
  if (promise === null || promiseLeftMs(promise, live.bootId, clocks) <= 0) return false;
  return proof === "expired" || proof === "revoked" || promise.epoch >= epoch;
}

/** Deletes the given promise if it has expired. */
export function dropExpiredPromise(ctx: StepContext): void {
  const { promise } = ctx.durable;
  if (promise && promiseLeftMs(promise, ctx.live.bootId, ctx.clocks) <= 0) setDurable(ctx, { promise: null });
}

/**
 * Restarts the stored promise when the agent starts, because it is unknown how long no agent was running. Counting too
 * little could free this member while the primary still writes.
 */
export function restartPromise(ctx: StepContext): void {
  const { promise } = ctx.durable;
  if (promise) setDurable(ctx, { promise: { ...promise, base: ctx.clocks, bootId: ctx.live.bootId } });
}
