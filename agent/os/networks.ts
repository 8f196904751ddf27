/** Computes the networks of this host's addresses. */
import { networkInterfaces } from "node:os";

/** If the address is a loopback address, all members of the dataservice are on this host. */
export function isLoopbackAddress(address: string): boolean {
  return /^(127\.|::1$|localhost$)/.test(address);
}

/**
 * Returns the network of one of this host's addresses, in the notation of `pg_hba.conf`. Returns null if no interface
 * has the address, or if its network consists of that address alone.
 */
export function findNetwork(address: string, interfaces = networkInterfaces()): string | null {
  const found = Object.values(interfaces)
    .flatMap((each) => each ?? [])
    .find((each) => each.address === address);
  const bits = Number(found?.cidr?.split("/")[1]);
  // Some clouds give each host a single-address network, which says nothing about the other hosts.
  if (!found || !(bits < (found.family === "IPv4" ? 32 : 128))) return null;
  if (found.family === "IPv4") return `${applyMask(address.split("."), { bits, width: 8 }).join(".")}/${bits}`;
  const [head = [], tail = []] = address.split("::").map((part) => part.split(":").filter(Boolean));
  const zeros = Array.from({ length: 8 - head.length - tail.length }, () => "0");
  const groups = [...head, ...zeros, ...tail].map((group) => String(Number.parseInt(group, 16)));
  const network = applyMask(groups, { bits, width: 16 });
  return `${formatIpv6(network.map((group) => group.toString(16).padStart(4, "0")))}/${bits}`;
}

/** Keeps the first `bits` bits of an address whose parts have `width` bits each, and zeroes the rest. */
export function applyMask(parts: string[], { bits, width }: { bits: number; width: number }): number[] {
  return parts.map((part, index) => {
    const zeros = Math.min(width, Math.max(0, width * (index + 1) - bits));
    return (Number(part) >> zeros) << zeros;
  });
}

/** Formats an IPv6 address as the server does, with the longest run of zeros omitted. */
export function formatIpv6(bytes: string[]): string {
  const groups = bytes.join("").match(/.{4}/g) ?? [];
  return new URL(`http://[${groups.join(":")}]`).hostname.slice(1, -1);
}
