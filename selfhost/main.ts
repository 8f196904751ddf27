/** `rex coordinator setup` and `remove`. They show the planned changes, and make them with `--apply`. */
import { runPlan, type RunPlanOptions, ownHost } from "../agent/tools/setup/run-plan.ts";
import type { Host } from "../agent/tools/setup/host.ts";
import { planCoordinator, type CoordinatorSetup } from "./setup/plan.ts";
import { planCoordinatorRemoval, type CoordinatorRemoval } from "./setup/remove.ts";

export function setupCoordinatorMain(
  options: CoordinatorSetup,
  mode: RunPlanOptions,
  host: Host = ownHost(),
): Promise<number> {
  return runPlan(host, mode, () => planCoordinator(host, options));
}

export function removeCoordinatorMain(
  options: CoordinatorRemoval,
  mode: RunPlanOptions,
  host: Host = ownHost(),
): Promise<number> {
  return runPlan(host, mode, () => planCoordinatorRemoval(host, options));
}
