/**
 * Handles an announced restart of the primary's agent. On a busy host the new agent may need longer than a lease to
 * start. So the running agent first gets a long lease, and the coordinator does not treat its silence as a failure
 * meanwhile. That is safe, because the coordinator waits for the end of a long lease like any other. Spec: LEASE-11
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { RESTART_LEASE_MS } from "../../../domain/short-lease.ts";
import type { StepContext } from "../state/context.ts";
import type { ClusterState } from "../state/state.ts";

/** Records the announcement. It is ignored for any host but the primary's, because the others hold no lease. */
export function announceRestart(ctx: StepContext, host: HostName): void {
  const { phase, identities } = ctx.durable;
  const startCount = identities[host]?.startCount;
  if (phase.kind !== "reigning" || phase.primary !== host || startCount === undefined) return;
  ctx.live = { ...ctx.live, agentRestart: { host, startCount, until: ctx.live.at + RESTART_LEASE_MS } };
}

/** Whether this poll comes from the agent process that is about to be restarted. */
export function isAboutToRestart({ live }: Pick<ClusterState, "live">, { host, startCount }: Poll): boolean {
  return restartsUntil({ live }, host) > live.at && live.agentRestart?.startCount === startCount;
}

/**
 * Until when this host's agent is expected to be silent, on the coordinator's clock (`live.at`). Returns 0 if no
 * restart was announced.
 */
export function restartsUntil({ live }: Pick<ClusterState, "live">, host: HostName): number {
  return live.agentRestart?.host === host ? live.agentRestart.until : 0;
}
