/** When hosts were last heard, as far as that says whether they are silent. */
import type { HostName } from "../../domain/names.ts";
import type { ClusterState } from "./state.ts";

/**
 * When a host was last heard, in `at`; for one that this coordinator instance has not heard, when the instance began.
 * After the poll interval was shortened, a host may still wait for as long as it was told. Until it polls again, it
 * counts as heard that much later.
 * Spec: SETTING-3
 */
export function heardAt({ durable, live }: Pick<ClusterState, "durable" | "live">, host: HostName): number {
  const slowPollMs = durable.identities[host]?.slowPollMs ?? 0;
  return (live.hosts[host]?.handledAt ?? 0) + Math.max(0, slowPollMs - durable.settings.pollMs);
}

/**
 * Since when a host has been silent, in `at`. After a time without any event the coordinator itself has hung, or its
 * clock was set. Then the silence begins again of everybody who was not known to be silent.
 * Spec: STATE-8
 */
export function silentSince(state: Pick<ClusterState, "durable" | "live">, host: HostName): number {
  const isKnown =
    state.durable.members[host]?.reason.kind === "manager-stopped" || state.live.silentBeforeQuiet.includes(host);
  return isKnown ? heardAt(state, host) : Math.max(heardAt(state, host), state.live.quietUntil);
}
