/**
 * The standby coordinator is a superseded coordinator that keeps a copy of the active one's state, and begins a
 * takeover automatically. Safety depends only on the takeover (installation.ts), and on nothing in this file.
 *
 *   deciding -> (the other has a higher number) -> standby -> (members get no answer) -> taking over -> deciding
 */
import type { Poll, Coordinators } from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { isPairActive, mirrorPair, type PairStatus } from "../../../domain/standby.ts";
import { emit, type StepContext } from "../state/context.ts";
import type { ClusterEvent, ClusterState, DurableState, StandbyWatch } from "../state/state.ts";
import { lastVouchedFor } from "../state/voucher.ts";
import {
  installationForCopy,
  beginTakeover,
  electableElsewhere,
  isDeciding,
  supersedeIfHigher,
} from "./installation.ts";

/** A standby compares its copy every few seconds, so after this long it counts as missing. */
const MISSING_AFTER_MS = 10_000;
/**
 * Extra time for an agent's next poll to arrive. An agent that gets no answer times out on a new connection, and then
 * pauses for at most half of this.
 */
const RETRY_SLACK_MS = 2_000;
/**
 * How long a coordinator that returns from an outage answers nobody. That is long enough for the standby to begin a
 * takeover that is due, and for a member to report the standby's new number.
 */
const RETURN_WAIT_MS = 5_000;

export function describeStanding({ durable }: Pick<ClusterState, "durable">): PairStatus {
  const { number, supersededBy } = durable.installation;
  if (isDeciding({ durable })) return { role: "deciding", number, version: durable.version };
  const role = supersededBy === null ? "taking-over" : "superseded";
  return { role, number, version: lastVouchedFor(durable).version };
}

/**
 * Whether the state `source` may replace this coordinator's copy. It must come from the coordinator with the highest
 * known number, and that coordinator must be deciding. Otherwise an outdated coordinator could overwrite a newer copy.
 * Spec: STANDBY-1
 */
export function mayCopy({ installation: { supersededBy } }: DurableState, source: DurableState): boolean {
  return supersededBy !== null && isDeciding({ durable: source }) && source.installation.number >= supersededBy;
}

/**
 * Converts another coordinator's state into the standby's copy. `place` identifies where the standby runs. The copy
 * decides nothing until it has taken over. Spec: STANDBY-1
 */
export function toStandbyCopy(source: DurableState, place: string | null): DurableState {
  return {
    ...source,
    installation: installationForCopy(source, place),
    ...(source.pair && { pair: mirrorPair(source.pair) }),
  };
}

/** Records news of the other coordinator. News with an older pair id is outdated, and is ignored. Spec: STANDBY-3 */
export function recordPairNews(
  ctx: StepContext,
  { pair, other, isLate }: Extract<ClusterEvent, { kind: "paired" }>,
): void {
  const known = ctx.durable.pair?.id ?? 0;
  if (pair.id < known) return;
  if (pair.id > known) {
    ctx.durable = { ...ctx.durable, pair };
    setWatch(ctx, { currentAt: null, isMissed: true });
    if (pair.isEnded) emit(ctx, { kind: "standby-changed", url: pair.other.url, to: "removed" });
  }
  if (isLate) setWatch(ctx, { currentAt: null });
  if (other === null) return;
  supersedeIfHigher(ctx, null, other.number);
  const own = describeStanding(ctx);
  const isCopy = other.role === "superseded" && other.number === own.number && other.version === own.version;
  if (pair.isEnded || own.role !== "deciding" || !isCopy) return;
  if (ctx.live.standby.isMissed) emit(ctx, { kind: "standby-changed", url: pair.other.url, to: "current" });
  setWatch(ctx, { currentAt: ctx.live.at, isMissed: false });
}

/** Reports once that the standby has no current copy. */
export function reportMissingStandby(ctx: StepContext): void {
  const { pair } = ctx.durable;
  const { currentAt, isMissed } = ctx.live.standby;
  if (!isPairActive(pair) || isMissed || ctx.live.at - (currentAt ?? 0) < MISSING_AFTER_MS) return;
  setWatch(ctx, { isMissed: true });
  emit(ctx, { kind: "standby-changed", url: pair.other.url, to: "missing" });
}

/**
 * Records an admissible poll at the standby. Begins the takeover once every member that would have to confirm it is
 * polling the standby. A coordinator that has just become the standby first waits for `takeoverMs`, or the two would
 * keep taking over from each other. Spec: STANDBY-2
 */
export function recordStandbyPoll(ctx: StepContext, poll: Poll): void {
  const { at, random, standby } = ctx.live;
  setWatch(ctx, { polls: { ...standby.polls, [poll.host]: { poll, at } } });
  if (at - standby.since < ctx.durable.settings.takeoverMs || awaitedByStandby(ctx).length > 0) return;
  beginTakeover(ctx, { random, cause: "unanswered" });
}

