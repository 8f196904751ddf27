/**
 * A primary that cannot reach the coordinator keeps writing if every electable member promises not to take over.
 * Members report their promises, and while one runs, the coordinator ends no reign by timeout.
 *
 * Safety does not depend on the coordinator's waiting, because a member that has promised refuses its promotion itself.
 * But by waiting, the coordinator leaves a healthy primary alone, and starts no epoch in which no member would open.
 */
import type { Poll, PromiseReport, Reply } from "../../../domain/messages.ts";
import type { Epoch, Reign } from "../../../domain/reign.ts";
import { expiryWaitMs, MAX_FENCE_MS } from "../../../domain/settings.ts";
import { hasReleased, isSameStart } from "../identity/duplicate-agents.ts";
import type { ClusterState, EndProof } from "../state/state.ts";
import { type StepContext, emitOnce } from "../state/context.ts";

/**
 * When the last reported promise of the electorate ends, on the coordinator's clock (`live.at`). Returns null if none
 * is running.
 */
export function promisedUntil({ durable, live }: Pick<ClusterState, "durable" | "live">): number | null {
  let until = live.at;
  for (const name of durable.electorate.members) until = Math.max(until, findPromiseEnd({ durable, live }, name));
  return until > live.at ? until : null;
}

/**
 * Whether a member's promise is still running, so that the old primary may be writing on it. Logs that once.
 * Spec: ALONE-4
 */
export function mustWaitForPromises(ctx: StepContext, epoch: Epoch): boolean {
  if (promisedUntil(ctx) === null) return false;
  const members = ctx.durable.electorate.members.filter((name) => hasRunningPromise(ctx, name));
  emitOnce(ctx, { kind: "promises-outstanding", epoch, members });
  return true;
}

/**
 * Whether a member has a running promise for a reign that this coordinator does not know. A restored coordinator may
 * have forgotten that reign, and its primary may be writing on such promises. Nobody is elected until they end, or
 * until that primary reports. Logs that once. Spec: ALONE-4
 */
export function mustWaitForForgottenReign(ctx: StepContext, epoch: Epoch): boolean {
  const members = Object.keys(ctx.durable.members).filter((name) => hasPromiseToUnknownReign(ctx, name));
  if (members.length === 0) return false;
  emitOnce(ctx, { kind: "promises-outstanding", epoch, members });
  return true;
}

function hasPromiseToUnknownReign(ctx: StepContext, name: string): boolean {
  const { reigns } = ctx.durable;
  const promises = ctx.live.hosts[name]?.poll.promises ?? [];
  const isForgotten = promises.some(
    ({ holder, epoch }) =>
      !reigns.some((reign) => reign.epoch === epoch && (reign.member === holder || reign.member === "")),
  );
  return isForgotten && hasRunningPromise(ctx, name);
}

function hasRunningPromise(ctx: StepContext, name: string): boolean {
  return findPromiseEnd(ctx, name) > ctx.live.at;
}

/**
 * When a member's promises end, by its own report. The reported time is capped at the longest wait for a lease.
 * Otherwise a member that claims more and then disappears could block every failover. Spec: TOKEN-3
 */
function findPromiseEnd({ durable, live }: Pick<ClusterState, "durable" | "live">, name: string): number {
  const { settings } = durable;
  const maxMs = expiryWaitMs({ ttlMs: settings.ttlMs, fenceMs: MAX_FENCE_MS }, settings);
  const host = live.hosts[name];
  const remaining = (host?.poll.promises ?? []).map(({ remainingMs }) => Math.min(remainingMs, maxMs));
  return Math.max(host?.promisedUntil ?? 0, (host?.handledAt ?? 0) + Math.max(0, ...remaining));
}

/**
 * When the promises that this host's agent gave before its last restart end. They still count, because the new agent
 * may run on a copy of the state from before the promise.
 */
export function findEarlierPromiseEnd(ctx: StepContext, poll: Poll): number {
  const known = ctx.live.hosts[poll.host];
  if (!known) return 0;
  return isSameStart(known.poll, poll) ? known.promisedUntil : findPromiseEnd(ctx, poll.host);
}

/**
 * Builds the reply's part about long promises, which members give during an outage of the coordinator. The primary is
 * asked to return those that it holds, and a member is told when its own was returned. Spec: ALONE-8
 */
export function longPromisesFor({ live }: ClusterState, poll: Poll): Pick<Reply, "returnPromises" | "promiseReturned"> {
  if (poll.server === null) return {};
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

/**
 * Whether this poll comes from the very machine that was given the promise. A copy must not return a promise that the
 * original relies on.
 */
function isHeldBy({ host, machine, place }: Poll, { holder, long }: PromiseReport): boolean {
  return host === holder && (machine ?? place) === long?.asker;
}

/**
 * Returns the proof that really applies. If epoch e never opened, its release says nothing about the primary of epoch
 * e-1, which may still be writing on promises. Unless that primary has released its epoch too, the weaker proof that
 * started e is returned.
 *
 * For example, db1 writes on promises, and db2 is elected after `expired` and refuses. If the next command carried
 * `released`, db3's promise would not stand against it, and there would be two writers. Spec: ALONE-4
 */
export function effectiveProof({ durable }: Pick<ClusterState, "durable">, epoch: Epoch, proof: EndProof): EndProof {
  if (proof !== "released") return proof;
  for (let at = epoch; at > 1; at -= 1) {
    const reign = durable.reigns.find((entry) => entry.epoch === at);
    if (!reign || reign.opened || !isProofByTimeout(reign.proof)) return "released";
    const before = durable.reigns.find((entry) => entry.epoch === at - 1);
    const isOver = before !== undefined && hasReleased({ durable }, { epoch: before.epoch, primary: before.member });
    if (!isOver) return reign.proof === "revoked" ? "revoked" : "expired";
  }
  return "released";
}

/**
 * Whether the proof was made without a report of the old primary, which may therefore be writing on promises.
 * `restated` counts, because it stands for a proof that a restore has lost.
 */
export function isProofByTimeout(proof: Reign["proof"]): proof is "expired" | "revoked" | "restated" {
  return proof === "expired" || proof === "revoked" || proof === "restated";
}
