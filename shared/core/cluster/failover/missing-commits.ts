/**
 * A synchronous primary sometimes acknowledges commits alone: before its first replica has caught up, with `degrade`, or
 * after somebody has turned the wait off. A read quorum does not find those commits. So a member that is not known to
 * have them is promoted only by an operator who accepts their loss. Spec: SYNC-15
 */
import type { MemberName } from "../../../domain/names.ts";
import { coversPosition, type Position } from "../../../domain/position.ts";
import type { MissingCause, MissingFacts } from "../../../domain/problems/missing-commits.ts";
import { listDefects } from "../defects/defects.ts";
import { lastPrimary } from "../members/sites.ts";
import type { ClusterState } from "../state/state.ts";
import { countUnlogged } from "../members/unlogged.ts";
import { mayHaveReleasedCommits } from "../durability/degrade.ts";
import { type EpochOwner, holdsLogOf, isIntactSince } from "../durability/primary-log.ts";

export interface MissingCommits {
  cause: MissingCause;
  /** The member that has them. */
  primary: MemberName;
  /** When commits stopped waiting, if that is known. */
  sinceWallMs?: number | undefined;
}

/** A time in which a primary may have acknowledged commits alone. Those are all before each of `ends`. */
interface LoneCommits extends MissingCommits, EpochOwner {
  ends: (Position | null)[];
}

/** Returns the acknowledged commits that this member may lack although it is part of a read quorum, or null. */
export function findMissingCommits(state: ClusterState, name: MemberName): MissingCommits | null {
  const { durability, reigns, identities } = state.durable;
  if (durability !== "sync") return null;
  // No position shows the rows that replication has left out.
  const primary = reigns.findLast(({ opened }) => opened)?.member ?? name;
  if (name !== primary && countUnlogged(state, name) > 0) return { cause: "unlogged", primary };
  if (name !== primary && listDefects(state, name).some(({ harm }) => harm === "may-lack-rows"))
    return { cause: "filtered", primary };
  const position = state.live.hosts[name]?.poll.server?.position;
  const isMissing = (commits: LoneCommits): boolean => {
    // A later primary was elected with all of them, or an operator has given them up.
    const forks = reigns.flatMap(({ epoch, fork }) => (epoch > commits.epoch ? fork : []));
    const isPast = [...commits.ends, ...forks].some((end) => end && position && coversPosition(position, end));
    // No member can have more of them than the primary itself, even if its agent has forgotten the epoch. A host
    // that has replaced another may have any data.
    const isOwn = name === commits.primary && isIntactSince(state.durable, commits) && !identities[name]?.replaced;
    return !isPast && !isOwn && !holdsLogOf(state, commits, name);
  };
  return listLoneCommits(state).find(isMissing) ?? null;
}

export function toMissingFacts(successor: MemberName, { cause, primary, sinceWallMs }: MissingCommits): MissingFacts {
  return { holder: primary, successor, missingCause: cause, missingSinceWallMs: sinceWallMs ?? null };
}

function listLoneCommits(state: ClusterState): LoneCommits[] {
  const { syncSets, syncGap, reigns } = state.durable;
  const list = syncSets.flatMap(({ k, version, epoch, primary, sinceWallMs }, index): LoneCommits[] => {
    // Version 0 with a `k` is the set that a restored coordinator only assumes.
    if (k > 0 && version > 0) return [];
    const ends = syncSets.slice(index + 1).map(({ from }) => from);
    return [{ cause: k === 0 ? "degraded" : "forgotten", primary, epoch, sinceWallMs, ends }];
  });
  if (syncGap) {
    const primary = reigns.find((reign) => reign.epoch === syncGap.epoch)?.member ?? syncGap.member;
    list.push({ cause: "not-waiting", primary, epoch: syncGap.epoch, ends: [syncGap.until] });
  }
  const last = { primary: lastPrimary(state), epoch: state.durable.epoch, ends: [] };
  if (mayBeOutdated(state) && !state.live.hosts[last.primary]) list.push({ cause: "forgotten", ...last });
  // An operator who releases commits later vouches that no successor will be promoted, while the failover is under way.
  const unattendedUntil = state.live.unheardUntil ?? 0;
  if (mayHaveReleasedCommits(state, last.primary, unattendedUntil)) list.push({ cause: "released", ...last });
  return list;
}

/**
 * Whether this coordinator took over from another by force, so that its state may be outdated. The other coordinator
 * may have changed the electorate or the sync sets, and told only members that were lost with it. Spec: SITE-3
 */
export function mayBeOutdated({ durable }: ClusterState): boolean {
  return durable.installation.standing === "forced";
}
