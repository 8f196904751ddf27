/** All that the layers below upgrade/ know of a major upgrade: what they must leave to it. Spec: UPGRADE-2 */
import type { MemberName } from "../../../domain/names.ts";
import type { ClusterState, UpgradeStep } from "./state.ts";

const CONVERTING: ReadonlySet<UpgradeStep["kind"]> = new Set(["entering", "converting", "starting", "returning"]);

/** Whether the old primary is stopped, and the upgrade decides who succeeds it. */
export function isConverting({ durable: { upgrade } }: Pick<ClusterState, "durable">): boolean {
  return upgrade !== undefined && CONVERTING.has(upgrade.step.kind);
}

/** Whether this member's host is between the versions. Nothing but the upgrade may then start, repair or judge it. */
export function isHeldByUpgrade({ durable }: Pick<ClusterState, "durable">, name: MemberName): boolean {
  const { upgrade, identities } = durable;
  if (!upgrade) return identities[name]?.oldSystemId !== undefined;
  return upgrade.waiting.includes(name) && !(upgrade.turn?.member === name && upgrade.turn.stage === "joining");
}
