/**
 * Ensures that only one of several coordinators decides. A self-hosted coordinator is a folder, and folders get copied:
 * by a move, by a restore while the original runs, or with a cloned machine. Each such copy is an installation, and has
 * a number.
 *
 *   (moved, or `takeover`) -> unconfirmed -> confirmed -> (a poll names a higher number) -> superseded
 *
 * A coordinator that takes over gives itself a higher number. Members store the highest number that they have seen,
 * obey no lower one, and name it in each poll. The new coordinator decides nothing and grants no lease until every
 * member that another coordinator could open has named the new number. Otherwise each coordinator could open a primary.
 * Meanwhile the primary writes on promises.
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { isPairActive } from "../../../domain/standby.ts";
import { emit, type StepContext } from "../state/context.ts";
import type { TakeoverCause } from "../state/events.ts";
import { type ClusterResponse, refused } from "../state/responses.ts";
import {
  type ClusterEvent,
  type ClusterState,
  type DurableState,
  newLiveState,
  type Installation,
} from "../state/state.ts";
import { isLeaseHolder, isRestoring, leaseReportedBy } from "../state/voucher.ts";

/**
 * An installation number is a time in seconds, multiplied by this, plus a random value. So the later of two takeovers
 * has the higher number. Spec: ONE-1
 */
const NUMBERS_PER_SECOND = 2 ** 20;
/**
 * How many earlier installation numbers are remembered. A member's voucher (a signed summary of the coordinator's
 * state) with an older number counts as unknown.
 */
const MAX_PAST_INSTALLATIONS = 16;

/** Whether this coordinator may grant leases and give commands. */
export function isDeciding({ durable: { installation } }: Pick<ClusterState, "durable">): boolean {
  return installation.standing !== "unconfirmed" && installation.supersededBy === null;
}

/** Whether this is a standby: another coordinator decides, and this one takes over automatically if that is lost. */
export function isStandby({ durable: { installation, pair } }: Pick<ClusterState, "durable">): boolean {
  return installation.supersededBy !== null && isPairActive(pair);
}

/**
 * Begins a takeover if another coordinator may still be running. That is so if this one has started in another location
 * than last time, or if the dataservice was created again over existing members. Storage without a recorded location
 * does not count as moved. A moved coordinator that has a standby becomes the standby instead, because the other one
 * may be deciding with newer state. Spec: ONE-1
 */
export function checkLocation(ctx: StepContext, { place, random }: Extract<ClusterEvent, { kind: "placed" }>): void {
  const { installation, restoration } = ctx.durable;
  const isMoved = installation.place !== null && installation.place !== place;
  const isRecreated = installation.number === 0 && restoration?.kind === "reporting" && restoration.ownVersion === 0;
  if (isMoved && isPairActive(ctx.durable.pair)) setInstallation(ctx, installationForCopy(ctx.durable, place));
  else if (isMoved || (isRecreated && isDeciding(ctx)))
    beginTakeover(ctx, { random, cause: isMoved ? "moved" : "created" });
  if (installation.place !== place) setInstallation(ctx, { place });
}

export function beginTakeover(ctx: StepContext, by: { random: number; cause: TakeoverCause }): void {
  const { installation } = ctx.durable;
  const highest = Math.max(installation.number, installation.supersededBy ?? 0);
  const second = Math.max(Math.floor(highest / NUMBERS_PER_SECOND) + 1, Math.floor(ctx.live.wallMs / 1_000));
  const number = second * NUMBERS_PER_SECOND + Math.floor(by.random * NUMBERS_PER_SECOND);
  const past = appendToPast(ctx.durable);
  setInstallation(ctx, { number, standing: "unconfirmed", supersededBy: null, past });
  // The reports so far may have been sent to the previous coordinator's number, so they must not count as confirming
  // this takeover.
  ctx.live = { ...ctx.live, hosts: {} };
  emit(ctx, { kind: "coordinator-taking-over", installation: number, cause: by.cause });
}

/**
 * Builds the `installation` field for a copy of the state `source`, which must not decide. It records the original's
 * version, so that the copy's own writes do not make it look up to date.
 */
export function installationForCopy(source: DurableState, place: string | null): Installation {
  const { number, supersededBy } = source.installation;
  return { number, place, standing: "unconfirmed", supersededBy: supersededBy ?? number, past: appendToPast(source) };
}

/**
 * Returns the list of earlier installation numbers with the present one added. An unconfirmed number is not added,
 * because no voucher was signed under it.
 */
function appendToPast({ version, epoch, op, syncVersion, installation }: DurableState): Installation["past"] {
  const { number, standing, past } = installation;
  const leaving = standing === "unconfirmed" ? [] : [{ number, version, orders: { epoch, op, syncVersion } }];
  return [...past, ...leaving].slice(-MAX_PAST_INSTALLATIONS);
}

/**
 * Stops deciding if a coordinator with a higher number exists, because members no longer obey this one. `host` is the
 * host that has reported that number, or null if the other coordinator has reported it itself. Spec: ONE-2
 */
