/**
 * Promises: the right to write without the coordinator.
 *
 * A promise says: "While it runs, I do not open in your place because time has ended your reign." A primary that has
 * the promise of every member which could be elected needs no lease for that long, because no second writer can appear.
 * It counts the promise from sending its request, by its largest clock, for as long as a lease. The giver counts from
 * hearing the request, by its smallest clock, for the whole wait that would have ended such a lease. So the primary is
 * always the first to call a promise over, as with a lease.
 *
 * A majority is not enough: when the coordinator is back, it may elect any member that it can reach.
 */
import { largestElapsedMs, smallestElapsedMs, type Clocks } from "../../domain/clocks.ts";
import type { PromiseRequest, Route } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import type { Epoch, ProofKind } from "../../domain/reign.ts";
import { isTolerantLease, leftWhenDueMs } from "../../domain/short-lease.ts";
import { covers, remainingMs } from "./lease.ts";
import type { GivenPromise, HeldLease, MemberEvent, MemberState, Promised, PromiseRefusal } from "./state.ts";
import { extraPromiseMs, longUntilOf } from "./long-promises.ts";
import { homeOf, mayBeCopy, setDurable, type StepContext } from "./context.ts";

/** The share of a lease by which an answer may be late before it is missed, and the pause between two requests. */
const MISSED_SHARE = 0.1;
/** A lease that is meant to outlast disturbances has little left after one. So answers are missed sooner, and asked for more often. */
const TOLERANT = { soonerMs: 700, askAgainMs: 250 };
/** The share for the first poll of a process. */
const MISSED_AT_FIRST_SHARE = 0.02;

/** Whether the coordinator's answer is so late that the agent must use its peers and ask for promises. Spec: ALONE-5 */
export function isAlone(state: Pick<MemberState, "durable" | "live">, clocks: Clocks): boolean {
  return untilAloneMs(state, clocks) <= 0;
}

/** Spec: NET-3, ONE-3 */
function untilAloneMs({ durable: { lease }, live }: Pick<MemberState, "durable" | "live">, clocks: Clocks): number {
  if (live.answered === null || lease === null) return Number.POSITIVE_INFINITY;
  if (live.isUndecided) return 0;
  // A new process polls at once, and most of its lease may have run out since the one before it died.
  const patienceMs = live.answeredSeq === 0 ? lease.ttlMs * MISSED_AT_FIRST_SHARE : live.nextPollMs + missedMs(lease);
  return patienceMs - largestElapsedMs(live.answered, clocks);
}

function missedMs({ ttlMs }: HeldLease): number {
  return ttlMs * MISSED_SHARE - (isTolerantLease(ttlMs) ? TOLERANT.soonerMs : 0);
}

/** How long until promises must be asked for; null while none are needed. */
export function untilAskingMs(state: MemberState, clocks: Clocks): number | null {
  const { phase, durable, live } = state;
  const { lease, policy, promiseBindsMs } = durable;
  if (phase.kind !== "open" || lease?.epoch !== phase.epoch || live.answered === null) return null;
  // In MAINTENANCE no time ends the right to write.
  if (policy === "maintenance" || promiseBindsMs === 0 || !durable.electorate.members.includes(durable.host))
    return null;
  const untilDue = remainingMs(lease, live.bootId, clocks) - leftWhenDueMs(lease.ttlMs);
  const againMs = live.missing && isTolerantLease(lease.ttlMs) ? TOLERANT.askAgainMs : missedMs(lease);
  const untilAgain = live.asked ? againMs - largestElapsedMs(live.asked, clocks) : 0;
  return Math.max(0, untilAloneMs(state, clocks), untilDue, untilAgain);
}

/** Asks the other members for promises when it is time. An electorate of one needs none, and the primary writes on. */
export function askForPromises(ctx: StepContext): void {
  if (untilAskingMs(ctx, ctx.clocks) !== 0 || ctx.phase.kind !== "open") return;
  const { epoch } = ctx.phase;
  noteMissing(ctx, epoch);
  ctx.live = { ...ctx.live, asked: ctx.clocks };
  requestPromises(ctx, { epoch, bindsMs: ctx.durable.promiseBindsMs });
  // Long promises may stand for all answers.
  if (neededOf(ctx).length === 0 || ctx.live.missing) prolong(ctx, epoch);
}

