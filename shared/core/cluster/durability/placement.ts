/**
 * Applies the setting `syncSite`, which says in which sites the replicas must be that acknowledge a primary's commits.
 * Spec: SITE-4
 */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { StepContext } from "../context.ts";
import { isHeard, isPossibleSuccessor, streamsFrom } from "../datasources.ts";
import { areApart } from "../sites.ts";
import type { ClusterState } from "../state.ts";

type Stored = Pick<ClusterState, "durable">;

export function isPlaced(state: Stored, primary: MemberName, name: MemberName): boolean {
  const { syncSite } = state.durable.settings;
  return syncSite === "any" || areApart(state, primary, name) === (syncSite === "remote");
}

/**
 * The members that could acknowledge for this primary, whatever their state. If the sites that `syncSite` allows have
 * fewer than `k`, members of all sites count.
 */
export function acknowledgersFor(state: Stored, primary: MemberName): MemberName[] {
  const { members, syncPolicy } = state.durable;
  const others = Object.keys(members).filter((name) => name !== primary && !members[name]?.neverPrimary);
  const placed = others.filter((name) => isPlaced(state, primary, name));
  return placed.length >= syncPolicy.k ? placed : others;
}

/**
 * The members of the primary's sync set, plus the replicas that would join it if they streamed. The set alone is not
 * enough: when several replicas fail, it keeps only the last.
 */
export function awaitedBy(state: Stored, primary: MemberName): MemberName[] {
  const { members, syncTold } = state.durable;
  const placed = acknowledgersFor(state, primary);
  const joining = Object.values(members).flatMap(({ name, reason, replicator }) =>
    placed.includes(name) && !isSetByOperator(reason) && replicator === undefined ? [name] : [],
  );
  return [...new Set([...(syncTold[primary]?.members ?? []), ...joining])];
}

/**
 * Selects the replicas that are to acknowledge from the eligible ones. Replicas in the wrong site stand in only with
 * `degrade`, or after the loss of a site.
 */
export function placedAmong(state: ClusterState, primary: MemberName, fit: MemberName[]): MemberName[] {
  const { settings, syncPolicy, isSiteLost } = state.durable;
  if (settings.syncSite === "any") return fit;
  const wanted = acknowledgersFor(state, primary);
  if (isSiteLost && settings.syncSite === "remote") {
    // The members of the lost site stay ONLINE until they have been silent for `silentMs`, so their state is not
    // enough. Commits would hang if the set named only them.
    const left = wanted.filter((name) => isHeard(state, name) && isPossibleSuccessor(state, name));
    if (left.length < syncPolicy.k) return fit.filter((name) => isHeard(state, name));
  }
  const placed = fit.filter((name) => wanted.includes(name));
  return placed.length < syncPolicy.k && syncPolicy.onLoss === "degrade" ? fit : placed;
}

/** Clears `isSiteLost` once `k` replicas in other sites stream again, so that local replicas no longer stand in. */
export function noteSiteBack(ctx: StepContext, primary: MemberName): void {
  if (!ctx.durable.isSiteLost) return;
  const { isSiteLost: _, ...durable } = ctx.durable;
  const back = Object.keys(durable.members).filter(
    (name) =>
      areApart(ctx, primary, name) &&
      isPossibleSuccessor(ctx, name) &&
      isHeard(ctx, name) &&
      streamsFrom(ctx, name, primary),
  );
  if (back.length >= durable.syncPolicy.k) ctx.durable = durable;
}