export function supersedeIfHigher(ctx: StepContext, host: HostName | null, signedNumber: number): void {
  const { number, supersededBy } = ctx.durable.installation;
  if (signedNumber <= (supersededBy ?? number)) return;
  setInstallation(ctx, { supersededBy: signedNumber });
  ctx.live = { ...ctx.live, standby: { ...ctx.live.standby, since: ctx.live.at, polls: {} } };
  emit(ctx, { kind: "coordinator-superseded", installation: signedNumber, host });
}

/**
 * Completes a takeover once the members have confirmed it. Returns true if the coordinator begins to decide now.
 * Spec: ONE-3
 */
export function confirmTakeover(ctx: StepContext): boolean {
  const { standing } = ctx.durable.installation;
  if (standing === "confirmed" || unconfirmedMembers(ctx).length > 0) return false;
  if (standing === "forced") setInstallation(ctx, { standing: "confirmed" });
  else beginToDecide(ctx, []);
  return standing === "unconfirmed";
}

/**
 * Makes this coordinator the deciding one. `waived` are the members whose confirmation an operator has skipped by
 * force. The in-memory state is reset as after a restart, so that all waits begin again: another coordinator may have
 * extended the lease until this moment.
 */
export function beginToDecide(ctx: StepContext, waived: MemberName[]): void {
  inheritLease(ctx);
  const { generation, wallMs, random, at, originAt, nonceCounter, timelineSeen } = ctx.live;
  const fresh = newLiveState(generation, wallMs, random);
  const nonces = Math.max(fresh.nonceCounter, nonceCounter);
  ctx.live = { ...fresh, originAt: originAt + at, nonceCounter: nonces, endNonce: nonces, timelineSeen };
  setInstallation(ctx, { standing: waived.length > 0 ? "forced" : "confirmed" });
  emit(ctx, { kind: "coordinator-took-over", installation: ctx.durable.installation.number, waived });
}

/**
 * Updates the stored lease from the primary's report. A lease can change without a new state version, so nothing else
 * would show that this coordinator's copy of it is outdated. With an outdated, shorter lease, a successor could open
 * while the primary still writes. Spec: ONE-3
 */
function inheritLease(ctx: StepContext): void {
  const { lease, live } = ctx;
  const poll = lease && live.hosts[lease.member]?.poll;
  if (!lease || !poll || poll.attempted !== lease.epoch || !isLeaseHolder(ctx, poll)) return;
  ctx.lease = { ...lease, ...leaseReportedBy(poll, lease), grantedWallMs: live.wallMs };
}

/** The members that must still confirm this coordinator's takeover, by naming its number in a poll. Spec: ONE-3 */
export function unconfirmedMembers(state: ClusterState): MemberName[] {
  const { number } = state.durable.installation;
  return [...new Set(electableElsewhere(state, state.live.hosts))].filter((name) => {
    const poll = Object.hasOwn(state.live.hosts, name) ? state.live.hosts[name]?.poll : undefined;
    return !poll || poll.installation?.number !== number;
  });
}

/**
 * The members that another coordinator could open. While the primary holds its reign, the other coordinator can end it
 * only by timeout, and can then elect only from the electorate. After a release, any member can be elected. If this
 * state is outdated, the newest electorate may name members that it does not know. Spec: ONE-3
 */
export function electableElsewhere(state: ClusterState, hosts: Record<HostName, { poll: Poll }>): MemberName[] {
  const { phase, electorate, members } = state.durable;
  if (phase.kind === "reigning" && phase.opened && !isRestoring(state)) {
    const poll = hosts[phase.primary]?.poll;
    // A removal that never reached the primary may be unknown to the other coordinator too, so the primary's own list
    // counts as well.
    const primarysList = poll?.installation?.electorate ?? [];
    if (!poll || isLeaseHolder(state, poll)) return [phase.primary, ...electorate.members, ...primarysList];
  }
  const [newest] = Object.values(hosts)
    .filter(({ poll }) => poll.electorateVersion > electorate.version)
    .toSorted((a, b) => b.poll.electorateVersion - a.poll.electorateVersion);
  return [...Object.keys(members), ...(newest?.poll.installation?.electorate ?? [])];
}

/** The refusal that a coordinator sends while it does not decide: to operators, and to agents that get no reply. */
export function refuseNotDeciding({ durable }: Pick<ClusterState, "durable">): ClusterResponse {
  if (durable.installation.supersededBy !== null) return refuseSuperseded({ durable });
  return refused(
    "coordinator-taking-over",
    `the coordinator of '${durable.dataservice}' takes over from another, and decides nothing until the members have confirmed that: \`ls\` names those that are missing`,
  );
}

export function refuseSuperseded({ durable }: Pick<ClusterState, "durable">): ClusterResponse {
  const other = durable.installation.supersededBy === null ? undefined : durable.pair?.other.url;
  if (isStandby({ durable }))
    return refused(
      "coordinator-standby",
      `this is the standby coordinator of '${durable.dataservice}': the active coordinator is ${other}`,
    );
  return refused(
    "coordinator-superseded",
    `another coordinator has taken '${durable.dataservice}' over: use ${other ?? "its address"}, or run \`takeover\` at this one`,
  );
}

function setInstallation(ctx: StepContext, patch: Partial<Installation>): void {
  ctx.durable = { ...ctx.durable, installation: { ...ctx.durable.installation, ...patch } };
}