/** Asks every other member of the electorate, also one that is waived: it may be back. */
export function requestPromises(ctx: StepContext, asked: Pick<PromiseRequest, "epoch" | "bindsMs">): void {
  const { host: holder, localReigns = [], attempted } = ctx.durable;
  const [of, asker] = [othersOf(ctx), homeOf(ctx.live)];
  const continues = attempted - localReigns.length;
  const request = { holder, ...asked, ...(asker !== null && { asker }), ...(continues < asked.epoch && { continues }) };
  if (of.length > 0) ctx.effects.push({ kind: "ask-promises", of, request });
}

/**
 * Before it asks again, the primary reports whose promises are missing: once, unless another member is missing as well.
 * Spec: ALONE-7
 */
function noteMissing(ctx: StepContext, epoch: Epoch): void {
  const { live, durable, clocks } = ctx;
  const before = live.missing?.epoch === epoch ? live.missing.of : [];
  const unanswered = missingPromises(ctx, epoch);
  const of = neededOf(ctx).filter((name) => before.includes(name) || unanswered.includes(name));
  ctx.live = { ...live, missing: of.length > 0 ? { epoch, of } : null };
  if (durable.lease === null || of.every((name) => before.includes(name))) return;
  const base = oldestOf(of.map((name) => promisedAt(ctx, epoch, name))) ?? durable.lease.base;
  const leftMs = Math.max(
    ...[durable.lease, { ...durable.lease, base }].map((each) => remainingMs(each, live.bootId, clocks)),
  );
  ctx.events.push({ kind: "promise-missing", epoch, of, leftMs });
}

/** The members that were asked since the present right to write began, and have not promised since. */
function missingPromises(ctx: StepContext, epoch: Epoch): MemberName[] {
  const { live, durable, clocks } = ctx;
  const { lease } = durable;
  const isSince = (reading: Clocks | null | undefined): boolean =>
    !!reading && lease !== null && largestElapsedMs(reading, clocks) < largestElapsedMs(lease.base, clocks);
  if (!isSince(live.asked)) return [];
  return othersOf(ctx).filter((name) => live.promised.epoch !== epoch || !isSince(live.promised.by[name]));
}

/**
 * The members whose promises were missing when the right to write ended, while the server is closed for that reason.
 * Spec: ALONE-7
 */
export function missedPromises({ phase, durable, live }: MemberState): MemberName[] {
  const { missing } = live;
  const end =
    phase.kind === "fencing"
      ? { epoch: phase.releases, cause: phase.cause }
      : { epoch: durable.released, cause: durable.releaseCause };
  const isClosed = phase.kind === "fencing" || (phase.kind === "closed" && durable.upstream === null);
  return isClosed && missing?.epoch === end.epoch && end.cause === "lease-lost" ? missing.of : [];
}

/** Handles a member's promise. */
export function recordPromise(
  ctx: StepContext,
  { sent, by, epoch, bindsMs, extraMs = 0 }: Extract<MemberEvent, { kind: "promised" }>,
): void {
  const { phase, live, clocks } = ctx;
  if (phase.kind !== "open" || phase.epoch !== epoch || !othersOf(ctx).includes(by)) return;
  // The lease has become longer since the request.
  if (bindsMs < ctx.durable.promiseBindsMs) return;
  const known: Promised = live.promised.epoch === epoch ? live.promised : { epoch, by: {} };
  const before = known.by[by];
  // Of several answers of one member, the one to the newest request binds it longest.
  if (before && largestElapsedMs(before, clocks) <= largestElapsedMs(sent, clocks)) return;
  const longUntil = longUntilOf(ctx, sent, extraMs);
  const long = longUntil && { longUntil: { ...known.longUntil, [by]: longUntil } };
  const of = live.missing?.epoch === epoch ? live.missing.of.filter((name) => name !== by) : [];
  const missing = of.length > 0 ? { epoch, of } : null;
  ctx.live = { ...live, missing, promised: { ...known, by: { ...known.by, [by]: sent }, ...long } };
  prolong(ctx, epoch);
}

