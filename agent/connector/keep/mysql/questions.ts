/** The connector's own requests in a session of MariaDB or MySQL. */
import { packetOf } from "../../protocol/mysql-packets.ts";
import { CannotMove } from "../keeper.ts";
import { Answer } from "./answer.ts";
import { COM, type Dialect, failureIn, intAt, lengthAt, type Wire } from "./packets.ts";

/** All answers of one save or restore together. Spec: KEEP-5 */
const MAX_STATE_BYTES = 8_388_608;
const NULL = 0xfb;

export type Row = (string | null)[];

export interface Reply {
  columns: Buffer[];
  rows: Row[];
  status: number;
  /** Of a statement that was prepared. */
  statementId: number;
  error: { code: number; payload: Buffer } | null;
}

export class Questions {
  readonly dialect: Dialect;
  readonly #server: Wire;
  #bytesLeft = MAX_STATE_BYTES;

  constructor(server: Wire, dialect: Dialect) {
    this.#server = server;
    this.dialect = dialect;
  }

  /** Whose server answers. */
  get member(): string {
    return this.#server.channel.target.member;
  }

  /** Sends all at once: commands, or texts in UTF-8. */
  async attempt(requests: (Buffer | string)[]): Promise<Reply[]> {
    const commands = requests.map((request) => (typeof request === "string" ? this.#query(request) : request));
    await this.#server.channel.write(Buffer.concat(commands.map((command) => packetOf(0, command))));
    const replies: Reply[] = [];
    for (const command of commands) replies.push(await this.#reply(command));
    return replies;
  }

  /** The same, and rejects if one fails. `about` names them in the log. */
  async ask(about: string, requests: (Buffer | string)[]): Promise<Reply[]> {
    const replies = await this.attempt(requests);
    for (const { error } of replies) if (error) throw failureIn(error.payload, about);
    return replies;
  }

  async rows(about: string, sql: string): Promise<Row[]> {
    return (await this.ask(about, [sql]))[0]?.rows ?? [];
  }

  #query(sql: string): Buffer {
    // No attributes, in one set.
    return Buffer.concat([Buffer.of(COM.query, ...(this.dialect.hasAttributes ? [0, 1] : [])), Buffer.from(sql)]);
  }

  async #reply(command: Buffer): Promise<Reply> {
    const answer = new Answer(command, this.dialect);
    const reply: Reply = { columns: [], rows: [], status: 0, statementId: 0, error: null };
    while (!answer.isOver) {
      const payload = await this.#server.read(MAX_STATE_BYTES);
      this.#bytesLeft -= payload.length;
      if (this.#bytesLeft < 0) throw new CannotMove("too-large");
      const part = answer.take(payload, payload.length);
      if (part === "column") reply.columns.push(payload);
      if (part === "row") reply.rows.push(cellsIn(payload));
      if (part === "prepared") reply.statementId = intAt(payload, 1, 4);
      if (answer.error !== null) reply.error = { code: answer.error, payload };
    }
    return { ...reply, status: answer.status ?? 0 };
  }
}

function cellsIn(payload: Buffer): Row {
  const cells: Row = [];
  for (let at = 0; at < payload.length;) {
    const { value, end } = lengthAt(payload, at);
    const isNull = payload[at] === NULL;
    at = isNull ? end : end + value;
    cells.push(isNull ? null : payload.toString("utf8", end, at));
  }
  return cells;
}

export function quoted(name: string): string {
  return `\`${name.replaceAll("`", "``")}\``;
}

/** A value that reads the same under every sql_mode. */
export function literal(value: string | null): string {
  if (value === null) return "NULL";
  return /^-?\d+(?:\.\d+)?$/.test(value) ? value : `_utf8mb4 x'${Buffer.from(value).toString("hex")}'`;
}
