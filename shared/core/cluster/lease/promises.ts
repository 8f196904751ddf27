/**
 * How the coordinator treats the promises that members report. While one runs, time does not end the reign that it was
 * given for. Safety does not depend on this, because a member that has promised refuses the promotion itself. But a
 * healthy primary is left alone, and no epoch is started in which no member would open.
 */
import type { Poll, PromiseReport, Reply } from "../../../domain/messages.ts";
import type { Epoch, Reign } from "../../../domain/reign.ts";
import { expiryWaitMs, MAX_FENCE_MS } from "../../../domain/settings.ts";
import { hasReleased, isSameStart } from "../identity/duplicate-agents.ts";
import type { ClusterState, EndProof } from "../state.ts";
import { type StepContext, emitOnce } from "../context.ts";

/** When the last promise that the electorate has reported ends, in `at`; null when none runs. */
export function promisedUntil({ durable, live }: Pick<ClusterState, "durable" | "live">): number | null {
  let until = live.at;
  for (const name of durable.electorate.members) until = Math.max(until, promisedBy({ durable, live }, name));
  return until > live.at ? until : null;
}

/** Whether a running promise forbids to rely on a reign's end by time. Reports that once. Spec: ALONE-4 */
export function awaitPromises(ctx: StepContext, epoch: Epoch): boolean {
  if (promisedUntil(ctx) === null) return false;
  const members = ctx.durable.electorate.members.filter((name) => promised(ctx, name));
  emitOnce(ctx, { kind: "promises-outstanding", epoch, members });
  return true;
}

/**
 * Whether a member keeps a promise to a holder that, as far as the coordinator knows, never reigned in that epoch. A
 * restored coordinator may have forgotten that reign, whose holder writes on such promises. No successor is elected
 * meanwhile: the holder's own report, when it is heard, is the proof. Reports that once.
 */
export function awaitForgottenReign(ctx: StepContext, epoch: Epoch): boolean {
  const members = Object.keys(ctx.durable.members).filter((name) => keepsForgotten(ctx, name));
  if (members.length === 0) return false;
  emitOnce(ctx, { kind: "promises-outstanding", epoch, members });
  return true;
}

function keepsForgotten(ctx: StepContext, name: string): boolean {
  const { reigns } = ctx.durable;
  const promises = ctx.live.hosts[name]?.poll.promises ?? [];
  const isForgotten = promises.some(
    ({ holder, epoch }) =>
      !reigns.some((reign) => reign.epoch === epoch && (reign.member === holder || reign.member === "")),
  );
  return isForgotten && promised(ctx, name);
}

function promised(ctx: StepContext, name: string): boolean {
  return promisedBy(ctx, name) > ctx.live.at;
}

/**
 * Until when a member's promises run, by its own report. A report counts no longer than the longest wait for a lease.
 * So a member that claims more, and is never heard again, cannot block every failover.
 * Spec: TOKEN-3
 */
function promisedBy({ durable, live }: Pick<ClusterState, "durable" | "live">, name: string): number {
  const { settings } = durable;
  const mostMs = expiryWaitMs({ ttlMs: settings.ttlMs, fenceMs: MAX_FENCE_MS }, settings);
  const host = live.hosts[name];
  const remaining = (host?.poll.promises ?? []).map(({ remainingMs }) => Math.min(remainingMs, mostMs));
  return Math.max(host?.promisedUntil ?? 0, (host?.handledAt ?? 0) + Math.max(0, ...remaining));
}

/**
 * Until when earlier starts of this agent have promised. A start at another location may be a copy made before the
 * promise; the promise binds all the same.
 */
export function promisedBefore(ctx: StepContext, poll: Poll): number {
  const known = ctx.live.hosts[poll.host];
  if (!known) return 0;
  return isSameStart(known.poll, poll) ? known.promisedUntil : promisedBy(ctx, poll.host);
}

/** Asks the sender of a poll for the long promises that it holds, and tells it when its own was returned. Spec: ALONE-8 */
export function longPromisesFor({ live }: ClusterState, poll: Poll): Pick<Reply, "returnPromises" | "promiseReturned"> {
  if (poll.protocol < KNOWS_LONG_PROMISES || poll.server === null) return {};
  const returnPromises = Object.values(live.hosts).flatMap(
    ({
      poll: {
        host: by,
        promises: [given],
      },
    }) => (given?.long && isHeldBy(poll, given) ? [{ by, id: given.long.id }] : []),
  );
  const [own] = poll.promises;
  const holder = own && live.hosts[own.holder]?.poll;
  const returned =
    holder &&
    isHeldBy(holder, own) &&
    holder.returnedPromises?.find(({ by, id }) => by === poll.host && id === own.long?.id);
  return { ...(returnPromises.length > 0 && { returnPromises }), ...(returned && { promiseReturned: returned.id }) };
}

const KNOWS_LONG_PROMISES = 5;

/** A copy of the holder cannot return what the original counts on. */
function isHeldBy({ host, machine, place }: Poll, { holder, long }: PromiseReport): boolean {
  return host === holder && (machine ?? place) === long?.asker;
}

/**
 * The proof that `released` amounts to. If epoch e never opened, its release says nothing about the primary of e-1.
 * Unless that one has released its epoch too, the proof that started e still counts, and promises stand against it.
 */
export function provenBy({ durable }: Pick<ClusterState, "durable">, epoch: Epoch, proof: EndProof): EndProof {
  if (proof !== "released") return proof;
  for (let at = epoch; at > 1; at -= 1) {
    const reign = durable.reigns.find((entry) => entry.epoch === at);
    if (!reign || reign.opened || !isOfTime(reign.proof)) return "released";
    const before = durable.reigns.find((entry) => entry.epoch === at - 1);
    const isOver = before !== undefined && hasReleased({ durable }, { epoch: before.epoch, primary: before.member });
    if (!isOver) return reign.proof === "revoked" ? "revoked" : "expired";
  }
  return "released";
}

/** Whether a proof needs no report of the old holder, so that promises stand against it. `restated` may replace one. */
export function isOfTime(proof: Reign["proof"]): proof is "expired" | "revoked" | "restated" {
  return proof === "expired" || proof === "revoked" || proof === "restated";
}
