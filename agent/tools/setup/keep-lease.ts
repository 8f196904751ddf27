/** Before setup restarts a primary's agent, it asks the coordinator for a lease that outlasts the restart. */
import { leaseRemainingMs } from "#shared/core/member/lease.ts";
import { type AgentConfig, readConfig } from "../../config/config.ts";
import { announce } from "../../member/coordinator/announce.ts";
import { LONG_LEASE_MS } from "../../member/service/restart.ts";
import { readBootId, readClocks } from "../../os/clocks.ts";
import { Deadline } from "../../os/deadline.ts";
import { StateFile } from "../../member/state/state-file.ts";
import { agentFile, type Host } from "./host.ts";
import { until } from "../../os/wait.ts";
import { SetupError } from "../../os/file-changes.ts";

const REQUEST_TIMEOUT_MS = 10_000;
const LEASE_TIMEOUT_MS = 10_000;
const POLL_INTERVAL_MS = 50;
/** The request is repeated, because a coordinator that restarts forgets it. */
const REQUEST_INTERVAL_MS = 2_000;

/** Returns the time left on this host's lease, or null if it holds no lease that can expire. */
export function leaseLeftMs(stateDirectory: string): number | null {
  const state = new StateFile(stateDirectory).read();
  if (!state?.lease || state.attempted <= state.released || state.policy === "maintenance") return null;
  const leftMs = leaseRemainingMs(state.lease, readBootId(), readClocks());
  return leftMs > 0 ? leftMs : null;
}

/**
 * Requests the long lease, and waits until the agent has stored it. Throws a SetupError if setup cannot reach the
 * coordinator, because the restarted agent would not reach it either. If setup reaches it but the lease does not
 * arrive, this only warns: the running agent cannot reach the coordinator, and the restart is the fix for that.
 * Spec: LEASE-11
 */
export async function keepLease(host: Host, stateDirectory: string): Promise<void> {
  if (leaseLeftMs(stateDirectory) === null) return;
  const config = readConfig(agentFile(host));
  await requestLease(config);
  const [deadline, nextRequest] = [new Deadline(LEASE_TIMEOUT_MS), new Deadline(REQUEST_INTERVAL_MS)];
  const isLong = await until({ everyMs: POLL_INTERVAL_MS, deadline }, async () => {
    if (nextRequest.isExpired) await requestLease(config).then(() => nextRequest.restart());
    return (leaseLeftMs(stateDirectory) ?? Infinity) >= LONG_LEASE_MS;
  });
  if (isLong) return;
  host.writeError(
    "the coordinator has not extended the running agent's lease: if the restart takes longer than a lease, the primary is stopped\n",
  );
}

async function requestLease(config: AgentConfig): Promise<void> {
  const failure = await announce(config, "restart", REQUEST_TIMEOUT_MS);
  if (failure === null) return;
  throw new SetupError([
    `the agent was not restarted: this host has the primary, and its lease could expire meanwhile. ${failure}`,
    "run this command again when the coordinator answers. To restart the agent anyway: systemctl restart interrex-agent",
  ]);
}
