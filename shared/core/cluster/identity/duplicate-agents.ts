/**
 * Two agents with one identity: a copy of a virtual machine, or of a state directory, polls beside the original, with
 * the same token, start count and data incarnation (Spec: ID-10).
 *
 * A single process never goes back. The newest nonce that it has received, its clocks within one boot, and what it
 * keeps with fsync only grow from poll to poll, whatever is lost, delayed or repeated on the way. A newer poll that
 * goes back in any of these comes from another process. The coordinator cannot tell which of the two is the member. It
 * refuses both until an operator has ended one of them and says so.
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import { hasReached } from "../../../domain/position.ts";
import { type Answer, refused } from "../responses.ts";
import { isRestoring } from "../voucher.ts";
import type { DuplicateEvidence } from "../events.ts";
import { type ClusterState, type DurableState, type LiveHost, type LiveState, NEW_IDENTITY } from "../state.ts";
import { type StepContext, emit, identity, member, nextOp, setIdentity, setPhase, setState } from "../context.ts";

/** Whether two polls come from one process. Start counts are comparable only within one data incarnation. */
export function isSameStart(a: Poll, b: Poll): boolean {
  return a.startCount === b.startCount && a.incarnation === b.incarnation;
}

/** Whether two agents have spoken for a host, and no operator has settled it since. */
export function hasDuplicateAgent({ durable }: Pick<ClusterState, "durable">, host: HostName): boolean {
  return durable.identities[host]?.isForked === true;
}

/** Whether a poll comes from another location than the known one. */
export function isElsewhere(known: string | null | undefined, place: string | null): boolean {
  return known !== null && known !== undefined && place !== null && place !== known;
}

/**
 * Evidence that an otherwise admitted poll comes from another process than the previous one; null if there is none.
 * Spec: ID-10
 */
export function duplicateEvidence({ durable, live }: ClusterState, poll: Poll): DuplicateEvidence | null {
  const known = live.hosts[poll.host];
  const stored = durable.identities[poll.host];
  // A host with only a connector decides nothing.
  if (poll.server === null || stored?.incarnation !== poll.incarnation) return null;
  if (stored.startCount === poll.startCount && isElsewhere(stored.place, poll.place)) return "place";
  if (known?.poll.incarnation !== poll.incarnation) return null;
  if (hasGoneBack(known.poll, poll)) return "state";
  if (known.poll.startCount !== poll.startCount) return null;
  if (hasShrunkWhileOpen(known.poll, poll)) return "state";
  const before = known.returned;
  if (before !== null && nonceBelow(live, poll.nonce, before)) return "nonce";
  if (wasHeldBack(known.poll, poll)) return "nonce";
  return isOutOfTime(known.poll, poll) ? "clock" : null;
}

/**
 * Whether the clocks of two polls of one start contradict their numbers. The wall clock can be set. The other two
 * never go back within one boot, and no process outlives a boot.
 */
function isOutOfTime(known: Poll, poll: Poll): boolean {
  const monoMs = poll.clocks.monoMs - known.clocks.monoMs;
  const bootMs = poll.clocks.bootMs - known.clocks.bootMs;
  if (poll.seq > known.seq) return monoMs < 0 || bootMs < 0;
  if (poll.seq < known.seq) return monoMs > 0 || bootMs > 0;
  return monoMs !== 0 || bootMs !== 0;
}

/**
 * Evidence that a poll refused as stale comes from another process; null if there is none. A poll that is merely late
 * was sent before the newest one, and from the same location.
 */
export function rivalEvidence({ durable, live }: ClusterState, poll: Poll): DuplicateEvidence | null {
  const known = live.hosts[poll.host];
  const stored = durable.identities[poll.host];
  if (!known || stored?.isForked !== false || !Object.hasOwn(durable.members, poll.host)) return null;
  if (!isSameStart(known.poll, poll) || poll.seq > known.poll.seq) return null;
  if (isElsewhere(stored.place, poll.place)) return "place";
  return isOutOfTime(known.poll, poll) ? "clock" : null;
}

/**
 * Whether a poll returns a different nonce, which its agent had already received when it sent the previous poll. A
 * single process would have returned it then. Nothing else reveals two agents whose polls alternate.
 */
function wasHeldBack(before: Poll, { nonce, nonceClocks }: Poll): boolean {
  return nonceClocks !== null && nonce !== before.nonce && nonceClocks.monoMs < before.clocks.monoMs;
}

/** The newest nonce that a start has returned. Nonces of other coordinator instances are not comparable. */
export function returnedAfter(live: LiveState, known: LiveHost | undefined, poll: Poll): string | null {
  return counterOf(live, poll.nonce) === null ? (known?.returned ?? null) : poll.nonce;
}

/** A nonce of another coordinator instance proves nothing: a replaced instance may have answered in between. */
function nonceBelow(live: LiveState, nonce: string | null, before: string): boolean {
  if (nonce === null) return true;
  const counter = counterOf(live, nonce);
  return counter !== null && counter < (counterOf(live, before) ?? 0);
}

/** The counter in a nonce that this coordinator instance has issued; null for any other nonce. */
export function counterOf({ generation, nonceCounter }: LiveState, nonce: string | null): number | null {
  if (nonce === null || !nonce.startsWith(`${generation}.`)) return null;
  const counter = Number(nonce.slice(`${generation}.`.length));
  return Number.isSafeInteger(counter) && counter <= nonceCounter ? counter : null;
}

