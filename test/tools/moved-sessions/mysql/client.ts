/** A client of MariaDB and MySQL that shows all of an answer, and sends what drivers hide. It shares no code with the connector. */
import { once } from "node:events";
import { connect, type NetConnectOpts, type Socket } from "node:net";
import type { Answer } from "../history.ts";

/** Long flags, a database, protocol 4.1, transactions, a proof, several statements and results, plugins. */
const FLAGS = 0x4 | 0x8 | 0x200 | 0x2000 | 0x8000 | 0x1_0000 | 0x2_0000 | 0x4_0000 | 0x8_0000;
const DEADLINE_MS = 60_000;
/** Not the default collation of its character set, as with mysql2. */
const UTF8MB4 = 224;
const [IN_TRANSACTION, MORE_RESULTS, HAS_CURSOR] = [0x1, 0x8, 0x40];
/** A transaction, autocommit, a cursor, its last row, no backslash escapes, a read-only transaction. */
const SHOWN_STATUS = 0x1 | 0x2 | 0x40 | 0x80 | 0x200 | 0x2000;

/** MySQL answers these commands with the number of warnings of the statement before. The manual says that it is lost. */
const NO_STATEMENTS = new Set([0x02, 0x0e, 0x1a, 0x1b]);

export type Value = string | number | null;

export interface Prepared {
  id: number;
  parameters: number;
  /** Those that the server was told last. */
  types: string;
  /** MySQL does not answer an execution without a cursor after one with it. */
  hasCursor?: boolean;
}

class Lost extends Error {}

export class Client {
  isInTransaction = false;
  /** Of the latest answer, as text. */
  rows: string[][] = [];
  readonly #socket: Socket;
  readonly #closed: Promise<unknown>;
  #bytes: Buffer = Buffer.alloc(0);
  #sequence = 0;
  #request: Buffer = Buffer.alloc(0);
  #wake = (): void => {};

