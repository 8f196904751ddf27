/** Packets of the protocol of MariaDB and MySQL: three bytes of length, a sequence number, and the payload. */
import { ByteQueue } from "../bytes.ts";

export const HEADER_BYTES = 4;
export const ERROR_PACKET = 0xff;
/** A payload of this length is continued by the next packet. */
export const FULL_PAYLOAD = 0xff_ff_ff;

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

export function buildPacket(sequence: number, payload: Buffer): Buffer {
  const header = Buffer.from([0, 0, 0, sequence % 256]);
  header.writeUIntLE(payload.length, 0, 3);
  return Buffer.concat([header, payload]);
}

export function errorPacket(sequence: number, error: { code: number; sqlState: string; text: string }): Buffer {
  const head = Buffer.from([ERROR_PACKET, 0, 0]);
  head.writeUInt16LE(error.code, 1);
  return buildPacket(sequence, Buffer.concat([head, Buffer.from(`#${error.sqlState}${error.text}`, "utf8")]));
}

/** The version in a greeting can be changed, but MariaDB also leaves out the first capability, CLIENT_MYSQL. */
export function isMariadbGreeting(payload: Buffer): boolean {
  const versionEnd = payload.indexOf(0, 1);
  return (
    versionEnd > 0 &&
    (payload.subarray(0, versionEnd).includes("MariaDB") || ((payload[versionEnd + 14] ?? 1) & 1) === 0)
  );
}

export interface PacketHead {
  sequence: number;
  /**
   * Whether the previous packet had sequence number 255 and was not the empty packet that ends a file. If so, sequence
   * number 0 is a wraparound and does not start a command.
   */
  isWrapped: boolean;
  /** The payload, or its first bytes. It may be modified in place. Its memory is reused afterwards. */
  payload: Buffer;
  /** The length of the whole payload. */
  length: number;
}

/**
 * What to do with a packet. A buffer replaces `payload`. `hold` buffers this packet and all later ones, and the handler
 * sees it again on the next call.
 */
export type PacketAction = Buffer | "pass" | "drop" | "hold";

/**
 * Splits one direction of a connection into packets. Continuation packets are forwarded or dropped together with the
 * packet that they continue. Spec: KEEP-5
 */
export class PacketRelay {
  readonly #headBytes: number;
  readonly #handler: (head: PacketHead) => PacketAction;
  readonly #queue = new ByteQueue();
  /** The bytes still to come of a packet that has already been handled. */
  #remainingBytes = 0;
  #isDropping = false;
  #isContinued = false;
  #isWrapped = false;
  #isHolding = false;

  /** `headBytes` is how much of a payload is buffered before the handler is called. The rest is streamed. */
  constructor(headBytes: number, handler: (head: PacketHead) => PacketAction) {
    this.#headBytes = headBytes;
    this.#handler = handler;
  }

  get isHolding(): boolean {
    return this.#isHolding;
  }

  get isAtPacketBoundary(): boolean {
    return this.#queue.length === 0 && this.#remainingBytes === 0 && !this.#isContinued;
  }

  /** Processes the next bytes, and returns those to forward now. The result may share memory with `chunk`. */
  pass(chunk: Buffer): Buffer {
    return this.#queue.feed(chunk, (bytes, passed) => this.#scan(bytes, passed));
  }

  /** Appends the bytes to forward to `passed`, and returns the number of bytes consumed. */
  #scan(bytes: Buffer, passed: Buffer[]): number {
    let from = 0;
    let at = 0;
    for (;;) {
      const skipped = Math.min(this.#remainingBytes, bytes.length - at);
      this.#remainingBytes -= skipped;
      at += skipped;
      if (this.#isDropping) from = at;
      const head = this.#readHead(bytes, at);
      if (!head) break;
      const action = this.#decide(head);
      if (action === "hold") break;
      const end = at + HEADER_BYTES + head.payload.length;
      if (action !== "pass") {
        passed.push(bytes.subarray(from, at));
        from = end;
      }
      if (typeof action !== "string") {
        const packet = buildPacket(head.sequence, action);
        packet.writeUIntLE(action.length + this.#remainingBytes, 0, 3);
        passed.push(packet);
      }
      at = end;
    }
    passed.push(at - from === bytes.length ? bytes : bytes.subarray(from, at));
    return at;
  }

  /** Returns null until enough of the packet has arrived. */
  #readHead(bytes: Buffer, at: number): PacketHead | null {
    const start = at + HEADER_BYTES;
    if (start > bytes.length) return null;
    const length = bytes.readUIntLE(at, 3);
    const end = start + (this.#isContinued ? 0 : Math.min(length, this.#headBytes));
    if (end > bytes.length) return null;
    return {
      sequence: bytes.readUInt8(at + 3),
      isWrapped: this.#isWrapped,
      payload: bytes.subarray(start, end),
      length,
    };
  }

  #decide(head: PacketHead): PacketAction {
    const asBefore = this.#isDropping ? "drop" : "pass";
    const action = this.#isContinued ? asBefore : this.#handler(head);
    this.#isHolding = action === "hold";
    if (this.#isHolding) return action;
    this.#remainingBytes = head.length - head.payload.length;
    this.#isDropping = action === "drop";
    this.#isWrapped = head.sequence === 255 && (head.length > 0 || this.#isContinued);
    this.#isContinued = head.length === FULL_PAYLOAD;
    return action;
  }
}
