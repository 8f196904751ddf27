/** Finds the address at which the other hosts reach this one. */
import { isIP } from "node:net";
import { networkInterfaces, type NetworkInterfaceInfo } from "node:os";
import { readIfReadable } from "#shared/io/read-file.ts";
import type { ServerFacts } from "./server.ts";
import { shortened } from "../../os/networks.ts";

export interface FoundAddress {
  address: string;
  /** How that is known. */
  from: string;
}

/** One connection in the kernel's table, seen from this host. */
export interface Link {
  localAddress: string;
  localPort: number;
  remoteAddress: string;
  remotePort: number;
}

/** The address that its replicas or its primary use, else the only one; several if a person must choose. */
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
      // MariaDB gives the names of its replicas' hosts where it can.
      replicas.some((each) => each.port === remotePort && [remoteAddress, ""].includes(addressIn(each.address))),
  );
  return link ? { address: link.localAddress, from: "where its replicas reach it" } : null;
}

/** Empty for a name. */
function addressIn(text: string | null): string {
  return text !== null && isIP(text) > 0 ? text : "";
}

function seenByPrimary({ role, upstream, port }: ServerFacts, links: Link[]): FoundAddress | null {
  if (role !== "replica" || upstream === null) return null;
  const link = links.find(
    ({ localPort, remoteAddress, remotePort }) =>
      // The server's clients come to its port; its own replication stream leaves from another.
      remotePort === upstream.port &&
      localPort !== port &&
      (isIP(upstream.host) === 0 || remoteAddress === upstream.host),
  );
  return link ? { address: link.localAddress, from: "where its primary sees it" } : null;
}

/** Addresses that another host may know this one by. */
export function ownAddresses(interfaces = networkInterfaces()): string[] {
  return reachable(interfaces).map(({ address }) => address);
}

/** Networks of containers and virtual machines on this host: other hosts cannot reach them. */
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

/** The kernel writes each four bytes of an address in the processor's byte order. */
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
