/**
 * Uses the vouchers that members return to detect whether this coordinator's state is outdated.
 *
 * A coordinator cannot notice by itself that its storage was restored or lost. So with every version of its state it
 * hands out a voucher, a signed summary. Members keep the newest one and return it. A voucher that is ahead of this
 * state proves that a later state has existed.
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import { pickPadding, type Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { Epoch } from "../../../domain/reign.ts";
import { MAX_PROMISE_MS } from "../../../domain/settings.ts";
import { isPairActive } from "../../../domain/standby.ts";
import type { Exclusion, Voucher } from "../../../domain/voucher.ts";
import type { ClusterState, DurableState, LeaseRecord } from "./state.ts";

/**
 * Whether the coordinator is rebuilding its state, and waits for the members' reports before it promotes or commands
 * any of them.
 */
export function isRestoring({ durable }: Pick<ClusterState, "durable">): boolean {
  return durable.restoration?.kind === "reporting";
}

/**
 * Builds the voucher: the summary of this state that members keep and return. While an outdated state is being
 * reconstructed, it includes what the members' vouchers have said.
 */
export function buildVoucher(durable: DurableState): Voucher {
  const { version, epoch, op, policy, policyVersion, reigns, restoration } = durable;
  const installation = durable.installation.number;
  // No member may be in both `stopped` and `aside`, because a poll has room for each name only once.
  const stopped = Object.values(durable.members).filter(
    ({ replicator, reason }) => replicator === "offline" && !isSetByOperator(reason),
  );
  const own: Voucher = {
    installation,
    version,
    epoch,
    mintedWallMs: reigns.at(-1)?.mintedWallMs ?? 0,
    op,
    timeline: Math.max(0, ...reigns.map((reign) => reign.timeline)),
    policy,
    policyVersion,
    electorateVersion: durable.electorate.version,
    syncVersion: durable.syncVersion,
    sync: durable.durability === "sync" ? durable.syncPolicy : null,
    aside: listExclusions(durable),
    ...(stopped.length > 0 && { stopped: stopped.map(({ name }) => name) }),
    ...(isPairActive(durable.pair) && { operatedWallMs: durable.operatedWallMs ?? 0 }),
    ...(durable.upgradedSystemId !== undefined && { systemId: durable.upgradedSystemId }),
  };
  // During a restoration, use `known`, which merges the members' vouchers with this state's own. Only these three
  // numbers keep advancing meanwhile.
  return restoration?.kind === "reporting" ? { ...restoration.known, installation, version, op } : own;
}

/**
 * Returns this state's voucher (its summary), for comparison with those that members return. Until the members have
 * confirmed this coordinator's takeover, it has the number of the previous coordinator, and the last state version
 * known from that one.
 */
export function lastVouchedFor(durable: DurableState): Voucher {
  const { standing, past } = durable.installation;
  const earlier = standing === "confirmed" ? undefined : past.at(-1);
  return { ...buildVoucher(durable), ...(earlier && { installation: earlier.number, version: earlier.version }) };
}

/**
 * Whether another coordinator (with another `installation` number) has signed the voucher, for a state that this
 * coordinator's state does not descend from. Spec: ONE-5
 */
function isFromOtherHistory(
  { installation: { number, past } }: DurableState,
  { installation, version }: Voucher,
): boolean {
  return (
    installation !== number && !past.some((earlier) => earlier.number === installation && version <= earlier.version)
  );
}

/**
 * Records that another coordinator's state is known up to the version in this voucher. Hosts may return that voucher
 * for days, and it must not make this state look outdated again. Spec: ONE-5
 */
export function withKnownHistory(durable: DurableState, { installation: number, version }: Voucher): DurableState {
  const { installation } = durable;
  if (number === installation.number) return durable;
  const known = installation.past.some((earlier) => earlier.number === number) ? [] : [{ number, version }];
  const past = [...known, ...installation.past].map((earlier) =>
    earlier.number === number ? { number, version: Math.max(earlier.version, version) } : earlier,
  );
  return { ...durable, installation: { ...installation, past } };
}

/**
 * Whether a member's voucher (the signed summary of a coordinator's state) is ahead of this state, or contradicts it.
 * This state is then outdated. Spec: ID-9
 */
export function isVoucherAhead(durable: DurableState, voucher: Voucher): boolean {
  if (isFromOtherHistory(durable, voucher)) return true;
  const own = buildVoucher(durable);
  const isAhead = voucher.version > own.version || voucher.epoch > own.epoch || voucher.op > own.op;
  const isSyncAhead = voucher.syncVersion > own.syncVersion;
  return isAhead || isSyncAhead || voucher.policyVersion > own.policyVersion || hasConflictingEpoch(durable, voucher);
}

/**
 * Whether the voucher names an epoch that this state has too, but with another start time. The epoch's number was then
 * used twice. An unknown start time proves nothing.
 */
export function hasConflictingEpoch(durable: DurableState, { epoch, mintedWallMs }: Voucher): boolean {
  const own = durable.reigns.find((reign) => reign.epoch === epoch)?.mintedWallMs ?? 0;
  return own > 0 && mintedWallMs > 0 && own !== mintedWallMs;
}

