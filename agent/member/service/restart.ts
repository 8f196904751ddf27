/** Asks the coordinator for a lease that outlasts a restart of the primary's agent. Spec: LEASE-11 */
import { leaseRemainingMs } from "#shared/core/member/lease.ts";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import { RESTART_LEASE_MS } from "#shared/domain/short-lease.ts";
import type { AgentConfig } from "../../config/config.ts";
import { readClocks } from "../../os/clocks.ts";
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";
import { announce } from "../coordinator/announce.ts";

/** A lease is extended when a third of it is used, so a long lease always has about this much left. */
export const LONG_LEASE_MS = (RESTART_LEASE_MS * 2) / 3;
/** systemd kills an agent that has not exited after 10 s. Spec: LEASE-11 */
const PROLONG_TIMEOUT_MS = 5_000;
const ANNOUNCE_INTERVAL_MS = 1_000;
const CHECK_INTERVAL_MS = 50;

/**
 * Gets a lease that outlasts a restart. Called in the running agent, which keeps polling meanwhile. Returns null once
 * the lease is long enough or no long lease is needed, and otherwise the reason for the failure.
 */
export async function prolongLease(config: AgentConfig, shell: AgentShell): Promise<string | null> {
  const isEnough = (): boolean => {
    const { phase, durable, live } = shell.state;
    if (phase.kind !== "open" || durable.lease === null || durable.policy === "maintenance") return true;
    return leaseRemainingMs(durable.lease, live.bootId, readClocks()) >= LONG_LEASE_MS;
  };
  if (isEnough()) return null;
  const deadline = new Deadline(PROLONG_TIMEOUT_MS);
  // The announcement is repeated, because the coordinator forgets it if it restarts, or has not seen this agent's start
  // yet.
  while (!deadline.isExpired) {
    const why = await announce(config, "restart", Math.ceil(deadline.remainingMs));
    if (why !== null) return why;
    shell.pollSoon();
    const wait = new Deadline(Math.min(ANNOUNCE_INTERVAL_MS, deadline.remainingMs));
    if (await until({ everyMs: CHECK_INTERVAL_MS, deadline: wait }, isEnough)) return null;
  }
  return "the coordinator has not extended the lease in time";
}
