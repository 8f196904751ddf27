/** `rex coordinator setup` and `remove`. They show the planned changes, and make them with `--apply`. */
import { carryOut, type How, ownHost } from "../agent/tools/setup/carry-out.ts";
import type { Host } from "../agent/tools/setup/host.ts";
import { planCoordinator, type CoordinatorSetup } from "./setup/plan.ts";
import { planCoordinatorRemoval, type CoordinatorRemoval } from "./setup/remove.ts";

export function setupCoordinatorMain(options: CoordinatorSetup, how: How, host: Host = ownHost()): Promise<number> {
  return carryOut(host, how, () => planCoordinator(host, options));
}

export function removeCoordinatorMain(options: CoordinatorRemoval, how: How, host: Host = ownHost()): Promise<number> {
  return carryOut(host, how, () => planCoordinatorRemoval(host, options));
}
