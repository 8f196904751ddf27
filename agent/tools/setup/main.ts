/** The entry points of `rex agent setup` and `rex agent remove`. Both print a plan, and `--apply` runs it. */
import { existsSync } from "node:fs";
import type { Join } from "#shared/protocol/join.ts";
import { runPlan, type RunPlanOptions, ownHost } from "./run-plan.ts";
import { planBackups } from "./backups.ts";
import type { Plan } from "./changes.ts";
import { agentFile, type Host } from "./host.ts";
import { beforeSetup, planJoin } from "./join.ts";
import { findKeptLine, keepLine, settleLine } from "./join-line.ts";
import { runServiceCommand, type ServiceVerb } from "./service.ts";
import { planTakeOver } from "./take-over.ts";
import { hasTerminal, readJoinLine } from "./terminal.ts";
import { rehearseUpgrade, type RehearsalOptions } from "./rehearse.ts";
import { planRemoval } from "./remove.ts";
import { planSetup } from "./setup.ts";
import type { SetupOptions } from "./server.ts";
import { SetupError } from "../../os/file-changes.ts";

/** The exit status is 0 if the plan was applied or shown, and 1 if something prevents it. */
export function setupMain(options: SetupOptions, runOptions: RunPlanOptions, host: Host = ownHost()): Promise<number> {
  const { backups } = options;
  const isResumed =
    host.isRoot &&
    (options.dataservice ?? options.tokenFile ?? options.isTakenOver) === undefined &&
    !!findKeptLine(host);
  const join = options.join ?? (isResumed ? "" : undefined);
  if (backups !== undefined && join === undefined)
    return runPlan(host, runOptions, () => planBackups(host, options, backups));
  if (options.isTakenOver === true) return runPlan(host, runOptions, () => planTakeOver(host, options));
  if (join === undefined) return runPlan(host, runOptions, () => planSetup(host, options));
  // Offer to apply the plan at once, so that the operator need not paste the join line a second time.
  const mayAsk = !runOptions.apply && !runOptions.json && hasTerminal();
  const plan = async (): Promise<Plan> => {
    const [kept, hasJoined] = [findKeptLine(host), existsSync(agentFile(host))];
    const given = options.join === undefined ? "" : await readJoinLine(join, hasJoined || kept !== null);
    if (hasJoined && given.trim() === "") return beforeSetup(host, { found: [], changes: [] }, { ...options, join });
    const keep = runOptions.apply || mayAsk ? (line: Join) => keepLine(host, line) : undefined;
    return planJoin(host, { ...options, join }, given.trim() || (kept ?? ""), keep);
  };
  return runPlan(host, { ...runOptions, mayAsk }, plan).finally(() => host.isRoot && settleLine(host));
}

/**
 * The exit status of a failed `rex agent service`. It is not 1 or 2, because the server's unit takes those for the
 * server's own exit statuses, and counts them as success.
 */
const UNAVAILABLE = 69;

export async function serviceMain(verb: ServiceVerb, host: Host = ownHost()): Promise<number> {
  try {
    await runServiceCommand(host, verb);
    return 0;
  } catch (error) {
    host.writeError(`${error instanceof Error ? error.message : String(error)}\n`);
    return UNAVAILABLE;
  }
}

export function removeMain(
  runOptions: RunPlanOptions & { isPurged?: boolean; isForced?: boolean },
  host: Host = ownHost(),
): Promise<number> {
  return runPlan(host, runOptions, () => {
    if (!host.container) return planRemoval(host, runOptions);
    throw new SetupError([
      "a container's agent ends with its container: run `rex member remove`, then remove the container",
    ]);
  });
}

export function rehearseMain(options: RehearsalOptions, json: boolean, host: Host = ownHost()): Promise<number> {
  return rehearseUpgrade(host, options, json);
}
