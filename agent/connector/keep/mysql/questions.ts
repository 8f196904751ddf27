/** The connector's own requests in a session of MariaDB or MySQL. */
import { packetOf } from "../../protocol/mysql-packets.ts";
import { Answer } from "./answer.ts";
import { COM, type Dialect, failureIn, intAt, lengthAt, queryOf, type Wire } from "./packets.ts";
import { Tally } from "./tally.ts";
import { CannotMove } from "../errors.ts";

/** The only user variable that the connector sets for itself. */
export const OWN_VARIABLE = "interrex_keep_sessions";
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
  readonly #session: { readonly tally: Tally };
  #bytesLeft = MAX_STATE_BYTES;

  constructor(server: Wire, dialect: Dialect, session = { tally: new Tally(dialect.isMariadb) }) {
    this.#server = server;
    this.dialect = dialect;
    this.#session = session;
  }

  /** It counts these requests as it does the client's. */
  get tally(): Tally {
    return this.#session.tally;
  }

  /** Whose server answers. */
  get member(): string {
    return this.#server.channel.target.member;
  }

  /** Sends all at once: commands, or texts in UTF-8. */
  async attempt(requests: (Buffer | string)[]): Promise<Reply[]> {
    const commands = requests.map((request) =>
      typeof request === "string" ? queryOf(this.dialect, Buffer.from(request)) : request,
    );
    await this.#send(commands);
    const replies: Reply[] = [];
    for (const [index, command] of commands.entries()) {
      const [request, reply] = [requests[index], await this.#reply(command)];
      if (typeof request === "string") this.#count(request, reply);
      replies.push(reply);
    }
    return replies;
  }

  /** What the server says to the preparation of each text. No statement is left. */
  async tryToPrepare(texts: string[]): Promise<Reply[]> {
    const replies = await this.attempt(texts.map((text) => preparationOf(text)));
    await this.#send(replies.filter(({ error }) => !error).map((reply) => aboutStatement(COM.close, reply)));
    return replies;
  }

  /** Executes a text as a prepared statement, and then further requests. `parameters`: as an execution has them. */
  async attemptPrepared(text: string, further: (Buffer | string)[], parameters: number[] = []): Promise<Reply[]> {
    const [prepared] = await this.attempt([preparationOf(text)]);
    if (!prepared || prepared.error) return prepared ? [prepared] : [];
    // No cursor, and one iteration.
    const replies = await this.attempt([
      aboutStatement(COM.execute, prepared, 0, 1, 0, 0, 0, ...parameters),
      ...further,
    ]);
    if (replies[0]) this.#count(text, replies[0]);
    await this.#send([aboutStatement(COM.close, prepared)]);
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

  async #send(commands: Buffer[]): Promise<void> {
    const bytes = Buffer.concat(commands.map((command) => packetOf(0, command)));
    this.tally.bytes += bytes.length;
    if (bytes.length > 0) await this.#server.channel.write(bytes);
  }

  #count(text: string, { error }: Reply): void {
    this.tally.add(this.tally.countedAs(text), { error: error?.code ?? null, results: Number(!error) });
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

function preparationOf(text: string): Buffer {
  return Buffer.concat([Buffer.of(COM.prepare), Buffer.from(text)]);
}

function aboutStatement(command: number, { statementId }: Reply, ...more: number[]): Buffer {
  const payload = Buffer.of(command, 0, 0, 0, 0, ...more);
  payload.writeUInt32LE(statementId, 1);
  return payload;
}

/** Of an answer with names and values. */
export function valuesIn(reply: Reply | undefined): Map<string, string | null> {
  return new Map(reply?.rows.map(([name, value]) => [name ?? "", value ?? null]));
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

export function assignment(name: string, value: string | null): string {
  return `@@session.${name} = ${literal(value)}`;
}

/** It reads the same under every character set. */
export function asBytes(value: string): string {
  return `CAST(CONVERT(${value} USING ascii) AS BINARY)`;
}
