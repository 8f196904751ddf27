/**
 * The PROXY protocol, version 2: a header before a connection's first byte, in which a proxy passes on the real
 * client's address. If configured, load balancers send it to the connector, and the connector sends it to servers.
 */
import { isIPv6, type Socket } from "node:net";

const SIGNATURE = Buffer.from("\r\n\r\n\0\r\nQUIT\n", "latin1");
/**
 * The fixed part of the header: the signature, the version and command, the address family, and the length of the rest.
 */
const FIXED_BYTES = 16;
/**
 * The version 2 commands. `LOCAL` is for the proxy's own connections, such as health checks, and `PROXY` for a
 * client's.
 */
const LOCAL = 0x20;
const PROXY = 0x21;
const TCP_OVER_IPV4 = 0x11;
const TCP_OVER_IPV6 = 0x21;
/** The length of the addresses for each family that the protocol knows. */
const ADDRESS_BYTES: Record<number, number> = {
  0x00: 0,
  [TCP_OVER_IPV4]: 12,
  0x12: 12,
  [TCP_OVER_IPV6]: 36,
  0x22: 36,
  0x31: 216,
  0x32: 216,
};

export type ReceivedHeader =
  | { kind: "incomplete" }
  /** The bytes do not start with a valid version 2 header. */
  | { kind: "missing" }
  /**
   * `namesClient` is true if the header carries a client's TCP addresses. Otherwise the connection's own addresses
   * apply.
   */
  | { kind: "header"; length: number; namesClient: boolean };

/** Parses the first bytes that a load balancer has sent. */
export function readProxyHeader(bytes: Buffer): ReceivedHeader {
  const prefixLength = Math.min(bytes.length, SIGNATURE.length);
  if (!bytes.subarray(0, prefixLength).equals(SIGNATURE.subarray(0, prefixLength))) return { kind: "missing" };
  if (bytes.length < FIXED_BYTES) return { kind: "incomplete" };
  const command = bytes.readUInt8(12);
  const family = bytes.readUInt8(13);
  const rest = bytes.readUInt16BE(14);
  const length = FIXED_BYTES + rest;
  if (command !== LOCAL && command !== PROXY) return { kind: "missing" };
  if (command === PROXY && rest < (ADDRESS_BYTES[family] ?? Number.POSITIVE_INFINITY)) return { kind: "missing" };
  if (bytes.length < length) return { kind: "incomplete" };
  const isTcp = family === TCP_OVER_IPV4 || family === TCP_OVER_IPV6;
  return { kind: "header", length, namesClient: command === PROXY && isTcp };
}

/** Returns the client's address in hexadecimal. The header must name a client. */
export function readClientAddress(header: Buffer): string {
  return header.toString("hex", FIXED_BYTES, FIXED_BYTES + (header[13] === TCP_OVER_IPV4 ? 4 : 16));
}

type SocketAddresses = Pick<Socket, "remoteAddress" | "remotePort" | "localAddress" | "localPort">;

/** Builds the header for a client connection with these addresses. */
export function proxyHeader({ remoteAddress, remotePort = 0, localAddress, localPort = 0 }: SocketAddresses): Buffer {
  // A socket that has already closed no longer has addresses.
  if (remoteAddress === undefined || localAddress === undefined) return encode(LOCAL, 0, []);
  const addresses = [remoteAddress, localAddress].map((address) => addressBytes(address));
  const ports = Buffer.alloc(4);
  ports.writeUInt16BE(remotePort, 0);
  ports.writeUInt16BE(localPort, 2);
  return encode(PROXY, addresses[0]?.length === 4 ? TCP_OVER_IPV4 : TCP_OVER_IPV6, [...addresses, ports]);
}

function encode(command: number, family: number, rest: readonly Buffer[]): Buffer {
  const fixed = Buffer.alloc(FIXED_BYTES);
  SIGNATURE.copy(fixed);
  fixed.writeUInt8(command, 12);
  fixed.writeUInt8(family, 13);
  fixed.writeUInt16BE(Buffer.concat(rest).length, 14);
  return Buffer.concat([fixed, ...rest]);
}

/**
 * Converts a socket address to bytes. A listener on `::` sees IPv4 clients as `::ffff:10.0.0.1`, so that prefix is
 * removed.
 */
function addressBytes(address: string): Buffer {
  const plain = address.replace(/^::ffff:(?=[\d.]+$)/i, "");
  if (!isIPv6(plain)) return Buffer.from(plain.split(".").map(Number));
  // `URL` normalizes the address to hexadecimal groups. It rejects a zone, as in `fe80::1%eth0`, so that is removed
  // first.
  const text = new URL(`http://[${plain.replace(/%.*$/, "")}]`).hostname.slice(1, -1);
  const [head = [], tail = []] = text.split("::").map((half) => half.split(":").filter(Boolean));
  const zeros = Array.from({ length: 8 - head.length - tail.length }, () => "0");
  const groups = [...head, ...zeros, ...tail].map((group) => Number.parseInt(group, 16));
  return Buffer.from(groups.flatMap((group) => [group >> 8, group & 0xff]));
}

/** A load balancer sends the header as soon as it is connected. */
const HEADER_TIMEOUT_MS = 5_000;

export interface HeaderEvents {
  /**
   * Receives the raw header, or null if it names no client. The socket is paused, and any bytes after the header are
   * pushed back.
   */
  onHeader: (header: Buffer | null) => void;
  /** The client sent `early` instead of a header. The socket is paused and has no `data` listeners. */
  onMissing: (early: Buffer) => void;
}

/**
 * Reads the PROXY header from a new connection. Calls one of the callbacks once, or neither if the client closes or
 * times out.
 */
export function receiveProxyHeader(client: Socket, { onHeader, onMissing }: HeaderEvents): void {
  let early: Buffer = Buffer.alloc(0);
  const giveUp = (): void => void client.destroy();
  const timer = setTimeout(giveUp, HEADER_TIMEOUT_MS);
  const read = (chunk: Buffer): void => {
    early = Buffer.concat([early, chunk]);
    const found = readProxyHeader(early);
    if (found.kind === "incomplete") return;
    clearTimeout(timer);
    client.pause();
    client.off("data", read).off("end", giveUp);
    if (found.kind === "missing") return onMissing(early);
    const rest = early.subarray(found.length);
    if (rest.length > 0) client.unshift(rest);
    onHeader(found.namesClient ? early.subarray(0, found.length) : null);
  };
  // An error is followed by `close`.
  client.on("error", () => {});
  client.once("close", () => clearTimeout(timer));
  client.once("end", giveUp);
  client.on("data", read);
}
