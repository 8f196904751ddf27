/**
 * The electorate is the list of members that may be elected. The primary gets that list with its lease.
 *
 * Without the coordinator, a primary keeps writing only while every member on its list promises not to take over
 * (Spec: ALONE-4). One dead member would then stop it. So while the primary polls, the coordinator removes members that could
 * not promise or would not be elected.
 *
 * A removal takes effect at once, because a primary with the older, longer list only asks for more promises. An added
 * member can be elected only after the primary has confirmed the new list. Until then the primary may be writing
 * without that member's promise. Spec: ALONE-6
 */
import { isSetByOperator, type StateReason } from "../../../domain/datasource.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isReporting, isOnline, isSilent } from "../members/datasources.ts";
import { restartExpiryWait } from "./lease.ts";
import { isProofByTimeout } from "./promises.ts";
import type { ClusterState, Identity, PhaseOf } from "../state/state.ts";
import { type StepContext, emitOnce, member, setIdentity } from "../state/context.ts";
import { lastPrimary } from "../members/sites.ts";

/** Adds and removes members, as far as the phase allows. Spec: ALONE-6 */
export function updateElectorate(ctx: StepContext): void {
  adoptNewerVersion(ctx);
  const { phase, members } = ctx.durable;
  switch (phase.kind) {
    case "founding":
    case "deposing":
      return;
    case "reigning":
      if (!phase.opened) return;
      recordConfirmation(ctx, phase);
      // The list changes only while the primary can learn of it. Otherwise a change could only remove possible
      // successors.
      if (isReporting(ctx, phase.primary)) setElectorate(ctx, listFitMembers(ctx, phase.primary), "to-be-confirmed");
      return;
    case "collecting":
    case "vacant":
      // After a proof by timeout the old primary may still be using the old list, so the list must not change. After
      // `released` or `asserted` no primary uses it, so members can be added without a confirmation. The old primary can
      // still resume, but only with the promises of all members that it knows.
      if (isProofByTimeout(phase.proof)) return;
      return setElectorate(
        ctx,
        Object.values(members)
          .filter(({ name, neverPrimary }) => !neverPrimary && (isListed(ctx, name) || isReporting(ctx, name)))
          .map(({ name }) => name)
          .filter(
            (name) => isElectable(ctx, name) || phase.proof === "asserted" || isKnownTo(ctx, phase.deposed, name),
          ),
        "at-once",
      );
  }
}

/**
 * Marks a member that the primary may not ask for a promise yet: it is new, runs on a new host, or has lost its state and
 * with it a promise. Spec: ALONE-11
 */
export function markAsNewcomer({ durable }: StepContext): Pick<Identity, "joinedVersion"> {
  return durable.epoch === 0 ? {} : { joinedVersion: durable.version + 1 };
}

/** Every reply lists the members and their addresses. So a primary knows those that joined before its version. */
export function recordKnownNewcomers(ctx: StepContext, { host, version }: Poll): void {
  if (host !== lastPrimary(ctx)) return;
  for (const [name, { joinedVersion = Infinity }] of Object.entries(ctx.durable.identities))
    if (joinedVersion <= version) setIdentity(ctx, name, { joinedVersion: undefined });
}

function isKnownTo({ durable: { identities } }: StepContext, primary: MemberName | null, name: MemberName): boolean {
  return primary === null || name === primary || identities[name]?.joinedVersion === undefined;
}

/**
 * A reported version that is further ahead than this is ignored. Otherwise one false report could use up all version
 * numbers. Spec: ALONE-6
 */
const MAX_FORGOTTEN = 1_000_000;

/**
 * Raises the electorate's version above any newer one that a member reports. Such a report means that this coordinator
 * was restored. It does not know who was on the newer list, so the primary must confirm all members again.
 */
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

/**
 * Whether the member is on every list that the primary may be using, so that it can be elected safely. Spec: ALONE-6
 */
export function isElectable({ durable: { electorate } }: Pick<ClusterState, "durable">, name: MemberName): boolean {
  return electorate.members.includes(name) && !electorate.unconfirmed.includes(name);
}

/** Whether the primary has stored a list without this member, and so needs no promise from it. */
export function isRemovalConfirmed({ durable, live }: ClusterState, name: MemberName, primary: MemberName): boolean {
  const { members, version } = durable.electorate;
  return !members.includes(name) && (live.hosts[primary]?.poll.electorateVersion ?? 0) >= version;
}

