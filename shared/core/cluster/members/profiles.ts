/**
 * Tracks each server's profile, which is its configuration as the running server reports it. This file decides when
 * agents are asked for it, and finds how each member differs from the primary. Times are on the machine's clock.
 *
 * Profiles travel in polls because the alternatives are worse: host checks run too rarely, and agents that query each
 * other's servers would need a superuser's login across hosts. All rules in `pg_hba.conf` are compared, even those that
 * no session uses now. Otherwise the rule for a nightly job would be missed. Spec: ALIKE-1
 */
import {
  type Difference,
  compareProfiles,
  isDifferenceAllowed,
  getProfileValue,
  sortWorstFirst,
} from "../../../domain/differences.ts";
import type { Poll, ProfileOrder } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type KnownProfile, PROFILE_TIMEOUT_MS, type Profiles } from "../../../domain/server-profile.ts";
import type { StepContext } from "../state/context.ts";
import { isReporting } from "./datasources.ts";
import { lastPrimary } from "./sites.ts";
import type { ClusterState } from "../state/state.ts";

/** For this long after a primary has opened, its reconnecting clients need the CPU, so optional work waits. */
const RECONNECT_MS = 1_000;

const UNKNOWN: KnownProfile = {
  answered: 0,
  failure: null,
  changed: 0,
  basis: "",
  digest: "",
  profile: null,
  collations: [],
};

export function setProfiles(ctx: StepContext, change: Partial<Profiles>): void {
  ctx.live = { ...ctx.live, profiles: { ...ctx.live.profiles, ...change } };
}

/**
 * Makes every agent read its server's profile again. `waiting` says whether an operator or a switch waits for the
 * result.
 */
export function requestProfiles(ctx: StepContext, waiting?: "requested" | "forSwitch"): void {
  const asked = ctx.live.profiles.asked + 1;
  setProfiles(ctx, { asked, askedAt: ctx.live.at, ...(waiting && { [waiting]: asked }) });
}

export function knownProfile({ live: { profiles } }: ClusterState, name: MemberName): KnownProfile {
  return (Object.hasOwn(profiles.members, name) ? profiles.members[name] : undefined) ?? UNKNOWN;
}

/**
 * Records the profile that a poll carries. If it may have changed, all members are asked for theirs again, because they
 * may have had the same change.
 */
export function recordProfile(ctx: StepContext, poll: Poll): void {
  const { host, profile: report } = poll;
  const before = knownProfile(ctx, host);
  if (!report && before === UNKNOWN) return;
  const { id = 0, digest = "", failure = null, profile = null } = report ?? {};
  const basis = computeProfileBasis(poll);
  const isNew = profile !== null && digest !== before.digest;
  const isChanged = isNew || basis !== before.basis;
  const isComplete = isNew || digest === before.digest || failure !== null;
  const answered = isComplete && id <= ctx.live.profiles.asked ? id : before.answered;
  // An agent that has just started has not read its profile yet, and sends an empty digest. Keep the collations that
  // are known.
  const collations = digest === "" ? before.collations : (report?.collations ?? []);
  const isSame = failure === before.failure && JSON.stringify(collations) === JSON.stringify(before.collations);
  if (!isChanged && answered === before.answered && isSame) return;
  if (isChanged) requestProfiles(ctx);
  const changed = isChanged ? ctx.live.profiles.asked : before.changed;
  const known = { ...before, answered, failure, changed, basis, collations, ...(isNew && { digest, profile }) };
  const others = Object.entries(ctx.live.profiles.members).filter(([name]) => Object.hasOwn(ctx.durable.members, name));
  setProfiles(ctx, { members: { ...Object.fromEntries(others), [host]: report ? known : UNKNOWN } });
}

/** Returns a key that changes whenever something happens that may have changed the profile. */
function computeProfileBasis({ startCount, incarnation, server, config }: Poll): string {
  const isUp = server !== null && server.report.state !== "stopped" && server.report.state !== "starting";
  const version = config?.run && !config.run.outcome ? "changing" : (config?.number ?? 0);
  return [startCount, incarnation, isUp, server?.engineVersion, settingsAwaitingRestart(server), version].join();
}

export function settingsAwaitingRestart(server: Poll["server"] | undefined): string[] {
  return server?.health.troubles.find(({ code }) => code === "restart-pending")?.names ?? [];
}

