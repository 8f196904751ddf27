/**
 * Constants and helpers for MariaDB and MySQL packets, and a stream that reads and writes them one at a time on a
 * channel.
 */
import { COM, HEADER_BYTES, buildPacket } from "../../protocol/mysql-packets.ts";
import type { Channel } from "../channel.ts";
import { AccountLimited, CannotMove, ServerUnavailable } from "../errors.ts";

export const OK = 0x00;
export const EOF = 0xfe;

/** The protocol variant that client and server negotiated at the login. */
export interface ProtocolDialect {
  isMariadb: boolean;
  /** Whether an EOF packet follows the column definitions, which means that CLIENT_DEPRECATE_EOF is off. */
  hasEof: boolean;
  /** Whether CLIENT_QUERY_ATTRIBUTES is on. */
  hasAttributes: boolean;
}

/** Reads a little-endian unsigned integer. Returns 0 if it extends past the end of the buffer. */
export function readInt(bytes: Buffer, at: number, size: number): number {
  return at + size <= bytes.length ? bytes.readUIntLE(at, size) : 0;
}

/** Reads a length-encoded integer, and returns it with the offset after it. */
export function readLengthEncoded(bytes: Buffer, at: number): { value: number; end: number } {
  const first = bytes[at] ?? 0;
  if (first < 0xfc) return { value: first, end: at + 1 };
  const size = first === 0xfe ? 8 : first - 0xfa;
  return { value: readInt(bytes, at + 1, Math.min(size, 6)), end: at + 1 + size };
}

/**
 * Returns the offset after the NUL-terminated string that starts at `at`, or the buffer's length if it has no
 * terminator.
 */
export function findStringEnd(bytes: Buffer, at: number): number {
  return bytes.indexOf(0, at) + 1 || bytes.length;
}

/** Converts an ERR packet into an error to throw. */
export function errPacketToError(payload: Buffer, operation: string): Error {
  const code = readInt(payload, 1, 2);
  // ER_SERVER_SHUTDOWN, ER_CONNECTION_KILLED and ER_SERVER_OFFLINE_MODE.
  if ([1_053, 1_927, 3_032].includes(code)) return new ServerUnavailable(`not now (${code})`, code === 1_053);
  if ([1_040, 1_203, 1_226].includes(code))
    return new AccountLimited(`a limit of connections or queries is reached (${code})`);
  // The server's message is left out, because it can quote a statement or a value.
  return new Error(`the server answered error ${code} to ${operation}`);
}

/** Builds the payload of a COM_QUERY. */
export function buildComQuery({ hasAttributes }: ProtocolDialect, text: Buffer): Buffer {
  // With query attributes, parameter_count is 0 and parameter_set_count is 1.
  return Buffer.concat([Buffer.of(COM.query, ...(hasAttributes ? [0, 1] : [])), text]);
}

/** The part of `Channel` that `PacketStream` needs. */
export type ByteStream = Pick<Channel, "isEncrypted" | "peek" | "read" | "unread" | "write">;

/** Reads and writes packets on one connection, and keeps track of the sequence id. */
export class PacketStream<Beneath extends ByteStream = Channel> {
  readonly channel: Beneath;
  /** The sequence id of the next packet. */
  sequence = 0;

  constructor(channel: Beneath) {
    this.channel = channel;
  }

  async read(maxBytes: number): Promise<Buffer> {
    const length = (await this.channel.peek(HEADER_BYTES)).readUIntLE(0, 3);
    if (length > maxBytes) throw new CannotMove("too-large", `a packet is longer than ${maxBytes} bytes`);
    const packet = await this.channel.read(HEADER_BYTES + length);
    this.sequence = packet.readUInt8(3) + 1;
    return packet.subarray(HEADER_BYTES);
  }

  /**
   * Waits for a packet or for the connection to close. Resolves with whether a packet with the expected sequence id has
   * arrived. The packet is not consumed.
   */
  async hasNextInSequence(): Promise<boolean> {
    const header = await this.channel.peek(HEADER_BYTES).catch(() => null);
    return header?.[3] === this.sequence % 256;
  }

  /** Puts back the payload that was read last. */
  unread(payload: Buffer): void {
    this.channel.unread(buildPacket(this.sequence - 1, payload));
  }

  write(payload: Buffer): Promise<void> {
    return this.channel.write(buildPacket(this.sequence++, payload));
  }
}
