/** What is stored about a major upgrade, and what follows from it for the rest of the coordinator. Spec: UPGRADE-2 */
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { ClusterState, Upgrade, UpgradeStep } from "../state/state.ts";

/** The pause may take twice its forecast and this much more, before the upgrade is undone. */
const PAUSE_MARGIN_MS = 30_000;

export function pauseLimitMs({ forecastMs }: Upgrade): number {
  return 2 * forecastMs + PAUSE_MARGIN_MS;
}

const CONVERTING: ReadonlySet<UpgradeStep["kind"]> = new Set(["entering", "converting", "starting", "returning"]);

/** Whether the old primary is stopped, and the upgrade decides who succeeds it. */
export function isConverting({ durable: { upgrade } }: Pick<ClusterState, "durable">): boolean {
  return upgrade !== undefined && CONVERTING.has(upgrade.step.kind);
}

/** How long connectors are to let clients wait, whatever their own timeout is. Null if they need not. */
export function holdLeftMs({ durable: { upgrade, phase }, live }: ClusterState): number | null {
  if (!upgrade || !(CONVERTING.has(upgrade.step.kind) || upgrade.step.kind === "opening")) return null;
  const waitedMs = phase.kind === "collecting" ? live.at - live.phaseAt : 0;
  return Math.max(0, Math.ceil(pauseLimitMs(upgrade) + PAUSE_MARGIN_MS - waitedMs));
}

/** Whether this member's host is between the versions. Nothing but the upgrade may then start, repair or judge it. */
export function isHeldByUpgrade({ durable }: Pick<ClusterState, "durable">, name: MemberName): boolean {
  const { upgrade, identities } = durable;
  if (!upgrade) return identities[name]?.oldSystemId !== undefined;
  return upgrade.waiting.includes(name) && !(upgrade.turn?.member === name && upgrade.turn.stage === "joining");
}

/**
 * Hides the log of a server that has the upgrade's other version. Positions of two clusters must never be compared, but
 * its agent must stay admitted to get its jobs. To the rest of the coordinator the member has no usable data.
 */
export function hideOtherVersion({ upgrade, identities }: ClusterState["durable"], poll: Poll): Poll {
  const identity = Object.hasOwn(identities, poll.host) ? identities[poll.host] : undefined;
  const [{ server }, own] = [poll, identity?.systemId];
  const others = [upgrade ? [upgrade.oldSystemId, upgrade.newSystemId] : [], identity?.oldSystemId ?? []].flat();
  if (others.length === 0 || !server || !own) return poll;
  const furthest = server.furthest?.systemId === own ? server.furthest : null;
  const isOther = server.systemId !== own && server.systemId !== null && others.includes(server.systemId);
  // The new system identifier is not known until the host has reported the end of its job.
  const isUnannounced = server.systemId !== null && server.systemId !== own && upgrade?.waiting.includes(poll.host);
  if (!isOther && !isUnannounced)
    return furthest === server.furthest ? poll : { ...poll, server: { ...server, furthest } };
  const unknown = { systemId: null, position: null, furthest: null, applied: null, shutdownLsn: null, tail: null };
  return { ...poll, server: { ...server, ...unknown, isWhole: false, isDamaged: true } };
}

const WAITS: Record<UpgradeStep["kind"], (upgrade: Upgrade) => string> = {
  checking: () => "the hosts' checks, and the rehearsal",
  pausing: ({ primary }) => `${primary} to stop`,
  entering: ({ primary }) => `the agent of ${primary} to restart`,
  converting: ({ primary }) => `pg_upgrade on ${primary}`,
  starting: ({ primary }) => `the new server of ${primary} to start`,
  undoing: () => "an old replica to start",
  returning: () => "a replica that has every commit, to go back to the old version",
  opening: () => "the primary to accept writes",
  moving: ({ turn, primary }) => (turn ? `${turn.member} to follow the primary` : `the statistics of ${primary}`),
  "backing-up": () => "the first backup, and its verification",
  removing: () => "the hosts to delete the unused directories",
  kept: () => "nothing",
};

/** Whether `cancel` still leads back to the old version. */
export function canCancelUpgrade({ step, isBack }: Upgrade): boolean {
  return !isBack && ["checking", "pausing", "entering", "converting", "starting"].includes(step.kind);
}

/** The upgrade as `ls` shows it, instead of the switch or recovery that is part of it. Null if none is running. */
export function upgradeOperation({ durable: { upgrade } }: ClusterState) {
  if (!upgrade?.operation) return null;
  const [{ op, kind }, step] = [upgrade.operation, upgrade.step.kind];
  return { op, kind, step, waitsFor: WAITS[step](upgrade), canCancel: canCancelUpgrade(upgrade) };
}
