/**
 * Detects two agents with one identity: a copy of a virtual machine, or of a state directory, polls beside the
 * original, with the same token, start count and data directory id (Spec: ID-10).
 *
 * In a single process, some values never decrease from poll to poll, whichever messages are lost, delayed or repeated:
 * the newest nonce that it has received, its clocks within one boot, and the numbers that it stores with fsync. A newer
 * poll with a lower value therefore comes from another process. The coordinator cannot tell which of the two is the
 * real member, so it refuses both until an operator has stopped one and says so.
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import { hasReached } from "../../../domain/position.ts";
import { type ClusterResponse, refused } from "../state/responses.ts";
import { isRestoring } from "../state/voucher.ts";
import type { DuplicateEvidence } from "../state/events.ts";
import { type ClusterState, type DurableState, type LiveHost, type LiveState, NEW_IDENTITY } from "../state/state.ts";
import { type StepContext, emit, identity, member, nextOp, setIdentity, setPhase, setState } from "../state/context.ts";

/**
 * Whether two polls come from one agent process. Start counts are comparable only if the data directory's id
 * (`incarnation`) is the same.
 */
export function isSameStart(a: Poll, b: Poll): boolean {
  return a.startCount === b.startCount && a.incarnation === b.incarnation;
}

/** Whether two agents have reported as this host, and no operator has resolved that yet. */
export function hasDuplicateAgent({ durable }: Pick<ClusterState, "durable">, host: HostName): boolean {
  return durable.identities[host]?.isForked === true;
}

/**
 * Whether a poll comes from another machine or boot (`place`) than the known one. Returns false if either is unknown.
 */
export function isElsewhere(known: string | null | undefined, place: string | null): boolean {
  return known !== null && known !== undefined && place !== null && place !== known;
}

/**
 * Returns evidence that an otherwise admitted poll comes from another process than the previous poll, or null. Without
 * this check, two machines could write under one lease. Spec: ID-10
 */
export function duplicateEvidence({ durable, live }: ClusterState, poll: Poll): DuplicateEvidence | null {
  const known = live.hosts[poll.host];
  const stored = durable.identities[poll.host];
  // No decision depends on a host that has only a connector.
  if (poll.server === null || stored?.incarnation !== poll.incarnation) return null;
  if (stored.startCount === poll.startCount && isElsewhere(stored.place, poll.place)) return "place";
  if (known?.poll.incarnation !== poll.incarnation) return null;
  if (hasStateRegressed(known.poll, poll)) return "state";
  if (known.poll.startCount !== poll.startCount) return null;
  if (hasShrunkWhileOpen(known.poll, poll)) return "state";
  const before = known.returned;
  if (before !== null && isNonceOlder(live, poll.nonce, before)) return "nonce";
  if (wasNonceWithheld(known.poll, poll)) return "nonce";
  return clocksContradictOrder(known.poll, poll) ? "clock" : null;
}

/**
 * Whether the clocks in two polls of one start contradict their sequence numbers. The wall clock is ignored because it
 * can be set. The monotonic and boot clocks never go back within one boot, and no process outlives a boot.
 */
function clocksContradictOrder(known: Poll, poll: Poll): boolean {
  const monoMs = poll.clocks.monoMs - known.clocks.monoMs;
  const bootMs = poll.clocks.bootMs - known.clocks.bootMs;
  if (poll.seq > known.seq) return monoMs < 0 || bootMs < 0;
  if (poll.seq < known.seq) return monoMs > 0 || bootMs > 0;
  return monoMs !== 0 || bootMs !== 0;
}

/**
 * Returns evidence that a poll refused as stale comes from another process, or null. A poll that is merely late was
 * sent before the newest poll, and from the same location.
 */
export function stalePollEvidence({ durable, live }: ClusterState, poll: Poll): DuplicateEvidence | null {
  const known = live.hosts[poll.host];
  const stored = durable.identities[poll.host];
  if (!known || stored?.isForked !== false || !Object.hasOwn(durable.members, poll.host)) return null;
  if (!isSameStart(known.poll, poll) || poll.seq > known.poll.seq) return null;
  if (isElsewhere(stored.place, poll.place)) return "place";
  return clocksContradictOrder(known.poll, poll) ? "clock" : null;
}

/**
 * Whether a poll returns a new nonce that its agent had already received when the previous poll was sent. A single
 * process would have returned it in the previous poll, so the two polls come from different processes. This is the only
 * sign of two agents whose polls alternate.
 */
function wasNonceWithheld(before: Poll, { nonce, nonceClocks }: Poll): boolean {
  return nonceClocks !== null && nonce !== before.nonce && nonceClocks.monoMs < before.clocks.monoMs;
}

/**
 * The newest nonce that this agent process has sent back, in this poll or an earlier one. Nonces that another
 * coordinator instance issued cannot be compared, and are ignored.
 */
export function newestReturnedNonce(live: LiveState, known: LiveHost | undefined, poll: Poll): string | null {
  return parseNonceCounter(live, poll.nonce) === null ? (known?.returned ?? null) : poll.nonce;
}

/**
 * Whether `nonce` is missing or older than `before`. A nonce of another coordinator instance proves nothing, because a
 * replaced instance may have answered in between.
 */
function isNonceOlder(live: LiveState, nonce: string | null, before: string): boolean {
  if (nonce === null) return true;
  const counter = parseNonceCounter(live, nonce);
  return counter !== null && counter < (parseNonceCounter(live, before) ?? 0);
}