/**
 * Builds the `profile` field of a reply, which asks the agent for its server's profile. Nothing is requested during a
 * promotion, which needs the CPU and can use the profiles that are already known.
 */
export function profileOrder(state: ClusterState, { host }: Poll): { profile?: ProfileOrder } {
  return mayRequestProfile(state, host)
    ? { profile: { id: state.live.profiles.asked, digest: knownProfile(state, host).digest } }
    : {};
}

function mayRequestProfile(state: ClusterState, name: MemberName): boolean {
  const { phase, plan } = state.durable;
  if (!isProfileReadable(state, name) || (plan?.kind === "switch" && plan.step.kind !== "preparing")) return false;
  if (phase.kind !== "reigning") return phase.kind === "founding" || phase.kind === "vacant";
  // A primary that reports `fencing` is about to be failed over.
  if (state.live.hosts[phase.primary]?.poll.server?.phase === "fencing") return false;
  return phase.opened && state.live.at - state.live.phaseAt >= RECONNECT_MS;
}

/** Whether the member's server runs, and its agent is reporting and supports profiles. */
export function isProfileReadable(state: ClusterState, name: MemberName): boolean {
  const poll = state.live.hosts[name]?.poll;
  return poll?.profile !== undefined && poll.server?.report.state === "running" && isReporting(state, name);
}

/** Whether the member has yet to respond to the request `id`, or to a later one. */
export function owesProfile(state: ClusterState, name: MemberName, id: number): boolean {
  return isProfileReadable(state, name) && knownProfile(state, name).answered < id;
}

/** How long to wait for a profile: two polls, and the time to read it. */
export function profileWaitMs({ durable: { settings } }: ClusterState): number {
  return PROFILE_TIMEOUT_MS + 2 * settings.pollMs;
}

/**
 * Whether the member's and the primary's profiles were both read after the last change of either. Until then a
 * difference may be due to a stale profile.
 */
export function areProfilesCurrent(state: ClusterState, name: MemberName): boolean {
  const both = [name, lastPrimary(state)].map((each) => knownProfile(state, each));
  const changed = Math.max(...both.map((known) => known.changed));
  return both.every(({ answered }) => answered >= changed);
}

export interface MemberDifference extends Difference {
  isAllowed: boolean;
}

/**
 * Compares the member's last profile with the last primary's, and returns the differences, the worst first. Returns
 * null if they cannot be compared. That is so, for example, in a coordinator that started after the primary had failed,
 * because profiles are kept only in memory. Spec: ALIKE-2, ALIKE-4
 */
export function differencesFor(state: ClusterState, name: MemberName): MemberDifference[] | null {
  const reference = lastPrimary(state);
  const [primary, member] = [reference, name].map((each) => knownProfile(state, each).profile);
  const engine = state.live.hosts[name]?.poll.server?.engine;
  // Secret values travel as HMACs, so profiles that were made with different keys would always differ.
  if (!primary || !member || !engine || primary.key !== member.key) return null;
  const { allowedDifferences } = state.durable.settings;
  const sessions = state.live.hosts[reference]?.poll.profile?.sessions ?? 0;
  const isTooSmall = sessions > Number(getProfileValue(member, "max_connections") ?? Infinity);
  return sortWorstFirst(
    compareProfiles({ engine, primary, member }).map((difference) =>
      Object.assign(
        { isAllowed: isDifferenceAllowed(allowedDifferences, difference.name, [name, reference]) },
        difference,
        isTooSmall && difference.name === "max_connections" && { effect: "logins" as const },
      ),
    ),
  );
}

/** Returns the differences that `allowedDifferences` does not cover. */
export function unintendedDifferences(state: ClusterState, name: MemberName): Difference[] {
  return (differencesFor(state, name) ?? []).flatMap(({ isAllowed: isIntended, ...rest }) =>
    isIntended ? [] : [rest],
  );
}

/**
 * Whether a difference is explained by a configuration change under way or by a pending restart. Both are reported
 * elsewhere.
 */
export function isTransientDifference(state: ClusterState, name: MemberName, difference: Difference): boolean {
  const polls = [name, lastPrimary(state)].map((each) => state.live.hosts[each]?.poll);
  const pending = polls.flatMap((poll) => settingsAwaitingRestart(poll?.server)).map((each) => each.toLowerCase());
  const isChanging = (state.durable.config?.change?.reached.length ?? 0) > 0;
  return isChanging || pending.includes(difference.name);
}
