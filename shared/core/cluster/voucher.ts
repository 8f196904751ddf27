/**
 * Detects by the vouchers that members return whether this coordinator's state is outdated.
 *
 * A coordinator cannot notice by itself that its storage was restored or lost. But with every version it hands out a
 * signed summary of its state. Members keep the newest one and return it. One that is ahead of this state proves that
 * there was a later one.
 */
import { isSetByOperator } from "../../domain/datasource.ts";
import { paddingOf, type Poll } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import type { Epoch } from "../../domain/reign.ts";
import { MAX_PROMISE_MS } from "../../domain/settings.ts";
import { isInForce } from "../../domain/standby.ts";
import type { Exclusion, Voucher } from "../../domain/voucher.ts";
import type { ClusterState, DurableState, LeaseRecord } from "./state.ts";

/** Whether members must report before the coordinator promotes or commands any of them. */
export function isRestoring({ durable }: Pick<ClusterState, "durable">): boolean {
  return durable.restoration?.kind === "reporting";
}

/** The voucher for this state. While members report, it includes what their vouchers have said. */
export function voucherOf(durable: DurableState): Voucher {
  const { version, epoch, op, policy, policyVersion, reigns, restoration } = durable;
  const installation = durable.installation.number;
  // No member is named twice: a poll has room for each name once.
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
    aside: exclusionsOf(durable),
    ...(stopped.length > 0 && { stopped: stopped.map(({ name }) => name) }),
    ...(isInForce(durable.pair) && { operatedWallMs: durable.operatedWallMs ?? 0 }),
  };
  // `known` already includes this state's own summary. Only its numbers continue.
  return restoration?.kind === "reporting" ? { ...restoration.known, installation, version, op } : own;
}

/**
 * The voucher for this state, to be compared with those of members. Until they have confirmed a takeover, the state is
 * as old as it was when it left the earlier installation.
 */
export function lastVouchedFor(durable: DurableState): Voucher {
  const { standing, past } = durable.installation;
  const left = standing === "confirmed" ? undefined : past.at(-1);
  return { ...voucherOf(durable), ...(left && { installation: left.number, version: left.version }) };
}

/** Whether another installation has signed a voucher, for a state that this one does not continue. Spec: ONE-5 */
function isOfAnotherPast(
  { installation: { number, past } }: DurableState,
  { installation, version }: Voucher,
): boolean {
  return installation !== number && !past.some((left) => left.number === installation && version <= left.version);
}

/** Notes how far another installation's history is known. Hosts may return that voucher for days to come. Spec: ONE-5 */
export function withLearnt(durable: DurableState, { installation: number, version }: Voucher): DurableState {
  const { installation } = durable;
  if (number === installation.number) return durable;
  const known = installation.past.some((left) => left.number === number) ? [] : [{ number, version }];
  const past = [...known, ...installation.past].map((left) =>
    left.number === number ? { number, version: Math.max(left.version, version) } : left,
  );
  return { ...durable, installation: { ...installation, past } };
}

/** Whether a voucher is ahead of this state, or contradicts it. Spec: ID-9 */
export function isBeyond(durable: DurableState, voucher: Voucher): boolean {
  if (isOfAnotherPast(durable, voucher)) return true;
  const own = voucherOf(durable);
  const isAhead = voucher.version > own.version || voucher.epoch > own.epoch || voucher.op > own.op;
  const isSyncAhead = voucher.syncVersion > own.syncVersion;
  return isAhead || isSyncAhead || voucher.policyVersion > own.policyVersion || isOfAnother(durable, voucher);
}

/** Whether the voucher names another start of an epoch with the same number. An unknown start time proves nothing. */
export function isOfAnother(durable: DurableState, { epoch, mintedWallMs }: Voucher): boolean {
  const own = durable.reigns.find((reign) => reign.epoch === epoch)?.mintedWallMs ?? 0;
  return own > 0 && mintedWallMs > 0 && own !== mintedWallMs;
}

