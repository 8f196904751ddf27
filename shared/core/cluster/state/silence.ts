/** Measures for how long a host has been silent. */
import type { HostName } from "../../../domain/names.ts";
import type { ClusterState } from "./state.ts";

/**
 * When a host last polled, on the machine's clock. That is 0 for a host that has not polled since the coordinator
 * started. After the poll interval was shortened, a host may still sleep for the old interval. The result is then moved
 * later by the difference between the two intervals. Spec: SETTING-3
 */
export function lastPollAt({ durable, live }: Pick<ClusterState, "durable" | "live">, host: HostName): number {
  const slowPollMs = durable.identities[host]?.slowPollMs ?? 0;
  return (live.hosts[host]?.handledAt ?? 0) + Math.max(0, slowPollMs - durable.settings.pollMs);
}

/**
 * Since when a host has been silent, on the machine's clock. If the coordinator has had no event at all for a while, it
 * has hung itself, or its clock was set. The silence then counts from the end of that gap, unless the host was already
 * silent before it. Spec: STATE-8
 */
export function silentSince(state: Pick<ClusterState, "durable" | "live">, host: HostName): number {
  const isKnown =
    state.durable.members[host]?.reason.kind === "manager-stopped" || state.live.silentBeforeQuiet.includes(host);
  return isKnown ? lastPollAt(state, host) : Math.max(lastPollAt(state, host), state.live.quietUntil);
}
