/** Packets of MariaDB and MySQL as a keeper reads them, one by one on a channel. */
import { HEADER_BYTES, packetOf } from "../../protocol/mysql-packets.ts";
import type { Channel } from "../channel.ts";
import { CannotMove, ServerUnavailable } from "../errors.ts";

export const OK = 0x00;
export const EOF = 0xfe;

export const COM = {
  quit: 0x01,
  initDb: 0x02,
  query: 0x03,
  fieldList: 0x04,
  statistics: 0x09,
  kill: 0x0c,
  ping: 0x0e,
  changeUser: 0x11,
  binlogDump: 0x12,
  prepare: 0x16,
  execute: 0x17,
  longData: 0x18,
  close: 0x19,
  resetStatement: 0x1a,
  setOption: 0x1b,
  fetch: 0x1c,
  binlogDumpGtid: 0x1e,
  resetConnection: 0x1f,
  bulkExecute: 0xfa,
} as const;

/** What the two sides have agreed on at the login. */
export interface Dialect {
  isMariadb: boolean;
  /** Whether an EOF packet follows a list of columns. */
  hasEof: boolean;
  hasAttributes: boolean;
}

/** A little-endian number; 0 beyond the end. */
export function intAt(bytes: Buffer, at: number, size: number): number {
  return at + size <= bytes.length ? bytes.readUIntLE(at, size) : 0;
}

/** A length-encoded number, and where it ends. */
export function lengthAt(bytes: Buffer, at: number): { value: number; end: number } {
  const first = bytes[at] ?? 0;
  if (first < 0xfc) return { value: first, end: at + 1 };
  const size = first === 0xfe ? 8 : first - 0xfa;
  return { value: intAt(bytes, at + 1, Math.min(size, 6)), end: at + 1 + size };
}

/** Where the text that begins at `at` ends: behind its zero byte, or with the bytes. */
export function endOfText(bytes: Buffer, at: number): number {
  return bytes.indexOf(0, at) + 1 || bytes.length;
}

/** The error for a server's error packet. */
export function failureIn(payload: Buffer, doing: string): Error {
  const code = intAt(payload, 1, 2);
  // Shutdown, a killed connection, offline_mode.
  if ([1_053, 1_927, 3_032].includes(code)) return new ServerUnavailable(`not now (${code})`, code === 1_053);
  // The server's text can quote a statement or a value.
  return new Error(`the server answered error ${code} to ${doing}`);
}

/** The payload of a COM_QUERY. */
export function queryOf({ hasAttributes }: Dialect, text: Buffer): Buffer {
  // No attributes, in one set.
  return Buffer.concat([Buffer.of(COM.query, ...(hasAttributes ? [0, 1] : [])), text]);
}

/** What packets need of a channel. */
export type Stream = Pick<Channel, "isEncrypted" | "peek" | "read" | "unread" | "write">;

/** One side of an exchange in which the connector takes part. */
export class Wire<Beneath extends Stream = Channel> {
  readonly channel: Beneath;
  /** Of the next packet. */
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

  /** Waits for a packet or the end, and tells whether one has come with the number that is due. It stays to be read. */
  async continues(): Promise<boolean> {
    const header = await this.channel.peek(HEADER_BYTES).catch(() => null);
    return header?.[3] === this.sequence % 256;
  }

  /** Puts back the payload that was read last. */
  unread(payload: Buffer): void {
    this.channel.unread(packetOf(this.sequence - 1, payload));
  }

  write(payload: Buffer): Promise<void> {
    return this.channel.write(packetOf(this.sequence++, payload));
  }
}
