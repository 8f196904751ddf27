/** What is stored about a major upgrade, and what follows from it for the rest of the coordinator. Spec: UPGRADE-2 */
import type { ClusterState, Upgrade, UpgradeStep } from "../state/state.ts";
import { isConverting } from "../state/upgrade-holds.ts";

/** The pause may take twice its forecast and this much more, before the upgrade is undone. */
const PAUSE_MARGIN_MS = 30_000;

export function pauseLimitMs({ forecastMs }: Upgrade): number {
  return 2 * forecastMs + PAUSE_MARGIN_MS;
}

/** How long connectors are to let clients wait, whatever their own timeout is. Null if they need not. */
export function holdLeftMs({ durable, live }: ClusterState): number | null {
  const { upgrade, phase } = durable;
  if (!upgrade || !(isConverting({ durable }) || upgrade.step.kind === "opening")) return null;
  const waitedMs = phase.kind === "collecting" ? live.at - live.phaseAt : 0;
  return Math.max(0, Math.ceil(pauseLimitMs(upgrade) + PAUSE_MARGIN_MS - waitedMs));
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