/**
 * Decides whether the active coordinator refuses a poll so that its standby can take over cleanly. Returns the state to
 * keep if it refuses, and null if it answers. Spec: STANDBY-3
 */
export function deferToStandby(state: ClusterState, poll: Poll, at: number): ClusterState | null {
  const { pair, installation } = state.durable;
  if (!isPairActive(pair) || installation.standing !== "confirmed") return null;
  return poll.server === null && hearsNoMember(state, at) ? state : returningFromOutage(state, poll, at);
}

/**
 * Whether no member has polled recently. Routers are refused then, because a router that gets replies would never
 * follow the members to the standby. Spec: STANDBY-3
 */
function hearsNoMember({ durable: { members, settings }, live }: ClusterState, at: number): boolean {
  const lastMemberPollAt = Math.max(0, ...Object.keys(members).map((name) => live.hosts[name]?.handledAt ?? 0));
  return at - lastMemberPollAt > settings.pollMs + 2 * settings.pollTimeoutMs;
}

/**
 * Makes a coordinator that returns from an outage answer nobody for a moment, in case its standby is just taking over.
 * A reply would give a member a summary of newer state (a voucher) than the standby's copy has. The standby would then
 * have to recover as after a restore from a backup. Spec: STANDBY-3
 */
function returningFromOutage(state: ClusterState, { unansweredMs = 0 }: Poll, at: number): ClusterState | null {
  const { durable, live } = state;
  const { takeoverMs } = durable.settings;
  const { returnedAt } = live.standby;
  const lastPollAt = Math.max(...Object.values(live.hosts).map(({ handledAt }) => handledAt));
  if (returnedAt !== null && returnedAt > lastPollAt) return at - returnedAt < RETURN_WAIT_MS ? state : null;
  if (unansweredMs < takeoverMs || at - lastPollAt < takeoverMs) return null;
  return { ...state, live: { ...live, standby: { ...live.standby, returnedAt: at } } };
}

/**
 * Records the time of an operator's change, so that a standby can tell whether its copy lacks one. Otherwise it could
 * stay in AUTOMATIC against an operator's last decision. Spec: STANDBY-5
 */
export function markOperatorChange(durable: DurableState, wallMs: number): DurableState {
  if (!isPairActive(durable.pair)) return durable;
  return { ...durable, operatedWallMs: Math.max(Math.floor(wallMs), (durable.operatedWallMs ?? 0) + 1) };
}

/** The hosts that poll the standby, and have had no answer from the active coordinator for `takeoverMs`. */
export function unansweredHosts({ durable: { settings }, live }: ClusterState): StandbyWatch["polls"] {
  const oldest = live.at - 2 * settings.pollTimeoutMs - RETRY_SLACK_MS;
  return Object.fromEntries(
    Object.entries(live.standby.polls).filter(
      ([, { poll, at }]) => at >= oldest && (poll.unansweredMs ?? 0) >= settings.takeoverMs,
    ),
  );
}

/** The members for which the standby waits before it takes over. */
export function awaitedByStandby(state: ClusterState): MemberName[] {
  const hosts = unansweredHosts(state);
  return [...new Set(electableElsewhere(state, hosts))].filter((name) => !Object.hasOwn(hosts, name));
}

/**
 * The coordinators' addresses that the sender of a poll must store, so that it can reach the standby in an outage; null
 * if it has them. Spec: STANDBY-4
 */
export function coordinatorsFor({ durable: { pair } }: ClusterState, poll: Poll): Coordinators | null {
  if (!pair || poll.coordinatorsId === pair.id) return null;
  return { id: pair.id, addresses: pair.isEnded ? [pair.own] : [pair.own, pair.other] };
}

export interface StandbyView {
  url: string;
  state: "online" | "missing";
  /** The reporting hosts that have not stored the standby's address. */
  unknownTo: HostName[];
}

/** The standby as the active coordinator sees it; null if there is none, or if this coordinator does not decide. */
export function describeStandby({ durable, live }: ClusterState): StandbyView | null {
  const { pair, settings } = durable;
  if (!isPairActive(pair) || !isDeciding({ durable })) return null;
  const { currentAt } = live.standby;
  const unaware = Object.values(live.hosts).filter(
    ({ poll, handledAt }) => poll.coordinatorsId !== pair.id && live.at - handledAt < settings.silentMs,
  );
  return {
    url: pair.other.url,
    state: currentAt !== null && live.at - currentAt < MISSING_AFTER_MS ? "online" : "missing",
    unknownTo: unaware.map(({ poll }) => poll.host).toSorted(),
  };
}

function setWatch(ctx: StepContext, patch: Partial<StandbyWatch>): void {
  ctx.live = { ...ctx.live, standby: { ...ctx.live.standby, ...patch } };
}
