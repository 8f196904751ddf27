/**
 * Runs simulated agents at the priority of real ones, until it is ended. If the primary's poll comes late, the other
 * members repeat theirs, so agents that had to wait for a busy machine's processor would be counted too high.
 */
import { join } from "node:path";
import type { StartAgents } from "#shared/domain/coordinator-check.ts";
import { raisePriority } from "../../../../agent/os/priority.ts";

const { checkout, ...options } = JSON.parse(process.env["SIMULATED_AGENTS"] ?? "") as Parameters<StartAgents>[0] & {
  checkout: string;
};
raisePriority();
const { startAgents } = (await import(join(checkout, "agent/tools/simulated/main.ts"))) as { startAgents: StartAgents };
startAgents(options);
// The agents' own timers do not keep a process alive.
setInterval(() => {}, 60_000);
