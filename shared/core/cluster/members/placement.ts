/**
 * Applies the setting `syncSite`, which says in which sites the replicas must be that acknowledge a primary's commits.
 * Spec: SITE-4
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { StepContext } from "../state/context.ts";
import { isReporting, isPossibleSuccessor, streamsFrom } from "./datasources.ts";
import { areInDifferentSites } from "./sites.ts";
import type { ClusterState } from "../state/state.ts";

type Stored = Pick<ClusterState, "durable">;

export function matchesSyncSite(state: Stored, primary: MemberName, name: MemberName): boolean {
  const { syncSite } = state.durable.settings;
  return syncSite === "any" || areInDifferentSites(state, primary, name) === (syncSite === "remote");
}

/**
 * The members that could acknowledge for this primary, whatever their state. If the sites that `syncSite` allows have
 * fewer than `k`, members of all sites count.
 */
export function possibleAcknowledgers(state: Stored, primary: MemberName): MemberName[] {
  const { members, syncPolicy } = state.durable;
  const others = Object.keys(members).filter((name) => name !== primary && !members[name]?.neverPrimary);
  const placed = others.filter((name) => matchesSyncSite(state, primary, name));
  return placed.length >= syncPolicy.k ? placed : others;
}

/**
 * The members of the primary's sync set, plus the replicas that would join it if they streamed. The set alone is not
 * enough: when several replicas fail one after another, only the last to fail remains in it.
 */
export function expectedAcknowledgers(state: Stored, primary: MemberName): MemberName[] {
  const { members, syncTold } = state.durable;
  const placed = possibleAcknowledgers(state, primary);
  const joining = Object.values(members).flatMap(({ name, reason, replicator }) =>
    placed.includes(name) && !isSetByOperator(reason) && replicator === undefined ? [name] : [],
  );
  return [...new Set([...(syncTold[primary]?.members ?? []), ...joining])];
}

/**
 * Selects, from the eligible replicas, those that are to acknowledge. Replicas in a site that `syncSite` does not allow
 * are used only with `degrade`, or after the loss of a site.
 */
export function filterBySyncSite(state: ClusterState, primary: MemberName, eligible: MemberName[]): MemberName[] {
  const { settings, syncPolicy, isSiteLost } = state.durable;
  if (settings.syncSite === "any") return eligible;
  const wanted = possibleAcknowledgers(state, primary);
  if (isSiteLost && settings.syncSite === "remote") {
    // The members of the lost site stay ONLINE until they have been silent for `silentMs`, so their state is not
    // enough. Commits would hang if the set named only them.
    const remaining = wanted.filter((name) => isReporting(state, name) && isPossibleSuccessor(state, name));
    if (remaining.length < syncPolicy.k) return eligible.filter((name) => isReporting(state, name));
  }
  const placed = eligible.filter((name) => wanted.includes(name));
  return placed.length < syncPolicy.k && syncPolicy.onLoss === "degrade" ? eligible : placed;
}

/** Clears `isSiteLost` once `k` replicas in other sites stream again, so that local replicas no longer stand in. */
export function clearSiteLostIfBack(ctx: StepContext, primary: MemberName): void {
  if (!ctx.durable.isSiteLost) return;
  const { isSiteLost: _, ...durable } = ctx.durable;
  const streaming = Object.keys(durable.members).filter(
    (name) =>
      areInDifferentSites(ctx, primary, name) &&
      isPossibleSuccessor(ctx, name) &&
      isReporting(ctx, name) &&
      streamsFrom(ctx, name, primary),
  );
  if (streaming.length >= durable.syncPolicy.k) ctx.durable = durable;
}
