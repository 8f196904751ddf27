/**
 * Decides whether a member may be rebuilt without an operator (`autoRebuild`), and when such a rebuild is cancelled.
 */
import { MAX_HELD_LOSSES, type RebuildBlocker } from "../../../domain/auto-rebuild.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { hasDiverged, isReporting, activePrimary } from "../members/datasources.ts";
import { isLastAcknowledger } from "../durability/too-few.ts";
import { isLogReset } from "../identity/lost-log.ts";
import { isReplayRebuildable, isPrimaryServing, lacksRemovedLog } from "../members/replication.ts";
import type { ClusterState } from "../state/state.ts";
import { findRunningCopy } from "../members/copies.ts";
import { heldLosses, mayHoldOnlyCopy } from "./lost-writes.ts";
import type { AutomaticRebuild } from "../../../domain/messages.ts";

/** Whether the recovery under way is automatic, and is allowed to rebuild. */
export function isAutoRebuilding({ durable: { operation, settings } }: ClusterState): boolean {
  return settings.autoRebuild && operation?.requestedBy === "automatic";
}

/**
 * Whether a replica is FAILED because its replay has stopped at an error, so that it is rebuilt. One that commits
 * would hang without stays in service, because it still acknowledges them. Spec: REBUILD-1
 */
export function mustFailForReplay(state: ClusterState, name: MemberName): boolean {
  return isReplayRebuildable(state, name) && !isLastAcknowledger(state, name);
}

/** The least invasive rebuild that a member is known to need; null if it may be able to follow as it is. */
export function rebuildNeeded(state: ClusterState, name: MemberName): "rewind" | "clone" | null {
  if (state.live.hosts[name]?.poll.server?.isDamaged === true || isLogReset(state, name)) return "clone";
  if (hasDiverged(state, name)) return "rewind";
  return lacksRemovedLog(state, name) ? "clone" : null;
}

/**
 * Returns why a member must not be rebuilt automatically, or null. A rebuild replaces data without a person's review,
 * so it needs the host's permission and a serving primary, and must not overwrite the last other copy.
 * Spec: REBUILD-1, REBUILD-2
 */
export function findRebuildBlocker(
  state: ClusterState,
  name: MemberName,
  needed: "rewind" | "clone",
): RebuildBlocker | null {
  const { members, identities } = state.durable;
  const host = state.live.hosts[name]?.poll.rebuild;
  if (!host || host.method === "refuse") return "not-allowed";
  // An empty data directory may only be a disk that is not mounted.
  if (!host.hasData) return "no-data";
  if (needed === "clone" && host.method !== "clone") return "needs-clone";
  const earlier = heldLosses(members[name]).filter(({ incarnation }) => incarnation !== identities[name]?.incarnation);
  if (earlier.length >= MAX_HELD_LOSSES) return "unacknowledged";
  if (!isPrimaryServing(state)) return "primary-unwell";
  const primary = activePrimary(state);
  const others = Object.keys(members).filter(
    (other) => other !== name && other !== primary && isReporting(state, other),
  );
  if (others.some((other) => findRunningCopy(state, other) !== null)) return "another-copy";
  if (host.method === "rewind" && mayHoldOnlyCopy(state, name)) return "own-rows";
  // A clone keeps the old data until the copy is complete. pg_rewind overwrites it, so it needs a third member with
  // intact data.
  return host.method === "rewind" && !hasThirdCopy(state, name) ? "last-copy" : null;
}

/** Whether a member other than this one and the primary has intact data. Spec: REBUILD-2 */
export function hasThirdCopy(state: ClusterState, name: MemberName): boolean {
  return Object.keys(state.durable.members).some(
    (other) => other !== name && other !== activePrimary(state) && isReporting(state, other) && isIntact(state, other),
  );
}

function isIntact({ live }: ClusterState, name: MemberName): boolean {
  const server = live.hosts[name]?.poll.server;
  return !!server?.position && !server.isDamaged;
}

/**
 * Builds the part of an automatic rebuild's command that is about data saved by earlier rebuilds: which the agent must
 * keep (`held`), and which it may delete (`acknowledged`). Until an operator has acknowledged a loss, its saved data
 * may be the only copy of those writes. Spec: REBUILD-5
 */
export function buildAutomaticRebuild({ durable }: ClusterState, name: MemberName): AutomaticRebuild {
  const { acknowledgedLosses: acknowledged = [] } = durable.members[name] ?? {};
  const held = heldLosses(durable.members[name]).map(({ incarnation }) => incarnation);
  return { incarnation: durable.identities[name]?.incarnation ?? "", held, acknowledged };
}

/**
 * Whether a member must be told to cancel an automatic copy. While it copies, it cannot be elected or count for a read
 * quorum, and a copy from a host that has lost power would hang. The copy is also cancelled when an operator excludes
 * the member, or turns `autoRebuild` off. Spec: REBUILD-3
 */
export function mustCancelCopy(state: ClusterState, name: MemberName): boolean {
  const { commands, members, settings, epoch } = state.durable;
  const command = commands[name];
  if (command?.kind === "cancel") return isCancelPending(state, name);
  if (!command || !("automatic" in command) || findRunningCopy(state, name) === null) return false;
  const isSourceGone = activePrimary(state) === null || command.epoch !== epoch;
  const record = members[name];
  return isSourceGone || !settings.autoRebuild || (record !== undefined && isSetByOperator(record.reason));
}

/** Whether the member has yet to answer its `cancel` command, which it does when its copy has ended. */
export function isCancelPending({ durable, live }: ClusterState, name: MemberName): boolean {
  const command = durable.commands[name];
  const poll = live.hosts[name]?.poll;
  if (command?.kind !== "cancel" || poll?.server?.isDamaged !== true) return false;
  return !poll.results.some(({ id }) => id === command.id);
}
