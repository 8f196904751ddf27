/** Tracks the packets of the server's response to one command, to find where the response ends. */
import { COM, ERROR_PACKET, FULL_PAYLOAD } from "../../protocol/mysql-packets.ts";
import { type ProtocolDialect, EOF, readInt, readLengthEncoded, OK } from "./packets.ts";

export const STATUS = {
  inTransaction: 0x01,
  autocommit: 0x02,
  moreResults: 0x08,
  cursorExists: 0x40,
  lastRowSent: 0x80,
} as const;
/** Every field that is read from a response packet lies within this many bytes. */
export const RESPONSE_HEAD_BYTES = 32;
const LOCAL_FILE = 0xfb;
/** MariaDB sends progress reports as ERR packets with this error code. */
const PROGRESS = 0xff_ff;

type ResponsePhase = "result" | "columns" | "rows" | "prepared" | "definitions" | "text" | "login" | "over";

/**
 * The kind of a response packet. `file` is a LOCAL INFILE request, and `prepared` is a COM_STMT_PREPARE_OK with the new
 * statement's id.
 */
export type ResponsePart = "column" | "row" | "file" | "prepared" | "other";

const FIRST_PHASE = new Map<number, ResponsePhase>([
  [COM.fieldList, "rows"],
  [COM.fetch, "rows"],
  [COM.prepare, "prepared"],
  [COM.statistics, "text"],
  [COM.changeUser, "login"],
]);

export class ResponseTracker {
  /** The status flags of the latest OK or EOF packet, or null if there was none. */
  status: number | null = null;
  /** The error code, if the response ended with an ERR packet. */
  error: number | null = null;
  results = 0;
  /** The sums over all results. */
  warnings = 0;
  affectedRows = 0;
  /** The number of rows in all result sets, or null if there was none. */
  rows: number | null = null;
  readonly #hasEof: boolean;
  readonly #wantsCursor: boolean;
  #phase: ResponsePhase;
  /**
   * The number of column or parameter definitions, with the EOF packets of a prepare response, that are still to come.
   */
  #remaining = 0;

  constructor(request: Buffer, { hasEof }: ProtocolDialect) {
    this.#hasEof = hasEof;
    this.#wantsCursor = request[0] === COM.execute && (readInt(request, 5, 1) & 0x07) !== 0;
    this.#phase = FIRST_PHASE.get(request[0] ?? 0) ?? "result";
  }

  get isOver(): boolean {
    return this.#phase === "over";
  }

  get hasOpenedCursor(): boolean {
    return this.#wantsCursor && ((this.status ?? 0) & STATUS.cursorExists) !== 0;
  }

  /** Processes the next packet. `payload` may be only its beginning, and `length` is its full length. */
  feed(payload: Buffer, length: number): ResponsePart {
    const [kind] = payload;
    const isEnd = kind === EOF && length < FULL_PAYLOAD;
    if (kind === ERROR_PACKET) {
      const code = readInt(payload, 1, 2);
      if (code !== PROGRESS) [this.error, this.#phase] = [code, "over"];
      return "other";
    }
    switch (this.#phase) {
      case "result":
        if (kind === LOCAL_FILE) return "file";
        if (kind === OK || isEnd) this.#endResult(payload);
        else [this.#remaining, this.#phase] = [readLengthEncoded(payload, 0).value, "columns"];
        return "other";
      case "columns":
        return this.#column(payload);
      case "rows":
        this.rows = (this.rows ?? 0) + Number(!isEnd);
        if (!isEnd) return "row";
        this.#endResult(payload);
        return "other";
      case "prepared":
        for (const count of [readInt(payload, 5, 2), readInt(payload, 7, 2)])
          this.#remaining += count + Number(count > 0 && this.#hasEof);
        this.#phase = this.#remaining > 0 ? "definitions" : "over";
        return "prepared";
      case "definitions":
        if (--this.#remaining === 0) this.#phase = "over";
        return "other";
      case "login":
        if (kind === OK) this.#endResult(payload);
        return "other";
      case "text":
      case "over":
        this.#phase = "over";
        return "other";
    }
  }

  #column(payload: Buffer): ResponsePart {
    if (this.#remaining > 0) {
      if (--this.#remaining === 0 && !this.#hasEof) this.#phase = "rows";
      return "column";
    }
    this.status = readInt(payload, 3, 2);
    this.#phase = this.hasOpenedCursor ? "over" : "rows";
    return "other";
  }

  #endResult(payload: Buffer): void {
    // In an OK packet, affected_rows and last_insert_id come before the status flags. In an EOF packet, the warning
    // count does.
    const [isEof, affected] = [payload[0] === EOF && this.#hasEof, readLengthEncoded(payload, 1)];
    const offset = isEof ? 3 : readLengthEncoded(payload, affected.end).end;
    this.status = readInt(payload, offset, 2);
    this.warnings += readInt(payload, isEof ? 1 : offset + 2, 2);
    if (!isEof) this.affectedRows += affected.value;
    this.results += 1;
    this.#phase = (this.status & STATUS.moreResults) === 0 ? "over" : "result";
  }
}