/**
 * Whether the members' vouchers prove that this state, although outdated, has missed no request of an operator. That is
 * so if they give the same time for the last such request as this state does. Spec: STANDBY-5
 */
export function hasEveryRequest(durable: DurableState): boolean {
  return isPairActive(durable.pair) && buildVoucher(durable).operatedWallMs === (durable.operatedWallMs ?? 0);
}

/**
 * Whether the voucher that a host has returned is from a later state, which the coordinator has lost. What is stored
 * about that host's agent may then be outdated.
 */
export function wasAdmittedAfterBackup({ durable }: Pick<ClusterState, "durable">, voucher: Voucher | null): boolean {
  if (voucher === null) return false;
  const { restoration } = durable;
  if (restoration?.kind !== "reporting") return isVoucherAhead(durable, voucher);
  return voucher.version > restoration.ownVersion || isFromOtherHistory(durable, voucher);
}

/**
 * Whether the sender of this poll holds the lease of the highest known epoch. If so, no other member can hold a lease:
 * a higher epoch can start only after this lease has ended, and it is still running. The exception is an operator's
 * assertion that the reign is over.
 */
export function isLeaseHolder({ durable }: Pick<ClusterState, "durable">, poll: Poll): boolean {
  const known = buildVoucher(durable);
  const { attempted, released, server } = poll;
  const wasReleased = (durable.identities[poll.host]?.released ?? 0) >= attempted;
  if (server?.phase !== "open" || attempted === 0 || released >= attempted || wasReleased) return false;
  // An agent checks its lease just before it reports. If it reports `open`, it is covered by that lease, by promises,
  // or by MAINTENANCE, where leases do not expire.
  return attempted >= known.epoch && poll.leaseRemainingMs !== null;
}

/**
 * Returns the lease of the poll's sender according to its own report. Another coordinator may have granted it a longer
 * lease than `known`. It is unknown whether a lease firewall enforces that lease, so the wait for its expiry includes
 * the time for a fence.
 */
export function leaseReportedBy(
  { leaseRemainingMs, fenceMs, server }: Poll,
  known: Pick<LeaseRecord, "ttlMs" | "fenceMs">,
): Pick<LeaseRecord, "ttlMs" | "fenceMs" | "hasLeaseDoor"> & Partial<LeaseRecord> {
  return {
    ttlMs: Math.max(known.ttlMs, Math.min(Math.ceil(leaseRemainingMs ?? 0), MAX_PROMISE_MS)),
    fenceMs: Math.max(known.fenceMs, fenceMs),
    hasLeaseDoor: false,
    ...(server?.position && { position: server.position, ...pickPadding(server.health) }),
  };
}

/**
 * The last epoch in which a member may have written to its log as the primary. It is what its agent reports, or what is
 * assumed after the agent lost its state, whichever is higher.
 */
export function findOwnEpoch({ durable, live }: ClusterState, name: MemberName): Epoch {
  const reported = live.hosts[name]?.poll.ownEpoch ?? 0;
  return Math.max(reported, durable.identities[name]?.assumedEpoch ?? 0);
}

/**
 * Combines two vouchers (summaries of the coordinator's state). Each counter gets the higher value. Policy, durability
 * and excluded members are those of the later voucher.
 */
export function mergeVouchers(a: Voucher, b: Voucher): Voucher {
  const later = (b.installation - a.installation || b.version - a.version) > 0 ? b : a;
  const newer = b.epoch > a.epoch ? b : a;
  const operatedWallMs = a.operatedWallMs === b.operatedWallMs ? a.operatedWallMs : undefined;
  return {
    installation: later.installation,
    version: later.version,
    epoch: newer.epoch,
    mintedWallMs: newer.mintedWallMs,
    op: Math.max(a.op, b.op),
    timeline: Math.max(a.timeline, b.timeline),
    policy: later.policy,
    policyVersion: Math.max(a.policyVersion, b.policyVersion),
    electorateVersion: Math.max(a.electorateVersion, b.electorateVersion),
    syncVersion: Math.max(a.syncVersion, b.syncVersion),
    sync: later.sync,
    aside: later.aside,
    ...(later.systemId !== undefined && { systemId: later.systemId }),
    ...(later.stopped && { stopped: later.stopped }),
    ...(operatedWallMs !== undefined && { operatedWallMs }),
  };
}

function listExclusions({ members }: DurableState): Exclusion[] {
  return Object.values(members).flatMap(({ name, reason }): Exclusion[] =>
    isSetByOperator(reason) && (reason.kind === "manually-failed" || reason.kind === "manually-shunned")
      ? [{ member: name, as: reason.kind }]
      : [],
  );
}

/**
 * Whether a member remembers a higher epoch or operation number than this coordinator has reached. Such a member would
 * obey no command. This is for a member without a voucher (a signed summary of a later state) that proves its numbers.
 * With one, the coordinator would reconstruct its state from the members' reports (ID-9).
 */
export function hasSeenNewerNumbers(
  durable: Pick<DurableState, "epoch" | "op" | "restoration">,
  poll: Pick<Poll, "epochSeen" | "attempted" | "released" | "opSeen">,
): boolean {
  if (durable.restoration?.kind === "reporting") return false;
  return Math.max(poll.epochSeen, poll.attempted, poll.released) > durable.epoch || poll.opSeen > durable.op;
}