/** Extends the right to write, counted from the oldest request that the others' promises answer. Spec: ALONE-4 */
function prolong(ctx: StepContext, epoch: number): void {
  const { durable, live, clocks } = ctx;
  const { lease } = durable;
  if (lease?.epoch !== epoch) return;
  const by = neededOf(ctx);
  const sent = by.map((name) => promisedAt(ctx, epoch, name));
  const base = oldestOf([clocks, ...sent]);
  if (base === null) return;
  const { ttlMs, hasLeaseDoor } = lease;
  const promised: HeldLease = { epoch, ttlMs, base, bootId: live.bootId, hasLeaseDoor };
  if (!endsLater(promised, lease, { bootId: live.bootId, clocks })) return;
  setDurable(ctx, { lease: promised });
  ctx.events.push({ kind: "promises-held", epoch, by });
}

/** The latest moment from which a member's promise can be counted. A long one is used only once its giver is missed. */
function promisedAt({ live: { promised, missing } }: StepContext, epoch: Epoch, name: MemberName): Clocks | undefined {
  if (promised.epoch !== epoch) return undefined;
  const [sent, longUntil] = [promised.by[name], promised.longUntil?.[name]];
  return sent && longUntil && missing?.of.includes(name) && longUntil.monoMs > sent.monoMs ? longUntil : sent;
}

/** The members without whose promises the right to write ends. Spec: ALONE-9 */
function neededOf(ctx: StepContext): MemberName[] {
  return othersOf(ctx).filter((name) => !ctx.durable.waived?.includes(name));
}

/**
 * This agent's proof for connectors that its member reigns, for as long as that may certainly write; null while its
 * server is not open. Like every proof it counts from sending the question.
 * Spec: DOOR-6
 */
export function routeOf({ phase, durable, live }: MemberState, clocks: Clocks): Route | null {
  const { lease, host } = durable;
  const now = { bootId: live.bootId, clocks };
  if (phase.kind !== "open" || !lease || !covers(durable, phase.epoch, now)) return null;
  const leftMs = durable.policy === "maintenance" ? lease.ttlMs : remainingMs(lease, live.bootId, clocks);
  const validMs = Math.floor(Math.min(leftMs, lease.ttlMs));
  const target = { member: host, ...live.endpoint };
  return { service: "read-write", epoch: phase.epoch, target, hold: phase.sessionBlock !== null, validMs };
}

/** Whether one right to write ends later than another, by the present clocks. */
export function endsLater(a: HeldLease, b: HeldLease, now: { bootId: string; clocks: Clocks }): boolean {
  return remainingMs(a, now.bootId, now.clocks) > remainingMs(b, now.bootId, now.clocks);
}

/** The earliest value of each clock; null if a reading is missing. */
function oldestOf(readings: readonly (Clocks | undefined)[]): Clocks | null {
  const known = readings.filter((reading) => reading !== undefined);
  if (known.length < readings.length) return null;
  const least = (clock: keyof Clocks): number => Math.min(...known.map((reading) => reading[clock]));
  return { monoMs: least("monoMs"), bootMs: least("bootMs"), wallMs: least("wallMs") };
}

/** The other members of the electorate, by the list that came with the lease. */
export function othersOf({ durable: { electorate, host } }: Pick<StepContext, "durable">): MemberName[] {
  return electorate.members.filter((name) => name !== host);
}

/** Answers a peer that asks for a promise. The promise is on disk before the answer leaves. */
export function answerPromise(ctx: StepContext, request: PromiseRequest): void {
  const { holder, epoch } = request;
  const refusal = whyNotPromise(ctx, request);
  if (refusal !== null) {
    ctx.effects.push({ kind: "answer-promise", refusal });
    ctx.events.push({ kind: "promise-refused", holder, epoch, code: refusal });
    return;
  }
  const promise = promiseFor(ctx, request);
  setDurable(ctx, { promise });
  ctx.live = { ...ctx.live, promisesGiven: ctx.live.promisesGiven + 1 };
  ctx.effects.push({
    kind: "answer-promise",
    refusal,
    ...(promise.long && { extraMs: promise.bindsMs - request.bindsMs }),
  });
  ctx.events.push({ kind: "promise-given", holder, epoch });
}

