/**
 * A restart of the primary's agent that its host has announced. On a busy host the next agent may need longer than a lease to
 * start. So the present one gets a long lease first, and its silence is no reason for suspicion meanwhile. Every agent obeys a
 * lease of any length, and the coordinator waits for its end as for any other.
 * Spec: LEASE-11
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { RESTART_LEASE_MS } from "../../../domain/short-lease.ts";
import type { StepContext } from "../context.ts";
import type { ClusterState } from "../state.ts";

/** Of other hosts than the primary's nothing is noted: they hold no lease. */
export function announceRestart(ctx: StepContext, host: HostName): void {
  const { phase, identities } = ctx.durable;
  const startCount = identities[host]?.startCount;
  if (phase.kind !== "reigning" || phase.primary !== host || startCount === undefined) return;
  ctx.live = { ...ctx.live, agentRestart: { host, startCount, until: ctx.live.at + RESTART_LEASE_MS } };
}

/** Whether this poll is of the agent that is about to be restarted. */
export function isAboutToRestart({ live }: Pick<ClusterState, "live">, { host, startCount }: Poll): boolean {
  return restartsUntil({ live }, host) > live.at && live.agentRestart?.startCount === startCount;
}

/** Until when the silence of this host's agent is expected, in `at`. */
export function restartsUntil({ live }: Pick<ClusterState, "live">, host: HostName): number {
  return live.agentRestart?.host === host ? live.agentRestart.until : 0;
}
