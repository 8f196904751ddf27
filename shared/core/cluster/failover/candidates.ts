/**
 * Who can be elected, and who wins. A candidate's log must continue the last reign. The winner must have all the log of
 * every other candidate, and `PREFERENCES` break a tie. If no candidate has all the log, the failover stops: some
 * member's writes would be discarded, and only an operator may decide that.
 */
import { hasUnverifiedConfig } from "../../../domain/config-change.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberServerReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import {
  type LogUnit,
  type Position,
  comparePositions,
  coversPosition,
  positionNumber,
  recordsEnd,
  getLogUnit,
} from "../../../domain/position.ts";
import { lastOpenedEpoch, listUnopenedEpochs } from "../../../domain/reign.ts";
import type { Ineligible } from "../state/events.ts";
import { comparablePosition, isReporting, isOnLineage, isStoppedByHost } from "../members/datasources.ts";
import { isElectable } from "../lease/electorate.ts";
import { parseNonceCounter, hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { findLogProblem } from "../identity/lost-log.ts";
import { hasSeenNewerNumbers, findOwnEpoch } from "../state/voucher.ts";
import { isBarred } from "../identity/barred-hosts.ts";
import { isCutOffToo, isMemberUnreachable } from "../members/reach.ts";
import { lastPollAt } from "../state/silence.ts";
import type { ClusterState, EndProof, PhaseOf } from "../state/state.ts";
import { findMissingCommits, type MissingCommits } from "./missing-commits.ts";
import { usesAssignedSet } from "../durability/sync-sets.ts";
import { isInActiveSite, mayWin, type PrimaryRequest } from "../members/sites.ts";
import { type Defect, listDefects, scoreDefects } from "../defects/defects.ts";
import { hasCompleteLog } from "./final-log.ts";
import { findPromotionObstacle } from "./promotion-obstacle.ts";

type Collecting = PhaseOf<"collecting">;

export interface Candidate {
  member: MemberName;
  position: Position;
  priority: number;
  /** This is the old primary that the election has waited for. It wins a tie. */
  preferred: boolean;
  /** It was already elected in this failover, and did not open. In a tie another member is tried first. */
  hasFailed: boolean;
  /** Acknowledged commits that it may lack, so that only an operator can promote it. */
  missing?: MissingCommits | null;
  /** Its promotion would fail. Its log counts all the same. */
  isUnpromotable?: boolean;
  /** It may be running with a changed configuration that has not yet been seen to work. */
  isOnTrial?: boolean;
  /** Its replay is paused or far behind, so its promotion would take long. */
  isLate: boolean;
  /** It is outside the active site. */
  isRemote?: boolean;
  /**
   * No other member can connect to its server, or too few of the replicas that would have to acknowledge its commits
   * can.
   */
  isUnreached?: boolean;
  /** Known differences from the primary that would hurt its clients, such as a missing account. */
  defects?: readonly Defect[];
}

/**
 * Says how a replica's position becomes final. After the proof `released` the old primary is dead, so a stream that has
 * ended cannot resume (`natural`). After any other proof the replica could reconnect, and must be told to stop
 * receiving (`explicit`). Spec: FREEZE-1
 */
export function freezeMode(phase: Collecting): "natural" | "explicit" {
  return phase.proof === "released" ? "natural" : "explicit";
}

/** The reason to show. The last report of a lost primary has a writable server, and is no longer true. */
export function toShownReason(state: ClusterState, name: MemberName, why: Ineligible): Ineligible {
  return why === "server-writable" && !isReporting(state, name) ? "silent" : why;
}

/**
 * Returns why a member cannot be elected, or null if it can. `whyNotFinal` then says whether its position can be
 * compared yet. Spec: ID-10, ID-14, CHOOSE-1
 */
export function whyIneligible(
  state: ClusterState,
  phase: Pick<Collecting, "epoch"> & { target?: MemberName | null; isForced?: boolean; proof?: EndProof },
  name: MemberName,
): Ineligible | null {
  const { durable, live } = state;
  const record = durable.members[name];
  const isAsserted = phase.proof === "asserted";
  if (record?.neverPrimary && phase.isForced !== true) return "never-primary";
  if (record?.replicator === "offline" && phase.isForced !== true) return "replicator-offline";
  // The old primary has asked only the electorate for promises. It may still be writing without a promise from this
  // member.
  if (!record || (!isElectable(state, name) && !isAsserted)) return "not-in-electorate";
  // In AUTOMATIC an OFFLINE member comes back by itself, so it may be elected. Under other policies it stays out,
  // unless it is the named target or the primary that a switch has stopped.
  if (record.state === "offline" && durable.policy !== "automatic" && !isWanted(state, phase, name)) return "offline";
  if (isSetByOperator(record.reason)) return record.state === "shunned" ? "shunned" : "failed-by-operator";
  const lastOpened = lastOpenedEpoch(durable.reigns, phase.epoch);
  const isOldPrimary = durable.reigns.some(
    (reign) => (reign.epoch === phase.epoch || reign.epoch === lastOpened) && reign.member === name,
  );
  // A SHUNNED member is not elected, except the old primary: it may be SHUNNED merely because its reign has ended. It
  // has the most log, so it can be reopened. Spec: CHOOSE-1
  if (record.state === "shunned" && !isOldPrimary) return "shunned";
  if (hasDuplicateAgent(state, name)) return "identity-forked";
  const host = live.hosts[name];
  // An agent that has seen higher epochs or operations than this coordinator knows would refuse the promotion.
  // Spec: CHOOSE-1
  if (host && hasSeenNewerNumbers(durable, host.poll)) return "of-another-life";
  const server = host?.poll.server;
  if (!host || !server || isBarred(state, name)) return "no-report";
  if (live.at - lastPollAt(state, name) > durable.settings.silentMs) return "silent";
  if (server.report.state !== "running" || isStoppedByHost(state, name)) return "server-down";
  const isClosed = server.phase === "closed" || server.phase === "observing";
  if (!server.report.inRecovery || server.report.writable || !isClosed) return "server-writable";
  if (server.isDamaged || live.hosts[name]?.otherCluster) return "damaged";
  if (!server.position) return "no-position";
  const isForcedTarget = phase.isForced === true && phase.target === name;
  const problem = findLogProblem(state, name);
  if (problem !== null && !isForcedTarget) return problem;
  // Without its sync set, the new primary would acknowledge commits that no replica has. Spec: SYNC-3
  if (durable.durability === "sync" && !usesAssignedSet(state, name) && !isForcedTarget) return "sync-unsettled";
  const ownEpoch = findOwnEpoch(state, name);
  if (durable.identities[name]?.isStray) return "not-on-lineage";
  // The member may have been writable in an epoch that the coordinator never saw open. Its own writes then continue the
  // last reign, and are no divergence. Spec: CHOOSE-2
  if (listUnopenedEpochs(durable.reigns, phase.epoch).includes(ownEpoch)) return null;
  // An operator can force the election of a member whose log has diverged.
  if (isForcedTarget) return null;
  return isOnLineage(state, name, lastOpened) ? null : "not-on-lineage";
}

/** Returns the members that can be elected. The election waits for their final positions. */
export function eligibleMembers(
  state: ClusterState,
  phase: Parameters<typeof whyIneligible>[1] & Partial<Pick<Collecting, "inquiry" | "toSite">>,
): MemberName[] {
  const eligible = state.durable.electorate.members.filter((name) => whyIneligible(state, phase, name) === null);
  // A lagging replica is normally left out below. But every replica is needed to ask the old primary's server, and with
  // synchronous replication every position is needed to find the acknowledged commits.
  if (phase.inquiry?.kind === "asking" || needsExactPositions(state)) return eligible;
  const rivals = phase.toSite ? eligible.filter((name) => mayWin(state, name, phase)) : eligible;
  return eligible.filter((name) => name === phase.target || !isStaleReplica(state, name, rivals));
}

/** Returns the eligible members whose agents have polled recently. */
export function presentCandidates(state: ClusterState, phase: Parameters<typeof eligibleMembers>[1]): MemberName[] {
  return eligibleMembers(state, phase).filter((name) => isReporting(state, name));
}

/**
 * Whether a replica had stopped replicating before the failover, and another candidate has more log. Such a replica
 * reports a final position before any healthy one does. If it won by being first, log would be lost, or the loss limit
 * would stop the failover. Spec: CHOOSE-3
 */
function isStaleReplica({ durable, live }: ClusterState, name: MemberName, eligible: readonly MemberName[]): boolean {
  const reason = durable.members[name]?.reason.kind;
  if (reason !== "not-replicating" && reason !== "log-removed") return false;
  const own = live.hosts[name]?.poll.server?.position;
  return eligible.some((other) => {
    const position = live.hosts[other]?.poll.server?.position;
    return own && position && comparePositions(position, own) === "covers";
  });
}

/** Whether the member is the named target, or the primary that a switch took offline and may have to reopen. */
function isWanted(
  { durable: { plan } }: ClusterState,
  { target }: { target?: MemberName | null },
  name: MemberName,
): boolean {
  return target === name || (plan?.kind === "switch" && plan.primary === name);
}

/** A single lost poll does not make a member seem deaf. */
const DEAF_AFTER_MS = 3_000;

/**
 * Returns why an eligible member may still receive more log, or null if its position is final.
 * Spec: FREEZE-1, CHOOSE-3
 */
export function whyNotFinal(state: ClusterState, phase: Collecting, name: MemberName): Ineligible | null {
  const host = state.live.hosts[name];
  const receiver = host?.poll.server?.receiver;
  if (!host || !receiver) return "no-report";
  // A host that has missed two polls may have died since, and would be elected in vain. Spec: CHOOSE-3
  if (state.live.at - lastPollAt(state, name) > 2 * state.durable.settings.pollMs) return "silent";
  // A member that hears no replies would get no command to promote either. Spec: ALONE-15
  if ((host.poll.unansweredMs ?? 0) >= DEAF_AFTER_MS) return "silent";
  if (freezeMode(phase) === "explicit") {
    return receiver.state === "frozen" && receiver.op === phase.op ? null : "not-frozen";
  }
  if (hasCompleteLog(state, phase, name)) return null;
  if (receiver.state === "streaming") return "still-receiving";
  const isSeen = !needsExactPositions(state) || wasProbedSinceReignEnd(state, name);
  return isSeen || hasCandidateWithCompleteLog(state, phase) ? null : "not-seen-since";
}

/**
 * Whether some candidate has the dead primary's complete log. The winner must then have it too, so the other positions
 * need no second check. Spec: FREEZE-4
 */
function hasCandidateWithCompleteLog(state: ClusterState, phase: Collecting): boolean {
  const complete = eligibleMembers(state, phase).filter(
    (name) => hasCompleteLog(state, phase, name) && whyNotFinal(state, phase, name) === null,
  );
  // A candidate that no other member can connect to does not count, because the election may pass it over.
  // Spec: REACH-2, FREEZE-4
  return filterReachable(buildCandidates(state, complete, null)).length > 0;
}

/**
 * Whether commits may have been acknowledged synchronously. The election then relies on exact positions to find them.
 */
function needsExactPositions({ durable }: ClusterState): boolean {
  return durable.durability === "sync" || durable.syncSets.length > 0;
}

/**
 * Whether the agent has probed its server since the reign ended. An earlier probe may have found the stream down for
 * only a moment, and the replica may have received and acknowledged more commits afterwards. Spec: FREEZE-1
 */
function wasProbedSinceReignEnd({ live }: ClusterState, name: MemberName): boolean {
  const counter = parseNonceCounter(live, live.hosts[name]?.poll.server?.lookedAfter ?? null);
  return counter !== null && counter > live.endNonce;
}

/**
 * Returns the member from which `name` must replicate before it can win. That is the most advanced other candidate, if
 * it has more log but cannot win itself: an operator has named `name` as the target, or the other's site may not have
 * the primary. Returns null if `name` lacks no log, or if it is not favoured by target or site.
 *
 * A delayed replica waits out its delay while it catches up. Spec: CHOOSE-5, SITE-2
 */
export function findCatchUpSource(state: ClusterState, phase: Collecting, name: MemberName): MemberName | null {
  const server = state.live.hosts[name]?.poll.server;
  if (!server?.position || !isFavoured(state, phase, name)) return null;
  const ready = eligibleMembers(state, phase).filter((other) => whyNotFinal(state, phase, other) === null);
  const others = buildCandidates(state, ready, null).filter(({ member }) => member !== name);
  const choice = chooseMostAdvanced(others);
  if (choice.kind !== "chosen" || comparePositions(server.position, choice.winner.position) !== "behind") return null;
  const source = choice.winner.member;
  if (phase.target !== null) return source;
  // A member that still receives from the old primary may yet get everything from there, so it is not redirected.
  const hasBegun = "upstream" in server.receiver && server.receiver.upstream === source;
  return (hasBegun || ready.includes(name)) && !winnerInSite(state, phase, choice.winner, others) ? source : null;
}

/**
 * Whether this member is the named target. Without a target: whether its site may have the primary, while some other
 * member's site may not.
 */
function isFavoured(state: ClusterState, phase: Collecting, name: MemberName): boolean {
  if (phase.target !== null)
    return phase.target === name && !phase.isForced && whyIneligible(state, phase, name) === null;
  return mayWin(state, name, phase) && state.durable.electorate.members.some((other) => !mayWin(state, other, phase));
}

/**
 * Returns `best` if its site may have the primary. Otherwise returns a candidate in such a site that has all the log of
 * `best`, or null. Spec: SITE-2
 */
export function winnerInSite(
  state: ClusterState,
  request: PrimaryRequest,
  best: Candidate,
  candidates: readonly Candidate[],
): Candidate | null {
  if (mayWin(state, best.member, request)) return best;
  const choice = chooseMostAdvanced(
    candidates.filter(
      ({ member, position }) => mayWin(state, member, request) && coversPosition(position, best.position),
    ),
  );
  return choice.kind === "chosen" ? choice.winner : null;
}

/** Builds a candidate from the last report of each member that has a position. `preferred` wins a tie. */
export function buildCandidates(
  state: ClusterState,
  names: readonly MemberName[],
  preferred: MemberName | null,
): Candidate[] {
  const { reigns, epoch: newest } = state.durable;
  const unseen = listUnopenedEpochs(reigns, newest);
  return names.flatMap((name): Candidate[] => {
    const server = state.live.hosts[name]?.poll.server;
    if (!server?.position) return [];
    const position = comparablePosition(state, server.position, server);
    const priority = state.durable.members[name]?.priority ?? 0;
    const hasFailed = reigns.some(({ epoch, member }) => member === name && unseen.includes(epoch));
    const isLate = isReplayLate(server, backlogAgeMs(state, name));
    const reach = (isMemberUnreachable(state, name) || isCutOffToo(state, name)) && { isUnreached: true };
    const isRemote = !isInActiveSite(state, name);
    const trial = hasUnverifiedConfig(state.durable.config, name) && { isOnTrial: true };
    const stuck = findPromotionObstacle(state, name) && { isUnpromotable: true };
    const missing = findMissingCommits(state, name);
    const traits = { hasFailed, isLate, isRemote, defects: listDefects(state, name), ...trial, ...reach, ...stuck };
    return [{ member: name, position, priority, preferred: name === preferred, missing, ...traits }];
  });
}

/** Whether a replica has received log that it has not applied yet. */
export function hasUnappliedLog({ position, applied, latencyMs }: MemberServerReport): boolean {
  return position !== null && applied !== null && applied < recordsEnd(position) && latencyMs !== 0;
}

/**
 * The age of the oldest change that a replica has not applied, or null if that is unknown. MariaDB reports no lag once
 * its primary is gone. The age then comes from the coordinator's record of when the primary reached each position.
 */
export function backlogAgeMs({ live }: ClusterState, name: MemberName): number | null {
  const { poll, replay } = live.hosts[name] ?? {};
  const oldest = replay?.marks.find(({ lsn }) => lsn > (poll?.server?.applied ?? Infinity));
  return poll?.server?.latencyMs ?? (oldest ? Math.round(live.at - oldest.at) : null);
}

/** A replica with more unapplied log than this would delay its promotion noticeably. */
const MAX_QUICK_BACKLOG: Record<LogUnit, number> = { bytes: 16 * 1_048_576, transactions: 10_000 };
/**
 * Unapplied log older than this also delays a promotion, however small it is: MariaDB needs as long to apply a
 * transaction as the primary took to run it.
 */
const MAX_QUICK_BACKLOG_AGE_MS = 2_000;

/**
 * Whether the promotion would be slow, because much or old log is unapplied, or because replay is paused. A paused
 * server may need a restart first, however little is left. Spec: CHOOSE-4
 */
function isReplayLate(server: MemberServerReport, ageMs: number | null): boolean {
  const { position, applied, health } = server;
  const isPaused = health.troubles.some(({ code }) => code === "replay-paused");
  if (isPaused || position === null || applied === null) return isPaused;
  const isOld = hasUnappliedLog(server) && (ageMs ?? 0) > MAX_QUICK_BACKLOG_AGE_MS;
  return isOld || positionNumber(position) - applied > MAX_QUICK_BACKLOG[getLogUnit(position.engine)];
}

export type CandidateChoice =
  | { kind: "chosen"; winner: Candidate }
  | { kind: "diverged"; members: MemberName[] }
  | { kind: "none" };

/** Returns the candidates that could serve clients: they can be promoted, and others can connect to them. */
export function filterReachable(candidates: readonly Candidate[]): Candidate[] {
  return candidates.filter((candidate) => candidate.isUnreached !== true && candidate.isUnpromotable !== true);
}

/**
 * The rules that break a tie between candidates with the same log. `PREFERENCES` has their order. A member that has
 * failed to open comes late, because it would otherwise be tried for ever. Spec: CHOOSE-4
 */
export type Preference =
  | "missing"
  | "unpromotable"
  | "unreached"
  | "has-failed"
  | "on-trial"
  | "preferred"
  | "late"
  | "site"
  | Defect["grade"]
  | "priority"
  | "name";

/** Prefers the candidate whose defects of this grade weigh less. Spec: DEFECT-2 */
function byDefects(by: Defect["grade"]): (typeof PREFERENCES)[number] {
  const weight = ({ defects = [] }: Candidate): number => scoreDefects(defects.filter(({ grade }) => grade === by));
  return { by, compare: (a, b) => weight(a) - weight(b) };
}

const PREFERENCES: readonly { by: Preference; compare: (a: Candidate, b: Candidate) => number }[] = [
  { by: "missing", compare: (a, b) => Number(!!a.missing) - Number(!!b.missing) },
  { by: "unpromotable", compare: (a, b) => Number(a.isUnpromotable ?? false) - Number(b.isUnpromotable ?? false) },
  { by: "unreached", compare: (a, b) => Number(a.isUnreached ?? false) - Number(b.isUnreached ?? false) },
  { by: "has-failed", compare: (a, b) => Number(a.hasFailed) - Number(b.hasFailed) },
  { by: "on-trial", compare: (a, b) => Number(a.isOnTrial ?? false) - Number(b.isOnTrial ?? false) },
  { by: "preferred", compare: (a, b) => Number(b.preferred) - Number(a.preferred) },
  byDefects("grave"),
  { by: "late", compare: (a, b) => Number(a.isLate) - Number(b.isLate) },
  { by: "site", compare: (a, b) => Number(a.isRemote ?? false) - Number(b.isRemote ?? false) },
  byDefects("noticeable"),
  { by: "priority", compare: (a, b) => b.priority - a.priority },
  byDefects("slight"),
  { by: "name", compare: (a, b) => (a.member < b.member ? -1 : 1) },
];

/**
 * Chooses the candidate that has all the log of all others. `PREFERENCES` break a tie, so the same reports always give
 * the same winner. Spec: CHOOSE-4
 */
export function chooseMostAdvanced(candidates: readonly Candidate[]): CandidateChoice {
  if (candidates.length === 0) return { kind: "none" };
  const best = candidates.filter((candidate) =>
    candidates.every((other) => coversPosition(candidate.position, other.position)),
  );
  if (best.length === 0) {
    const members = candidates
      .filter((candidate) =>
        candidates.every((other) => comparePositions(candidate.position, other.position) !== "behind"),
      )
      .map((candidate) => candidate.member);
    return { kind: "diverged", members };
  }
  const [winner] = best.toSorted((a, b) => {
    for (const { compare } of PREFERENCES) {
      const order = compare(a, b);
      if (order !== 0) return order;
    }
    return 0;
  });
  return winner ? { kind: "chosen", winner } : { kind: "none" };
}

/** Returns the rule by which `chooseMostAdvanced` puts the winner before another candidate. */
export function findDecidingRule(winner: Candidate, other: Candidate): Preference | "log" {
  if (!coversPosition(other.position, winner.position)) return "log";
  return PREFERENCES.find(({ compare }) => compare(winner, other) !== 0)?.by ?? "name";
}

const INELIGIBLE_DESCRIPTIONS: Record<Ineligible, string> = {
  "no-report": "not reporting",
  silent: "not reporting",
  "server-down": "its server is stopped",
  shunned: "SHUNNED",
  offline: "OFFLINE",
  "failed-by-operator": "failed by an operator",
  "identity-forked": "two agents report as this member",
  "of-another-life": "its agent has seen newer commands than this coordinator has given",
  damaged: "a rebuild of it failed",
  "no-position": "its server has not reported its position",
  "not-on-lineage": "it has diverged from the last primary",
  "log-lost": "its data directory is an older copy, or its log was reset",
  "log-unread": "its server is still recovering",
  "server-writable": "it has not reported as a read-only replica",
  "sync-unsettled": "its server has not applied its sync settings yet",
  "not-in-electorate": "it was absent or excluded at the last primary's final report",
  "never-primary": "set never to be the primary",
  "replicator-offline": "an operator has stopped its replication",
  "still-receiving": "it is still receiving changes",
  "not-frozen": "it has not stopped receiving yet",
  "not-seen-since": "its agent has not checked its server since the primary stopped",
};

export function describeIneligible(why: Ineligible): string {
  return INELIGIBLE_DESCRIPTIONS[why];
}
