/** Finds the address at which the other hosts reach this one. */
import { isIP } from "node:net";
import { networkInterfaces, type NetworkInterfaceInfo } from "node:os";
import { readIfReadable } from "#shared/io/read-file.ts";
import type { ServerFacts } from "./server.ts";
import { formatIpv6 } from "../../os/networks.ts";

export interface FoundAddress {
  address: string;
  /** How the address was found, in words for the operator. */
  from: string;
}

/** One TCP connection from the kernel's table, as seen from this host. */
export interface TcpConnection {
  localAddress: string;
  localPort: number;
  remoteAddress: string;
  remotePort: number;
}

/**
 * Returns the address by which the server's replicas or primary know it, or else all of the host's addresses. If there
 * are several, the operator must choose.
 */
export function findAddresses(facts: ServerFacts | null, connections: TcpConnection[], own: string[]): FoundAddress[] {
  // Connections within this host do not show how the others reach it.
  const external = connections.filter(({ localAddress }) => !/^(127\.|::1$)/.test(localAddress));
  const seen = facts === null ? null : (seenByReplicas(facts, external) ?? seenByPrimary(facts, external));
  if (seen !== null) return [seen];
  return own.map((address) => ({ address, from: "the only address of this host" }));
}

function seenByReplicas({ replicas, port }: ServerFacts, connections: TcpConnection[]): FoundAddress | null {
  const connection = connections.find(
    ({ localPort, remoteAddress, remotePort }) =>
      localPort === port &&
      // MariaDB reports a replica's host name instead of its address where it can. Then only the port is compared.
      replicas.some((each) => each.port === remotePort && [remoteAddress, ""].includes(ipOrEmpty(each.address))),
  );
  return connection ? { address: connection.localAddress, from: "where its replicas reach it" } : null;
}

/** Returns `text` if it is an IP address, and an empty string for a host name. */
function ipOrEmpty(text: string | null): string {
  return text !== null && isIP(text) > 0 ? text : "";
}

function seenByPrimary({ role, upstream, port }: ServerFacts, connections: TcpConnection[]): FoundAddress | null {
  if (role !== "replica" || upstream === null) return null;
  const connection = connections.find(
    ({ localPort, remoteAddress, remotePort }) =>
      // Clients connect to the server's port, whereas its own replication connection has another local port.
      remotePort === upstream.port &&
      localPort !== port &&
      (isIP(upstream.host) === 0 || remoteAddress === upstream.host),
  );
  return connection ? { address: connection.localAddress, from: "where its primary sees it" } : null;
}

/** Lists the addresses by which another host may reach this one. */
export function ownAddresses(interfaces = networkInterfaces()): string[] {
  return reachable(interfaces).map(({ address }) => address);
}

/** The interfaces of containers and virtual machines on this host, which other hosts cannot reach. */
const VIRTUAL_INTERFACE = /^(docker|br-|veth|virbr|cni|flannel|cali|lxc|podman)/;

function reachable(interfaces: ReturnType<typeof networkInterfaces>): NetworkInterfaceInfo[] {
  const all = Object.entries(interfaces).flatMap(([name, each]) => (VIRTUAL_INTERFACE.test(name) ? [] : (each ?? [])));
  const external = all.filter(({ internal, address }) => !internal && !/^(fe80:|169\.254\.)/i.test(address));
  const ipv4 = external.filter(({ family }) => family === "IPv4");
  return ipv4.length > 0 ? ipv4 : external;
}

/** The established connections of this network namespace. */
export function listEstablishedConnections(): TcpConnection[] {
  return socketTables().flatMap((text) => parseSocketTable(text));
}

/** The ports on which some process of this host listens. */
export function takenPorts(): Set<number> {
  return new Set(socketTables().flatMap((text) => parseSocketTable(text, LISTENING).map(({ localPort }) => localPort)));
}

function socketTables(): string[] {
  // A kernel without IPv6 has no such table.
  return ["/proc/self/net/tcp", "/proc/self/net/tcp6"].flatMap((path) => readIfReadable(path, "ascii") ?? []);
}

const ESTABLISHED = "01";
const LISTENING = "0A";

export function parseSocketTable(text: string, wanted = ESTABLISHED): TcpConnection[] {
  return text.split("\n").flatMap((line) => {
    const [, local = "", remote = "", state] = line.trim().split(/\s+/);
    if (state !== wanted) return [];
    const [here, there] = [parseSocketAddress(local), parseSocketAddress(remote)];
    return [{ localAddress: here.address, localPort: here.port, remoteAddress: there.address, remotePort: there.port }];
  });
}

/**
 * Parses an `address:port` of /proc/net/tcp. The kernel writes each four bytes of an address in the CPU's byte order.
 */
function parseSocketAddress(text: string): { address: string; port: number } {
  const [hex = "", port = ""] = text.split(":");
  const bytes = (hex.match(/.{8}/g) ?? []).flatMap((word) => (word.match(/../g) ?? []).toReversed());
  const isIpv4 = bytes.length === 4 || /^0{20}ffff/i.test(bytes.join(""));
  const address = isIpv4
    ? bytes
        .slice(-4)
        .map((byte) => Number.parseInt(byte, 16))
        .join(".")
    : formatIpv6(bytes);
  return { address, port: Number.parseInt(port, 16) };
}
