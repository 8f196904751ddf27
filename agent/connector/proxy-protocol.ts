/**
 * The PROXY protocol, version 2: a header in front of a connection's first byte, in which a proxy names the client that it speaks for.
 * Load balancers send it to the connector, and the connector sends it to servers, each where the configuration says so.
 */
import { isIPv6, type Socket } from "node:net";

const SIGNATURE = Buffer.from("\r\n\r\n\0\r\nQUIT\n", "latin1");
/** The signature, the version with the command, the family, and the length of the rest. */
const FIXED_BYTES = 16;
/** Version 2. `LOCAL`: the proxy speaks for itself, as in a health check. `PROXY`: for a client. */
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
  /** No header of version 2. */
  | { kind: "missing" }
  /** `namesClient`: it has a client's TCP addresses. Without them the connection's own count. */
  | { kind: "header"; length: number; namesClient: boolean };

/** Tells what the first bytes of a load balancer are. */
export function readProxyHeader(bytes: Buffer): ReceivedHeader {
  const begun = Math.min(bytes.length, SIGNATURE.length);
  if (!bytes.subarray(0, begun).equals(SIGNATURE.subarray(0, begun))) return { kind: "missing" };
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

/** The client's address in a header that names one, in hexadecimal digits. */
export function clientIn(header: Buffer): string {
  return header.toString("hex", FIXED_BYTES, FIXED_BYTES + (header[13] === TCP_OVER_IPV4 ? 4 : 16));
}

type Ends = Pick<Socket, "remoteAddress" | "remotePort" | "localAddress" | "localPort">;

/** The header for a client whose connection has these ends. */
export function proxyHeader({ remoteAddress, remotePort = 0, localAddress, localPort = 0 }: Ends): Buffer {
  // A client that has gone already has no address any more.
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

/** An address as the system writes it. A listener on `::` sees IPv4 clients as `::ffff:10.0.0.1`. */
function addressBytes(address: string): Buffer {
  const plain = address.replace(/^::ffff:(?=[\d.]+$)/i, "");
  if (!isIPv6(plain)) return Buffer.from(plain.split(".").map(Number));
  // A URL writes an address in groups of hexadecimal digits. It knows no zone, as in `fe80::1%eth0`.
  const text = new URL(`http://[${plain.replace(/%.*$/, "")}]`).hostname.slice(1, -1);
  const [head = [], tail = []] = text.split("::").map((half) => half.split(":").filter(Boolean));
  const zeros = Array.from({ length: 8 - head.length - tail.length }, () => "0");
  const groups = [...head, ...zeros, ...tail].map((group) => Number.parseInt(group, 16));
  return Buffer.from(groups.flatMap((group) => [group >> 8, group & 0xff]));
}

/** A load balancer sends the header as soon as it is connected. */
const HEADER_MS = 5_000;

export interface HeaderEvents {
  /** The header as it came, or null if it names no client. The socket is paused, and holds what follows the header. */
  onHeader: (header: Buffer | null) => void;
  /** The client began with `early` instead. The socket is paused, and without listeners for data. */
  onMissing: (early: Buffer) => void;
}

/** Calls one of these once, or none if the client closes or says nothing for too long. */
export function receiveProxyHeader(client: Socket, { onHeader, onMissing }: HeaderEvents): void {
  let early: Buffer = Buffer.alloc(0);
  const giveUp = (): void => void client.destroy();
  const timer = setTimeout(giveUp, HEADER_MS);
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
