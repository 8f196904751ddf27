/** Hosts that run, and that others refuse or do not reach. The network keeps for how long, as blocked ways to names that are no hosts. */
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import type { Network } from "./network.ts";
import type { Scenario } from "./scenario.ts";

const TOKENS = "tokens";
const PROBES = "probes";

export const SHUT_OUT: Partial<Scenario> = {
  hasSites: true,
  hasReachProbes: true,
  isUntimely: false,
  faults: [
    "token-revoked",
    "unreached",
    "unreached",
    "cut-from-sites",
    "server-crash",
    "machine-reboot",
    "operator-switch",
  ],
  chaosUntilMs: 40_000,
  faultEveryMs: 6_000,
};

export function hasToken(network: Network, host: string): boolean {
  return network.reaches(host, TOKENS);
}

export function answersProbe(network: Network, from: string, to: string): boolean {
  return network.reaches(from, to) && network.reaches(to, from) && network.reaches(PROBES, to);
}

/** Its agent gets a new token later. Spec: TOKEN-5 */
export function revokeToken({ random, network, coordinator }: FaultPorts, { name }: Host): void {
  if (coordinator.changeHosts({ kind: "bar-host", name }) === "done")
    network.block(name, TOKENS, random.between(200, 20_000));
}

/** Probes fail although streams work, so that no guarantee can rest on them. Spec: REACH-2 */
export function failProbes({ random, network }: FaultPorts, host: Host): void {
  network.block(PROBES, host.name, random.between(5_000, 40_000));
  // A new start is tried at once.
  if (host.agent?.isAlive && host.mayBeWithoutAgent(100)) host.crashAgent(100);
}

/** Its neighbours still reach the other sites. Spec: FENCE-9 */
export function cutFromSites({ random, network, scenario: { members } }: FaultPorts, { name }: Host): void {
  const own = members.find((member) => member.name === name)?.site;
  const forMs = random.between(5_000, 35_000);
  for (const other of members.filter(({ site }) => site !== own)) {
    network.block(name, other.name, forMs);
    network.block(other.name, name, forMs);
  }
}