/** These numbers are on the agent's disk before it reports them. */
function hasGoneBack(before: Poll, now: Poll): boolean {
  return (
    now.epochSeen < before.epochSeen ||
    now.opSeen < before.opSeen ||
    now.attempted < before.attempted ||
    now.released < before.released
  );
}

/**
 * Whether a server that was open all the while has less log than before. A running server loses nothing that it has
 * flushed, and a stopped one is never opened again in the same epoch. But if a whole machine is copied, memory
 * included, each of the two servers writes its own log.
 */
function hasShrunkWhileOpen(before: Poll, now: Poll): boolean {
  const [had, has] = [before.server, now.server].map((server) => (server?.phase === "open" ? server.position : null));
  return !!had && !!has && before.attempted === now.attempted && !hasReached(has, had);
}

/**
 * Refuses both agents from now on, and forgets their reports: no position, freeze, promise or acknowledgement of theirs
 * counts. If the member reigns, time ends its reign. In MAINTENANCE an operator must assert the end.
 * Spec: ID-10
 */
export function quarantine(ctx: StepContext, poll: Poll, evidence: DuplicateEvidence): void {
  const { host, startCount } = poll;
  emit(ctx, { kind: "identity-forked", host, startCount, evidence });
  const { forks, assumedEpoch } = identity(ctx, host);
  setIdentity(ctx, host, {
    isForked: true,
    forks: forks + 1,
    forkedEpoch: ctx.durable.epoch,
    // The agent that is left may be a copy from before the original's last reign.
    assumedEpoch: Math.max(assumedEpoch, poll.ownEpoch, ctx.live.hosts[host]?.poll.ownEpoch ?? 0),
  });
  forgetReports(ctx, host);
  const { state, reason } = member(ctx, host);
  if (state !== "shunned" && !isSetByOperator(reason)) setState(ctx, host, "failed", { kind: "identity-forked" });
  demote(ctx, host);
}

/** Only an operator can say which of the two agents is the member's. */
export function refusedAsDuplicate({ durable: { dataservice } }: StepContext, name: MemberName): Answer {
  return refused(
    "needs-force",
    `two agents have reported as '${name}@${dataservice}': shut one of them down, then run \`datasource ${name} recover --force\``,
  );
}

/** Whether the primary itself has released its reign. A release by one of two duplicate agents does not count. */
export function hasReleased({ durable }: Pick<ClusterState, "durable">, { epoch, primary }: Reigned): boolean {
  const known = durable.identities[primary];
  if (!known || known.released < epoch) return false;
  return !known.isForked || known.forkedEpoch < epoch;
}

/** Forgets what a host has reported: no position, freeze, promise or acknowledgement of it counts. */
export function forgetReports(ctx: StepContext, host: HostName): void {
  const { [host]: _, ...hosts } = ctx.live.hosts;
  const { [host]: __, ...replacedStarts } = ctx.live.replacedStarts;
  ctx.live = { ...ctx.live, hosts, replacedStarts };
}

interface Reigned {
  epoch: number;
  primary: HostName;
}

function demote(ctx: StepContext, host: HostName): void {
  const { phase, policy } = ctx.durable;
  if (isRestoring(ctx)) return;
  // One agent has released the reign, but the other may hold the same lease. Time or an operator must prove the end.
  if (
    (phase.kind === "collecting" || phase.kind === "vacant") &&
    phase.deposed === host &&
    phase.proof === "released"
  ) {
    const { epoch } = phase;
    return setPhase(ctx, { kind: "deposing", epoch, primary: host, op: nextOp(ctx), cause: "identity-forked" });
  }
  if (phase.kind !== "reigning" || phase.primary !== host || policy === "maintenance") return;
  const { epoch, primary } = phase;
  const op = nextOp(ctx);
  emit(ctx, { kind: "primary-fencing", op, epoch, member: primary, cause: "identity-forked" });
  setPhase(ctx, { kind: "deposing", epoch, primary, op, cause: "identity-forked" });
}

/**
 * Ends the quarantine when an operator says that one of the agents is gone. The other may be the copy, which does not
 * know what the original has promised. No number tells apart what either wrote by itself in its last reign.
 */
export function settleDuplicate(ctx: StepContext, name: MemberName): void {
  const { isStray, forkedEpoch } = identity(ctx, name);
  const own = ctx.durable.reigns.findLast((reign) => reign.member === name)?.epoch ?? 0;
  const wasSucceeded = own > 0 && own === forkedEpoch && ctx.durable.epoch > own;
  // The next agent that polls is the member. It may have been started less often than the other.
  setIdentity(ctx, name, { isForked: false, isStray: isStray || wasSucceeded, startCount: 0, place: null });
  emit(ctx, { kind: "identity-settled", host: name });
}

/**
 * The name under which a member's acknowledgements count. It changes after a duplicate agent, with a new data
 * directory, with an older copy of it, and with the name of its stream.
 */
export function acknowledgerOf({ identities }: Pick<DurableState, "identities">, name: MemberName): string {
  const { incarnation, forks, losses, streamTag } = identities[name] ?? NEW_IDENTITY;
  if (incarnation === null) return "";
  const data = forks + losses === 0 ? incarnation : `${incarnation}#${forks + losses}`;
  return streamTag === undefined ? data : `${data}@${streamTag}`;
}