/** An earlier promise may bind for longer, and is not shortened. Only the agent that got it can return it. Spec: ALONE-8 */
function promiseFor(ctx: StepContext, { asker, ...request }: PromiseRequest): GivenPromise {
  const { promise } = ctx.durable;
  const leftMs = promise ? promiseLeftMs(promise, ctx.live.bootId, ctx.clocks) : 0;
  const bindsMs = Math.max(request.bindsMs, Math.ceil(leftMs));
  const given = { holder: request.holder, epoch: request.epoch, bindsMs, base: ctx.clocks, bootId: ctx.live.bootId };
  if (asker === undefined) return given;
  const isSameAsker = promise?.long?.asker === asker && promise.holder === request.holder;
  const firmMs = isSameAsker ? Math.max(request.bindsMs, promise.long?.firmMs ?? 0) : bindsMs;
  const longMs = Math.max(bindsMs, request.bindsMs + extraPromiseMs(ctx));
  return longMs > firmMs ? { ...given, bindsMs: longMs, long: { asker, firmMs } } : { ...given, bindsMs: longMs };
}

/** Spec: ALONE-4 */
function whyNotPromise(
  { durable, live, phase }: StepContext,
  { holder, epoch, continues = epoch }: PromiseRequest,
): PromiseRefusal | null {
  // A replica may get its first command after the primary has opened. It is enough that a coordinator has admitted its state.
  if (!durable.founded && durable.place === null) return "not-founded";
  if (mayBeCopy({ durable, live })) return "maybe-a-copy";
  if (holder === durable.host) return "own-request";
  // Spec: TOKEN-5
  if (live.barred.includes(holder)) return "token-revoked";
  const seen = Math.max(durable.epochSeen, durable.promise?.epoch ?? 0);
  // A former primary that is fenced late releases its successor's epoch too, which ends no reign.
  if (epoch < seen || epoch <= durable.attempted || epoch < durable.released) return "epoch-superseded";
  // The coordinator may have given the number of a local epoch to another member. Spec: ALONE-9
  const isTaken = durable.promise !== null && durable.promise.epoch > continues && durable.promise.holder !== holder;
  if (continues < durable.epochSeen || isTaken) return "epoch-superseded";
  if (phase.kind === "opening" || phase.kind === "open") return "promotion-under-way";
  if (phase.kind === "closed" && phase.queued?.command.kind === "promote") return "promotion-under-way";
  // A successor may be elected by the position of this freeze: the old primary can be promised nothing more.
  if (durable.frozenOp !== null && (durable.frozenEpoch ?? durable.epochSeen) >= continues)
    return "frozen-for-a-successor";
  return null;
}

/**
 * What is left of a given promise; after a reboot all of it. If the wall clock is set back, a promise lasts at most
 * twice as long, because the other two clocks cannot be set.
 */
export function promiseLeftMs({ bindsMs, base, bootId }: GivenPromise, boot: string, clocks: Clocks): number {
  if (bootId !== boot) return bindsMs;
  const unsetMs = Math.min(clocks.monoMs - base.monoMs, clocks.bootMs - base.bootMs);
  return bindsMs - Math.max(smallestElapsedMs(base, clocks), unsetMs - bindsMs);
}

/**
 * Whether a given promise forbids an opening with this proof. `released` and `asserted` end a promise for an earlier
 * epoch. No proof ends one for this epoch or a later one: the coordinator has forgotten that reign.
 * Spec: ALONE-4
 */
export function isBound(
  { durable: { promise }, live, clocks }: StepContext,
  { proof, epoch }: { proof: ProofKind; epoch: Epoch },
): boolean {
  if (promise === null || promiseLeftMs(promise, live.bootId, clocks) <= 0) return false;
  return proof === "expired" || proof === "revoked" || promise.epoch >= epoch;
}

/** Deletes a promise that is over. */
export function forgetPromise(ctx: StepContext): void {
  const { promise } = ctx.durable;
  if (promise && promiseLeftMs(promise, ctx.live.bootId, ctx.clocks) <= 0) setDurable(ctx, { promise: null });
}

/** It is unknown how long this process was away. So an earlier promise is counted again, from the beginning. */
export function countPromiseAnew(ctx: StepContext): void {
  const { promise } = ctx.durable;
  if (promise) setDurable(ctx, { promise: { ...promise, base: ctx.clocks, bootId: ctx.live.bootId } });
}
