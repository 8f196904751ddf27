/** Packets of the protocol of MariaDB and MySQL: three bytes of length, a sequence number, and the payload. */

export const HEADER_BYTES = 4;
export const ERROR_PACKET = 0xff;
/** How much of a payload is waited for before its packet is judged. The rest passes as it arrives. */
const PEEK_BYTES = 1_024;

export function packetOf(sequence: number, payload: Buffer): Buffer {
  const header = Buffer.from([0, 0, 0, sequence % 256]);
  header.writeUIntLE(payload.length, 0, 3);
  return Buffer.concat([header, payload]);
}

export function errorPacket(sequence: number, error: { code: number; sqlState: string; text: string }): Buffer {
  const head = Buffer.from([ERROR_PACKET, 0, 0]);
  head.writeUInt16LE(error.code, 1);
  return packetOf(sequence, Buffer.concat([head, Buffer.from(`#${error.sqlState}${error.text}`, "utf8")]));
}

export interface Packet {
  sequence: number;
  /** The payload, or its beginning. It may be changed in place. */
  payload: Buffer;
  isWhole: boolean;
}

/** `hold` keeps this packet and all behind it, and has it judged again with the next call. */
export type Verdict = "pass" | "drop" | "hold";

/** Finds the packets in one direction of a session. */
export class PacketSieve {
  #kept: Buffer = Buffer.alloc(0);
  /** What is still to come of a packet that was judged. */
  #rest = { bytes: 0, isPassed: true };
  #isHolding = false;

  get isHolding(): boolean {
    return this.#isHolding;
  }

  /** Takes the next bytes, and returns those that pass now. */
  sift(bytes: Buffer, judge: (packet: Packet) => Verdict): Buffer {
    let kept = Buffer.concat([this.#kept, bytes]);
    const passed: Buffer[] = [];
    this.#isHolding = false;
    for (;;) {
      const part = kept.subarray(0, this.#rest.bytes);
      if (this.#rest.isPassed) passed.push(part);
      this.#rest.bytes -= part.length;
      kept = kept.subarray(part.length);
      if (kept.length < HEADER_BYTES) break;
      const length = kept.readUIntLE(0, 3);
      const end = HEADER_BYTES + Math.min(length, PEEK_BYTES);
      if (kept.length < end) break;
      const payload = kept.subarray(HEADER_BYTES, end);
      const verdict = judge({ sequence: kept.readUInt8(3), payload, isWhole: length <= PEEK_BYTES });
      this.#isHolding = verdict === "hold";
      if (this.#isHolding) break;
      this.#rest = { bytes: HEADER_BYTES + length, isPassed: verdict === "pass" };
    }
    this.#kept = kept;
    return Buffer.concat(passed);
  }
}
