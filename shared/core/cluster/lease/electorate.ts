/**
 * The electorate: the members that may be elected, as the primary knows them. The list comes with the primary's lease.
 *
 * Without the coordinator a primary writes only while every member on its list promises (Spec: ALONE-4). So while the
 * coordinator hears the primary, it removes members that cannot promise or would not be elected. A removal counts at
 * once: a primary with the older, longer list only asks for more promises. An added member can be elected only after
 * the primary has confirmed the new list. Until then the primary may not know the member, and not ask for its promise.
 */
import { isSetByOperator, type StateReason } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isHeard, isOnline, isSilent } from "../datasources.ts";
import { restartExpiryWait } from "./lease.ts";
import { isOfTime } from "./promises.ts";
import type { ClusterState, PhaseOf } from "../state.ts";
import { type StepContext, emitOnce, member } from "../context.ts";

/** Updates the electorate from what is known at this step. Spec: ALONE-6 */
export function tendElectorate(ctx: StepContext): void {
  adoptNewerVersion(ctx);
  const { phase, members } = ctx.durable;
  switch (phase.kind) {
    case "founding":
    case "deposing":
      return;
    case "reigning":
      if (!phase.opened) return;
      noteConfirmation(ctx, phase);
      // Change the list only if the primary can learn of it: otherwise a change would only remove possible successors.
      if (isHeard(ctx, phase.primary)) setElectorate(ctx, namesFit(ctx, phase.primary), "to-be-confirmed");
      return;
    case "collecting":
    case "vacant":
      // After `released` or `asserted` no primary writes under the old list any more.
      if (isOfTime(phase.proof)) return;
      return setElectorate(
        ctx,
        Object.values(members)
          .filter(({ name, neverPrimary }) => !neverPrimary && (isListed(ctx, name) || isHeard(ctx, name)))
          .map(({ name }) => name),
        "at-once",
      );
  }
}

/** How far a reported version may be ahead of ours. A false report beyond it could use up the version numbers. */
const MAX_FORGOTTEN = 1_000_000;

/** A list newer than ours was sent before this coordinator was restored. Its members are unknown: none is confirmed. */
export function adoptNewerVersion(ctx: StepContext): void {
  const { electorate } = ctx.durable;
  // Only members receive the electorate.
  const reported = Object.keys(ctx.durable.members).map((name) => ctx.live.hosts[name]?.poll.electorateVersion ?? 0);
  const believed = reported.filter((version) => version <= electorate.version + MAX_FORGOTTEN);
  const highest = Math.max(electorate.version, ...believed);
  if (highest === electorate.version) return;
  ctx.durable = {
    ...ctx.durable,
    electorate: { ...electorate, version: highest + 1, unconfirmed: electorate.members },
  };
}

/** Whether a member may be elected: it is on every list that the last primary may use. Spec: ALONE-6 */
export function isElectable({ durable: { electorate } }: Pick<ClusterState, "durable">, name: MemberName): boolean {
  return electorate.members.includes(name) && !electorate.unconfirmed.includes(name);
}

/** Whether the primary has stored a list without this member, and so needs no promise from it. */
export function isKnownToBeOut({ durable, live }: ClusterState, name: MemberName, primary: MemberName): boolean {
  const { members, version } = durable.electorate;
  return !members.includes(name) && (live.hosts[primary]?.poll.electorateVersion ?? 0) >= version;
}

/**
 * Whether the primary needs a promise from any other member. If not, it may write on without the coordinator, and time
 * does not end its reign.
 */
export function needsPromises(state: Pick<ClusterState, "durable">, { primary }: { primary: MemberName }): boolean {
  return state.durable.electorate.members.some((name) => name !== primary && isElectable(state, name));
}

/**
 * Whether a member that must promise, or the primary itself, has sent a poll since `at`. Until then the primary may live on
 * promises of which the coordinator has not heard.
 * Spec: PROOF-7
 */
export function isElectorateHeard(
  state: Pick<ClusterState, "durable" | "live">,
  primary: MemberName,
  at: number,
): boolean {
  return Object.entries(state.live.hosts).some(
    ([name, { sentAt }]) => sentAt >= at && (name === primary || isElectable(state, name)),
  );
}

/** To be called when a lease has expired. Reports once if that does not end the reign. */
export function emitEmptyElectorate(
  ctx: StepContext,
  { epoch, primary }: { epoch: number; primary: MemberName },
): void {
  if (!needsPromises(ctx, { primary })) emitOnce(ctx, { kind: "electorate-empty", epoch, member: primary });
}

/**
 * Removes a member whose agent has lost its state: it may have given a promise that it has forgotten. It can be elected
 * only after the primary has confirmed a list with it again.
 */
export function removeFromElectorate(ctx: StepContext, name: MemberName): void {
  const { version, members, unconfirmed } = ctx.durable.electorate;
  if (!members.includes(name)) return;
  const without = (names: readonly MemberName[]) => names.filter((other) => other !== name);
  const electorate = { version: version + 1, members: without(members), unconfirmed: without(unconfirmed) };
  ctx.durable = { ...ctx.durable, electorate };
}

function isListed({ durable }: StepContext, name: MemberName): boolean {
  return durable.electorate.members.includes(name);
}

/** Reads from the primary's poll which version of the list it has stored on disk. */
function noteConfirmation(ctx: StepContext, { primary, epoch }: PhaseOf<"reigning">): void {
  const { electorate } = ctx.durable;
  const poll = ctx.live.hosts[primary]?.poll;
  if (electorate.unconfirmed.length === 0 || poll?.attempted !== epoch || poll.server?.phase !== "open") return;
  if (poll.electorateVersion < electorate.version) return;
  ctx.durable = { ...ctx.durable, electorate: { ...electorate, unconfirmed: [] } };
  // Until this confirmation the primary may have lived on promises under the shorter list. So the wait starts again.
  if (ctx.lease?.epoch === epoch) restartExpiryWait(ctx, ctx.lease);
}

function namesFit(ctx: StepContext, primary: MemberName): MemberName[] {
  return Object.keys(ctx.durable.members).filter((name) => {
    if (name === primary) return true;
    if (isListed(ctx, name)) return !mustGo(ctx, name);
    return isOnline(ctx, name) && isHeard(ctx, name) && !mustGo(ctx, name);
  });
}

const OUT: ReadonlySet<StateReason["kind"]> = new Set(["diverged", "needs-provision", "identity-forked"]);

/** Whether a member must leave the electorate: it could give no promise, or would not be elected. Spec: ALONE-6 */
function mustGo(ctx: StepContext, name: MemberName): boolean {
  const { state, reason, neverPrimary, replicator } = member(ctx, name);
  if (replicator !== undefined) return true;
  const isOut = neverPrimary || state === "shunned" || OUT.has(reason.kind);
  return isOut || isSetByOperator(reason) || isSilent(ctx, name);
}

function setElectorate(ctx: StepContext, members: MemberName[], how: "at-once" | "to-be-confirmed"): void {
  const { electorate } = ctx.durable;
  const added = members.filter((name) => !electorate.members.includes(name));
  const struck = electorate.members.filter((name) => !members.includes(name));
  const unconfirmed =
    how === "at-once" ? [] : [...electorate.unconfirmed.filter((name) => members.includes(name)), ...added];
  const isSame = added.length === 0 && struck.length === 0;
  if (isSame && unconfirmed.length === electorate.unconfirmed.length) return;
  const version = isSame ? electorate.version : electorate.version + 1;
  ctx.durable = {
    ...ctx.durable,
    electorate: { version, members: isSame ? electorate.members : members, unconfirmed },
  };
}
