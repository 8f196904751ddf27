/** Finds the address at which the other hosts reach this one. */
import { isIP } from "node:net";
import { networkInterfaces, type NetworkInterfaceInfo } from "node:os";
import { readIfReadable } from "#shared/io/read-file.ts";
import type { ServerFacts } from "./server.ts";
import { shortened } from "../../os/networks.ts";

export interface FoundAddress {
  address: string;
  /** How the address was found, in words for the operator. */
  from: string;
}

/** One TCP connection from the kernel's table, as seen from this host. */
export interface Link {
  localAddress: string;
  localPort: number;
  remoteAddress: string;
  remotePort: number;
}

/**
 * Returns the address by which the server's replicas or primary know it, or else all of the host's addresses. If there
 * are several, the operator must choose.
 */
export function findAddresses(facts: ServerFacts | null, links: Link[], own: string[]): FoundAddress[] {
  // Connections within this host do not show how the others reach it.
  const outer = links.filter(({ localAddress }) => !/^(127\.|::1$)/.test(localAddress));
  const seen = facts === null ? null : (seenByReplicas(facts, outer) ?? seenByPrimary(facts, outer));
  if (seen !== null) return [seen];
  return own.map((address) => ({ address, from: "the only address of this host" }));
}

function seenByReplicas({ replicas, port }: ServerFacts, links: Link[]): FoundAddress | null {
  const link = links.find(
    ({ localPort, remoteAddress, remotePort }) =>
      localPort === port &&
      // MariaDB reports a replica's host name instead of its address where it can. Then only the port is compared.
      replicas.some((each) => each.port === remotePort && [remoteAddress, ""].includes(addressIn(each.address))),
  );
  return link ? { address: link.localAddress, from: "where its replicas reach it" } : null;
}

/** Returns `text` if it is an IP address, and an empty string for a host name. */
function addressIn(text: string | null): string {
  return text !== null && isIP(text) > 0 ? text : "";
}

function seenByPrimary({ role, upstream, port }: ServerFacts, links: Link[]): FoundAddress | null {
  if (role !== "replica" || upstream === null) return null;
  const link = links.find(
    ({ localPort, remoteAddress, remotePort }) =>
      // Clients connect to the server's port, whereas its own replication connection has another local port.
      remotePort === upstream.port &&
      localPort !== port &&
      (isIP(upstream.host) === 0 || remoteAddress === upstream.host),
  );
  return link ? { address: link.localAddress, from: "where its primary sees it" } : null;
}

/** Lists the addresses by which another host may reach this one. */
export function ownAddresses(interfaces = networkInterfaces()): string[] {
  return reachable(interfaces).map(({ address }) => address);
}

/** The interfaces of containers and virtual machines on this host, which other hosts cannot reach. */
const INNER = /^(docker|br-|veth|virbr|cni|flannel|cali|lxc|podman)/;

function reachable(interfaces: ReturnType<typeof networkInterfaces>): NetworkInterfaceInfo[] {
  const all = Object.entries(interfaces).flatMap(([name, each]) => (INNER.test(name) ? [] : (each ?? [])));
  const outer = all.filter(({ internal, address }) => !internal && !/^(fe80:|169\.254\.)/i.test(address));
  const old = outer.filter(({ family }) => family === "IPv4");
  return old.length > 0 ? old : outer;
}

/** The established connections of this network namespace. */
export function establishedLinks(): Link[] {
  return socketTables().flatMap((text) => parseLinks(text));
}

/** The ports on which some process of this host listens. */
export function takenPorts(): Set<number> {
  return new Set(socketTables().flatMap((text) => parseLinks(text, LISTENING).map(({ localPort }) => localPort)));
}

function socketTables(): string[] {
  // A kernel without IPv6 has no such table.
  return ["/proc/self/net/tcp", "/proc/self/net/tcp6"].flatMap((path) => readIfReadable(path, "ascii") ?? []);
}

const ESTABLISHED = "01";
const LISTENING = "0A";

export function parseLinks(text: string, wanted = ESTABLISHED): Link[] {
  return text.split("\n").flatMap((line) => {
    const [, local = "", remote = "", state] = line.trim().split(/\s+/);
    if (state !== wanted) return [];
    const [here, there] = [parseEnd(local), parseEnd(remote)];
    return [{ localAddress: here.address, localPort: here.port, remoteAddress: there.address, remotePort: there.port }];
  });
}

/**
 * Parses an `address:port` of /proc/net/tcp. The kernel writes each four bytes of an address in the CPU's byte order.
 */
function parseEnd(text: string): { address: string; port: number } {
  const [hex = "", port = ""] = text.split(":");
  const bytes = (hex.match(/.{8}/g) ?? []).flatMap((word) => (word.match(/../g) ?? []).toReversed());
  const isOld = bytes.length === 4 || /^0{20}ffff/i.test(bytes.join(""));
  const address = isOld
    ? bytes
        .slice(-4)
        .map((byte) => Number.parseInt(byte, 16))
        .join(".")
    : shortened(bytes);
  return { address, port: Number.parseInt(port, 16) };
}
