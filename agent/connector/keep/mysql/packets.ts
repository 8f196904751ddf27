/** Packets of MariaDB and MySQL as a keeper reads them: in passing, or one by one on a channel. */
import { HEADER_BYTES, packetOf } from "../../protocol/mysql-packets.ts";
import type { Channel } from "../channel.ts";
import { CannotMove, ServerUnavailable } from "../keeper.ts";

export const NOTHING: Buffer = Buffer.alloc(0);
/** A payload of this length is continued by the next packet. */
export const FULL_PAYLOAD = 0xff_ff_ff;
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

/** One side of an exchange in which the connector takes part. */
export class Wire {
  readonly channel: Channel;
  /** Of the next packet. */
  sequence = 0;

  constructor(channel: Channel) {
    this.channel = channel;
  }

  async read(maxBytes: number): Promise<Buffer> {
    const length = (await this.channel.peek(HEADER_BYTES)).readUIntLE(0, 3);
    if (length > maxBytes) throw new CannotMove("too-large", `a packet is longer than ${maxBytes} bytes`);
    const packet = await this.channel.read(HEADER_BYTES + length);
    this.sequence = packet.readUInt8(3) + 1;
    return packet.subarray(HEADER_BYTES);
  }

  /** Puts back the payload that was read last. */
  unread(payload: Buffer): void {
    this.channel.unread(packetOf(this.sequence - 1, payload));
  }

  write(payload: Buffer): Promise<void> {
    return this.channel.write(packetOf(this.sequence++, payload));
  }
}

export interface Head {
  sequence: number;
  /** The payload, or its beginning. It may be changed in place. Its memory is used again afterwards. */
  payload: Buffer;
  /** Of the whole payload. */
  length: number;
}

/** A buffer takes the place of `payload`. `hold` keeps this packet and all behind it, and has it judged again with the next call. */
export type Judge = (head: Head) => Buffer | "pass" | "hold";

/** Finds the packets in one direction. Those that continue a full one pass unjudged. Spec: KEEP-5 */
export class PacketRelay {
  readonly #headBytes: number;
  readonly #judge: Judge;
  #kept: Buffer[] = [];
  /** How many more bytes the kept ones wait for. */
  #missing = 0;
  /** What is still to come of a packet that was judged. */
  #left = 0;
  #isContinued = false;
  #isHolding = false;

  /** `headBytes`: how much of a payload is waited for. The rest passes as it arrives. */
  constructor(headBytes: number, judge: Judge) {
    this.#headBytes = headBytes;
    this.#judge = judge;
  }

  get isHolding(): boolean {
    return this.#isHolding;
  }

  get isAtBorder(): boolean {
    return this.#kept.length === 0 && this.#left === 0 && !this.#isContinued;
  }

  /** Takes the next bytes, and returns those that pass now. */
  pass(chunk: Buffer): Buffer {
    if (this.#kept.length === 0) return this.#scan(chunk, (rest) => Buffer.from(rest));
    if (chunk.length > 0) this.#kept.push(Buffer.from(chunk));
    this.#missing -= chunk.length;
    return this.#missing > 0 ? NOTHING : this.#scan(joined(this.#kept.splice(0)), (rest) => rest);
  }

  #scan(bytes: Buffer, keep: (rest: Buffer) => Buffer): Buffer {
    const passed: Buffer[] = [];
    let [from, at] = [0, 0];
    this.#isHolding = false;
    for (;;) {
      const skipped = Math.min(this.#left, bytes.length - at);
      this.#left -= skipped;
      at += skipped;
      const length = intAt(bytes, at, 3);
      const end = at + HEADER_BYTES + (this.#isContinued ? 0 : Math.min(length, this.#headBytes));
      this.#missing = end - bytes.length;
      if (this.#missing > 0) break;
      const head = { sequence: intAt(bytes, at + 3, 1), payload: bytes.subarray(at + HEADER_BYTES, end), length };
      const verdict = this.#isContinued ? "pass" : this.#judge(head);
      this.#isHolding = verdict === "hold";
      if (verdict === "hold") break;
      this.#left = length - head.payload.length;
      this.#isContinued = length === FULL_PAYLOAD;
      if (verdict !== "pass") {
        const packet = packetOf(head.sequence, verdict);
        packet.writeUIntLE(verdict.length + this.#left, 0, 3);
        passed.push(bytes.subarray(from, at), packet);
        from = end;
      }
      at = end;
    }
    if (at < bytes.length) this.#kept.push(keep(bytes.subarray(at)));
    return joined([...passed, bytes.subarray(from, at)]);
  }
}

function joined(parts: Buffer[]): Buffer {
  return parts.length === 1 && parts[0] ? parts[0] : Buffer.concat(parts);
}
