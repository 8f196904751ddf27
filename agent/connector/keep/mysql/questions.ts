/** Runs the connector's own queries inside a MariaDB or MySQL session. */
import { packetOf } from "../../protocol/mysql-packets.ts";
import { Answer } from "./answer.ts";
import { COM, type Dialect, failureIn, intAt, lengthAt, queryOf, type Wire } from "./packets.ts";
import { Tally } from "./tally.ts";
import { CannotMove } from "../errors.ts";

/** The only user variable that the connector sets for itself. */
export const OWN_VARIABLE = "interrex_keep_sessions";
/** The limit for all responses of one save or restore together. Spec: KEEP-5 */
const MAX_STATE_BYTES = 8_388_608;
const NULL = 0xfb;

export type Row = (string | null)[];

export interface Reply {
  columns: Buffer[];
  rows: Row[];
  status: number;
  /** The statement id from a COM_STMT_PREPARE_OK. */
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

  /** The session's tally, which counts these queries as well as the client's. */
  get tally(): Tally {
    return this.#session.tally;
  }

  /** The member whose server is queried. */
  get member(): string {
    return this.#server.channel.target.member;
  }

  /**
   * Pipelines the requests and returns their results, including errors. A buffer is a command payload, and a string is
   * SQL that is sent as UTF-8.
   */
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

  /** Prepares each text and returns the server's responses. The statements are closed again. */
  async tryToPrepare(texts: string[]): Promise<Reply[]> {
    const replies = await this.attempt(texts.map((text) => preparationOf(text)));
    await this.#send(replies.filter(({ error }) => !error).map((reply) => aboutStatement(COM.close, reply)));
    return replies;
  }

  /**
   * Executes `text` as a prepared statement, followed by the `further` requests. `parameters` is the parameter block of
   * the COM_STMT_EXECUTE.
   */
  async attemptPrepared(text: string, further: (Buffer | string)[], parameters: number[] = []): Promise<Reply[]> {
    const [prepared] = await this.attempt([preparationOf(text)]);
    if (!prepared || prepared.error) return prepared ? [prepared] : [];
    // The flags (no cursor) and an iteration_count of 1.
    const replies = await this.attempt([
      aboutStatement(COM.execute, prepared, 0, 1, 0, 0, 0, ...parameters),
      ...further,
    ]);
    if (replies[0]) this.#count(text, replies[0]);
    await this.#send([aboutStatement(COM.close, prepared)]);
    return replies;
  }

  /** Like `tryQuery`, but rejects if any request fails. `description` names the requests in the error message. */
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

/** Converts a result with a name column and a value column into a map. */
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

/** Formats a value as a literal that means the same under every `sql_mode`. */
export function literal(value: string | null): string {
  if (value === null) return "NULL";
  return /^-?\d+(?:\.\d+)?$/.test(value) ? value : `_utf8mb4 x'${Buffer.from(value).toString("hex")}'`;
}

export function assignment(name: string, value: string | null): string {
  return `@@session.${name} = ${literal(value)}`;
}

/** Wraps an expression so that its result has the same bytes under every character set. */
export function asBytes(value: string): string {
  return `CAST(CONVERT(${value} USING ascii) AS BINARY)`;
}