/** Whether the vouchers prove that this outdated state has every request of an operator that they know. Spec: STANDBY-5 */
export function hasEveryRequest(durable: DurableState): boolean {
  return isInForce(durable.pair) && voucherOf(durable).operatedWallMs === (durable.operatedWallMs ?? 0);
}

/** Whether a host was admitted in the time that was lost. Its known identity may be outdated. */
export function wasAdmittedAfterBackup({ durable }: Pick<ClusterState, "durable">, voucher: Voucher | null): boolean {
  if (voucher === null) return false;
  const { restoration } = durable;
  if (restoration?.kind !== "reporting") return isBeyond(durable, voucher);
  return voucher.version > restoration.ownVersion || isOfAnotherPast(durable, voucher);
}

/**
 * Whether the sender of this poll holds the lease of the highest known epoch. A higher epoch would have needed the end
 * of this one, whose lease still runs. So no other member can hold a lease, unless an operator has asserted that end.
 */
export function isHolder({ durable }: Pick<ClusterState, "durable">, poll: Poll): boolean {
  const known = voucherOf(durable);
  const { attempted, released, server } = poll;
  const wasReleased = (durable.identities[poll.host]?.released ?? 0) >= attempted;
  if (server?.phase !== "open" || attempted === 0 || released >= attempted || wasReleased) return false;
  // An agent checks the time before it reports. One that reports `open` is covered by its lease, by promises, or by
  // MAINTENANCE, where leases have no end.
  return attempted >= known.epoch && poll.leaseRemainingMs !== null;
}

/**
 * A holder's lease, by its own report: another coordinator may have granted a longer one than `known`. Whether a lease firewall
 * came with it is not known, so the wait includes the fence bound.
 */
export function leaseReportedBy(
  { leaseRemainingMs, fenceMs, server }: Poll,
  known: Pick<LeaseRecord, "ttlMs" | "fenceMs">,
): Pick<LeaseRecord, "ttlMs" | "fenceMs" | "hasLeaseDoor"> & Partial<LeaseRecord> {
  return {
    ttlMs: Math.max(known.ttlMs, Math.min(Math.ceil(leaseRemainingMs ?? 0), MAX_PROMISE_MS)),
    fenceMs: Math.max(known.fenceMs, fenceMs),
    hasLeaseDoor: false,
    ...(server?.position && { position: server.position, ...paddingOf(server.health) }),
  };
}

/** The last epoch in which a member's log may hold writes of its own, as reported, or as assumed for a lost state. */
export function ownEpochOf({ durable, live }: ClusterState, name: MemberName): Epoch {
  const said = live.hosts[name]?.poll.ownEpoch ?? 0;
  return Math.max(said, durable.identities[name]?.assumedEpoch ?? 0);
}

/** Combines two vouchers. Numbers never go back. Policy, durability and excluded members are those of the later one. */
export function merged(a: Voucher, b: Voucher): Voucher {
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
    ...(later.stopped && { stopped: later.stopped }),
    ...(operatedWallMs !== undefined && { operatedWallMs }),
  };
}

function exclusionsOf({ members }: DurableState): Exclusion[] {
  return Object.values(members).flatMap(({ name, reason }): Exclusion[] =>
    isSetByOperator(reason) && (reason.kind === "manually-failed" || reason.kind === "manually-shunned")
      ? [{ member: name, as: reason.kind }]
      : [],
  );
}

/**
 * Whether a member remembers numbers that this coordinator has not reached, without a voucher to prove them. It would
 * obey no command. (With that proof the coordinator would restore its state from the members: ID-9.)
 */
export function hasSeenNewerNumbers(
  durable: Pick<DurableState, "epoch" | "op" | "restoration">,
  poll: Pick<Poll, "epochSeen" | "attempted" | "released" | "opSeen">,
): boolean {
  if (durable.restoration?.kind === "reporting") return false;
  return Math.max(poll.epochSeen, poll.attempted, poll.released) > durable.epoch || poll.opSeen > durable.op;
}
