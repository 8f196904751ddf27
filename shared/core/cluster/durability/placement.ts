/** Where the replicas are that acknowledge a primary's commits: the setting `syncSite`. Spec: SITE-4 */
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

/** The members that could acknowledge for this primary, in whatever state they are. All others, if its sites have too few. */
export function acknowledgersFor(state: Stored, primary: MemberName): MemberName[] {
  const { members, syncPolicy } = state.durable;
  const others = Object.keys(members).filter((name) => name !== primary && !members[name]?.neverPrimary);
  const placed = others.filter((name) => isPlaced(state, primary, name));
  return placed.length >= syncPolicy.k ? placed : others;
}

/** The primary's sync set, and the replicas that would join it if they streamed. Of several that fail, the set keeps only the last. */
export function awaitedBy(state: Stored, primary: MemberName): MemberName[] {
  const { members, syncTold } = state.durable;
  const placed = acknowledgersFor(state, primary);
  const joining = Object.values(members).flatMap(({ name, reason, replicator }) =>
    placed.includes(name) && !isSetByOperator(reason) && replicator === undefined ? [name] : [],
  );
  return [...new Set([...(syncTold[primary]?.members ?? []), ...joining])];
}

/** Those of the `fit` replicas that are to acknowledge. Others stand in only with `degrade`, or for a lost site. */
export function placedAmong(state: ClusterState, primary: MemberName, fit: MemberName[]): MemberName[] {
  const { settings, syncPolicy, isSiteLost } = state.durable;
  if (settings.syncSite === "any") return fit;
  const wanted = acknowledgersFor(state, primary);
  if (isSiteLost && settings.syncSite === "remote") {
    // The members of the lost site are ONLINE until their silence has lasted.
    const left = wanted.filter((name) => isHeard(state, name) && isPossibleSuccessor(state, name));
    if (left.length < syncPolicy.k) return fit.filter((name) => isHeard(state, name));
  }
  const placed = fit.filter((name) => wanted.includes(name));
  return placed.length < syncPolicy.k && syncPolicy.onLoss === "degrade" ? fit : placed;
}

/** Ends the exception for a lost site once enough replicas in other sites stream again. */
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