/** The counter in a nonce that this coordinator instance has issued; null for any other nonce. */
export function parseNonceCounter({ generation, nonceCounter }: LiveState, nonce: string | null): number | null {
  if (nonce === null || !nonce.startsWith(`${generation}.`)) return null;
  const counter = Number(nonce.slice(`${generation}.`.length));
  return Number.isSafeInteger(counter) && counter <= nonceCounter ? counter : null;
}

/**
 * Whether one of the agent's counters has decreased. The agent stores them with fsync before it reports them, so not
 * even a restart lowers them.
 */
function hasStateRegressed(before: Poll, now: Poll): boolean {
  return (
    now.epochSeen < before.epochSeen ||
    now.opSeen < before.opSeen ||
    now.attempted < before.attempted ||
    now.released < before.released
  );
}

/**
 * Whether a server that stayed open has less log than before. A running server loses nothing that it has flushed, and a
 * stopped server is never opened again in the same epoch. So this happens only if a whole machine was copied, memory
 * included, and each of the two servers writes its own log.
 */
function hasShrunkWhileOpen(before: Poll, now: Poll): boolean {
  const [had, has] = [before.server, now.server].map((server) => (server?.phase === "open" ? server.position : null));
  return !!had && !!has && before.attempted === now.attempted && !hasReached(has, had);
}

/**
 * Refuses both agents from now on, and forgets their reports, because either may come from the copy. If the member is
 * the primary, its reign can end only by timeout. In MAINTENANCE an operator must assert the end. Spec: ID-10
 */
export function quarantine(ctx: StepContext, poll: Poll, evidence: DuplicateEvidence): void {
  const { host, startCount } = poll;
  emit(ctx, { kind: "identity-forked", host, startCount, evidence });
  const { forks, assumedEpoch } = identity(ctx, host);
  setIdentity(ctx, host, {
    isForked: true,
    forks: forks + 1,
    forkedEpoch: ctx.durable.epoch,
    // The agent that remains may be a copy from before the original's last reign, and would not know that reign's
    // epoch.
    assumedEpoch: Math.max(assumedEpoch, poll.ownEpoch, ctx.live.hosts[host]?.poll.ownEpoch ?? 0),
  });
  forgetReports(ctx, host);
  const { state, reason } = member(ctx, host);
  if (state !== "shunned" && !isSetByOperator(reason)) setState(ctx, host, "failed", { kind: "identity-forked" });
  deposeDuplicatePrimary(ctx, host);
}

/**
 * The refusal of a command for a member as which two agents have reported. Only an operator can say which of them is
 * the real one.
 */
export function refusedAsDuplicate({ durable: { dataservice } }: StepContext, name: MemberName): ClusterResponse {
  return refused(
    "needs-force",
    `two agents have reported as '${name}@${dataservice}': shut one of them down, then run \`datasource ${name} recover --force\``,
  );
}

/**
 * Whether the primary has released its reign. A release by one of two duplicate agents does not count, because the
 * other may still be writing.
 */
export function hasReleased({ durable }: Pick<ClusterState, "durable">, { epoch, primary }: EpochOwner): boolean {
  const known = durable.identities[primary];
  if (!known || known.released < epoch) return false;
  return !known.isForked || known.forkedEpoch < epoch;
}

/** Forgets what a host has reported, so that none of its positions, freezes, promises or acknowledgements counts. */
export function forgetReports(ctx: StepContext, host: HostName): void {
  const { [host]: _, ...hosts } = ctx.live.hosts;
  const { [host]: __, ...replacedStarts } = ctx.live.replacedStarts;
  ctx.live = { ...ctx.live, hosts, replacedStarts };
}

interface EpochOwner {
  epoch: number;
  primary: HostName;
}

function deposeDuplicatePrimary(ctx: StepContext, host: HostName): void {
  const { phase, policy } = ctx.durable;
  if (isRestoring(ctx)) return;
  // One agent has released the reign, but the other may still write under the same lease. So the release is withdrawn,
  // and a timeout or an operator must prove the end.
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
 * Ends the quarantine when an operator says that one of the two agents is gone. The remaining agent may be the copy,
 * which does not know what the original has promised. If the member was the primary and now has a successor, it is
 * marked for a rebuild (`isStray`). Both servers may have written in its last reign, and no position tells their logs
 * apart. Spec: ID-10
 */
export function resolveDuplicate(ctx: StepContext, name: MemberName): void {
  const { isStray, forkedEpoch } = identity(ctx, name);
  const lastOwnEpoch = ctx.durable.reigns.findLast((reign) => reign.member === name)?.epoch ?? 0;
  const wasSucceeded = lastOwnEpoch > 0 && lastOwnEpoch === forkedEpoch && ctx.durable.epoch > lastOwnEpoch;
  // The next agent that polls is the member. The start count is reset, because that agent's count may be lower than the
  // other's.
  setIdentity(ctx, name, { isForked: false, isStray: isStray || wasSucceeded, startCount: 0, place: null });
  emit(ctx, { kind: "identity-settled", host: name });
}

/**
 * The id under which a member's acknowledgements count. It changes after a duplicate agent, a new data directory, a
 * return to an older copy of the data, or a replacement of the host (a new stream tag). In each case the member may
 * lack commits that were acknowledged under the old id.
 */
export function acknowledgerId({ identities }: Pick<DurableState, "identities">, name: MemberName): string {
  const { incarnation, forks, losses, streamTag } = identities[name] ?? NEW_IDENTITY;
  if (incarnation === null) return "";
  const data = forks + losses === 0 ? incarnation : `${incarnation}#${forks + losses}`;
  return streamTag === undefined ? data : `${data}@${streamTag}`;
}