/**
 * Whether the primary needs any other member's promise. If not, it keeps writing without the coordinator, and a timeout
 * proves nothing.
 */
export function needsPromises(state: Pick<ClusterState, "durable">, { primary }: { primary: MemberName }): boolean {
  return state.durable.electorate.members.some((name) => name !== primary && isElectable(state, name));
}

/**
 * Whether the primary, or a member that must promise, has sent a poll since `at`. Until then the primary may be writing
 * on promises that the coordinator does not know of. This does not slow the failover of a dead host, because the
 * replicas keep polling. Spec: PROOF-7
 */
export function hasElectoratePolledSince(
  state: Pick<ClusterState, "durable" | "live">,
  primary: MemberName,
  at: number,
): boolean {
  return Object.entries(state.live.hosts).some(
    ([name, { sentAt }]) => sentAt >= at && (name === primary || isElectable(state, name)),
  );
}

/** If the primary needs no promises, logs once that its expired lease does not end the reign. */
export function emitEmptyElectorate(
  ctx: StepContext,
  { epoch, primary }: { epoch: number; primary: MemberName },
): void {
  if (!needsPromises(ctx, { primary })) emitOnce(ctx, { kind: "electorate-empty", epoch, member: primary });
}

/**
 * Removes a member whose promise cannot be relied on, for example because its agent has lost its state and may have
 * forgotten one. It can be elected again once the primary has confirmed a list that includes it.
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

/** Confirms the added members once the primary reports that it has stored the current list on disk. */
function recordConfirmation(ctx: StepContext, { primary, epoch }: PhaseOf<"reigning">): void {
  const { electorate } = ctx.durable;
  const poll = ctx.live.hosts[primary]?.poll;
  if (electorate.unconfirmed.length === 0 || poll?.attempted !== epoch || poll.server?.phase !== "open") return;
  if (poll.electorateVersion < electorate.version) return;
  ctx.durable = { ...ctx.durable, electorate: { ...electorate, unconfirmed: [] } };
  // Until now the primary may have been writing on the promises of the shorter list. So the wait for its lease's end
  // starts again. Spec: ALONE-6
  if (ctx.lease?.epoch === epoch) restartExpiryWait(ctx, ctx.lease);
}

function listFitMembers(ctx: StepContext, primary: MemberName): MemberName[] {
  return Object.keys(ctx.durable.members).filter((name) => {
    if (name === primary) return true;
    if (isListed(ctx, name)) return !mustLeave(ctx, name);
    return isOnline(ctx, name) && isReporting(ctx, name) && !mustLeave(ctx, name);
  });
}

const UNFIT_REASONS: ReadonlySet<StateReason["kind"]> = new Set(["diverged", "needs-provision", "identity-forked"]);

/** Whether a member must leave the electorate: it could give no promise, or would not be elected. Spec: ALONE-6 */
function mustLeave(ctx: StepContext, name: MemberName): boolean {
  const { state, reason, neverPrimary, replicator } = member(ctx, name);
  if (replicator !== undefined) return true;
  const isOut = neverPrimary || state === "shunned" || UNFIT_REASONS.has(reason.kind);
  return isOut || isSetByOperator(reason) || isSilent(ctx, name) || isLeftBehind(ctx, name);
}

/**
 * Whether `degrade` has let commits continue without a member whose host seems lost. It must not return after the loss of
 * the primary, and be elected without those commits. Spec: SYNC-13
 */
function isLeftBehind(ctx: StepContext, name: MemberName): boolean {
  const pausedAt = ctx.live.syncPauses[name]?.at ?? -1;
  return pausedAt >= (ctx.live.hosts[name]?.handledAt ?? 0) && !isReporting(ctx, name);
}

function setElectorate(ctx: StepContext, members: MemberName[], how: "at-once" | "to-be-confirmed"): void {
  const { electorate } = ctx.durable;
  const added = members.filter((name) => !electorate.members.includes(name));
  const removed = electorate.members.filter((name) => !members.includes(name));
  const unconfirmed =
    how === "at-once" ? [] : [...electorate.unconfirmed.filter((name) => members.includes(name)), ...added];
  const isSame = added.length === 0 && removed.length === 0;
  if (isSame && unconfirmed.length === electorate.unconfirmed.length) return;
  const version = isSame ? electorate.version : electorate.version + 1;
  ctx.durable = {
    ...ctx.durable,
    electorate: { version, members: isSame ? electorate.members : members, unconfirmed },
  };
}