  private constructor(at: NetConnectOpts) {
    this.#socket = connect(at).setNoDelay();
    this.#socket.on("error", () => {}).on("close", () => this.#wake());
    this.#socket.on("data", (chunk: Buffer) => {
      this.#bytes = Buffer.concat([this.#bytes, chunk]);
      this.#wake();
    });
    this.#closed = once(this.#socket, "close").catch(() => {});
  }

  /** The account has no password. */
  static async open(at: NetConnectOpts, user: string): Promise<Client> {
    const client = new Client(at);
    const plugin = /\w+_password/.exec((await client.#read()).toString("latin1"))?.[0] ?? "";
    const head = Buffer.alloc(32);
    head.writeUInt32LE(FLAGS, 0);
    head.writeUInt32LE(1 << 24, 4);
    head[8] = UTF8MB4;
    client.#write(Buffer.concat([head, Buffer.from(`${user}\0\0app\0${plugin}\0`)]));
    const answer = await client.#welcome();
    if (!("value" in answer)) throw new Error(`${user} cannot log in: ${JSON.stringify(answer)}`);
    return client;
  }

  query(sql: string): Promise<Answer> {
    return this.command(0x03, Buffer.from(sql));
  }

  /** Rejects if it fails. */
  async must(sql: string): Promise<string[][]> {
    const answer = await this.query(sql);
    if (!("value" in answer)) throw new Error(`${JSON.stringify(answer)} in ${sql}`);
    return this.rows;
  }

  command(code: number, body: Buffer = Buffer.alloc(0)): Promise<Answer> {
    this.send(code, body);
    return orLost(this.#results(code));
  }

  /** For commands without an answer. */
  send(code: number, body: Buffer): void {
    [this.#sequence, this.#request] = [0, body];
    this.#write(Buffer.concat([Buffer.of(code), body]));
  }

  changeUser(user: string): Promise<Answer> {
    this.send(0x11, Buffer.from(`${user}\0\0app\0${String.fromCharCode(UTF8MB4)}\0caching_sha2_password\0`, "latin1"));
    return orLost(this.#welcome());
  }

  prepare(sql: string): Promise<Prepared | Answer> {
    this.send(0x16, Buffer.from(sql));
    return orLost(this.#prepared());
  }

  /** As the C library, it sends the types only if they have changed. */
  execute(statement: Prepared, given: Value[], wantsCursor = false): Promise<Answer> {
    const values = Array.from({ length: statement.parameters }, (_, index) => given[index] ?? null);
    statement.hasCursor ||= wantsCursor;
    const parts: Buffer[] = [idOf(statement), Buffer.of(Number(statement.hasCursor), 1, 0, 0, 0)];
    if (values.length > 0) {
      const types = values.map((value) => `${String.fromCharCode(typeOf(value))}\0`).join("");
      const nulls = values.reduce<number>((bits, value, index) => bits | (Number(value === null) << index), 0);
      const told = types === statement.types ? "\0" : `\x01${types}`;
      parts.push(Buffer.of(nulls), Buffer.from(told, "latin1"), ...values.map(bytesOf));
      statement.types = types;
    }
    return this.command(0x17, Buffer.concat(parts));
  }

  async end(): Promise<void> {
    this.send(0x01, Buffer.alloc(0));
    await this.#closed;
  }

  async #welcome(): Promise<Answer> {
    for (;;) {
      const packet = await this.#read();
      if (packet[0] === 0xff) return errorIn(packet);
      if (packet[0] === 0) return { value: this.#ok(packet).text };
      if (packet[0] === 0xfe) this.#write(Buffer.alloc(0));
    }
  }

  async #prepared(): Promise<Prepared | Answer> {
    const packet = await this.#read();
    if (packet[0] === 0xff) return errorIn(packet);
    const parameters = packet.readUInt16LE(7);
    for (const count of [parameters, packet.readUInt16LE(5)])
      for (let left = count + Math.sign(count); left > 0; left -= 1) await this.#read();
    return { id: packet.readUInt32LE(1), parameters, types: "" };
  }

  async #results(code: number): Promise<Answer> {
    const lines: string[] = [];
    this.rows = [];
    let phase: "result" | "columns" | "rows" = code === 0x1c ? "rows" : "result";
    for (;;) {
      const packet = await this.#read();
      if (packet[0] === 0xff) return errorIn(packet);
      const isEof = packet[0] === 0xfe && packet.length < 9;
      if (isEof || (phase === "result" && packet[0] === 0)) {
        const { status, text } = this.#ok(packet);
        if (phase === "columns" && (status & HAS_CURSOR) === 0) {
          phase = "rows";
          continue;
        }
        lines.push(NO_STATEMENTS.has(code) ? text.replace(/, \d+ warnings/, "") : text);
        if ((status & MORE_RESULTS) === 0) return { value: lines.join("\n") };
        phase = "result";
      } else if (phase === "result") phase = "columns";
      // The collation, length, type, flags and decimals.
      else if (phase === "columns") lines.push(packet.toString("hex", packet.length - 12, packet.length - 2));
      else if (code !== 0x03) lines.push(packet.toString("latin1"));
      else {
        const cells = cellsOf(packet);
        this.rows.push(cells);
        // A message may have the server's number of a statement.
        lines.push(cells.join("|").replace(/(statement|handler) \(\d+\)/, "$1"));
      }
    }
  }

  #ok(packet: Buffer): { status: number; text: string } {
    const isEof = packet[0] === 0xfe;
    const at = isEof ? 1 : lengthAt(packet, lengthAt(packet, 1).end).end;
    const [status, warnings] = [packet.readUInt16LE(isEof ? 3 : at), packet.readUInt16LE(isEof ? 1 : at + 2)];
    this.isInTransaction = (status & IN_TRANSACTION) !== 0;
    const counts = packet.toString("hex", 1, at);
    return {
      status,
      text: `rows and id ${counts}, status ${(status & SHOWN_STATUS).toString(16)}, ${warnings} warnings`,
    };
  }

  #write(payload: Buffer): void {
    const header = Buffer.of(0, 0, 0, this.#sequence++);
    header.writeUIntLE(payload.length, 0, 3);
    this.#socket.write(Buffer.concat([header, payload]));
  }

  async #read(): Promise<Buffer> {
    while (this.#bytes.length < 4 || this.#bytes.length < 4 + this.#bytes.readUIntLE(0, 3)) {
      if (this.#socket.closed) throw new Lost();
      await new Promise<void>((resolve, reject) => {
        const timer = setTimeout(() => reject(new Error(`no answer to ${this.#request.toString()}`)), DEADLINE_MS);
        this.#wake = () => resolve(clearTimeout(timer));
      });
    }
    const end = 4 + this.#bytes.readUIntLE(0, 3);
    const payload = this.#bytes.subarray(4, end);
    this.#sequence = this.#bytes.readUInt8(3) + 1;
    this.#bytes = this.#bytes.subarray(end);
    return payload;
  }
}

async function orLost<T>(answer: Promise<T>): Promise<T | Answer> {
  try {
    return await answer;
  } catch (error) {
    if (error instanceof Lost) return { lost: "closed" };
    throw error;
  }
}

function errorIn(packet: Buffer): Answer {
  const code = packet.readUInt16LE(1);
  // A server that shuts down, as which a connector cuts a session.
  return code === 1_053 ? { lost: "ended" } : { error: String(code) };
}

export function idOf({ id }: Prepared): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(id);
  return bytes;
}

function typeOf(value: Value): number {
  if (typeof value === "number") return Number.isInteger(value) ? 8 : 5;
  return value === null ? 6 : 253;
}

function bytesOf(value: Value): Buffer {
  if (value === null) return Buffer.alloc(0);
  if (typeof value === "string") return Buffer.concat([Buffer.of(Buffer.byteLength(value)), Buffer.from(value)]);
  const bytes = Buffer.alloc(8);
  if (Number.isInteger(value)) bytes.writeBigInt64LE(BigInt(value));
  else bytes.writeDoubleLE(value);
  return bytes;
}

function lengthAt(bytes: Buffer, at: number): { value: number; end: number } {
  const first = bytes.readUInt8(at);
  if (first < 0xfc) return { value: first, end: at + 1 };
  const size = first === 0xfe ? 8 : first - 0xfa;
  return { value: bytes.readUIntLE(at + 1, Math.min(size, 6)), end: at + 1 + size };
}

function cellsOf(row: Buffer): string[] {
  const cells: string[] = [];
  for (let at = 0; at < row.length;) {
    const { value, end } = lengthAt(row, at);
    const isNull = row[at] === 0xfb;
    at = isNull ? end : end + value;
    cells.push(isNull ? "\\N" : row.toString("latin1", end, at));
  }
  return cells;
}
