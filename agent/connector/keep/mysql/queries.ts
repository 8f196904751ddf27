/** Runs the connector's own queries inside a MariaDB or MySQL session. */
import { COM, buildPacket } from "../../protocol/mysql-packets.ts";
import { ResponseTracker } from "./response-tracker.ts";
import {
  type ProtocolDialect,
  errPacketToError,
  readInt,
  readLengthEncoded,
  buildComQuery,
  type PacketStream,
} from "./packets.ts";
import { Tally } from "./tally.ts";
import { CannotMove } from "../errors.ts";
import type { GiveWay } from "../keeper.ts";

/** The only user variable that the connector sets for itself. */
export const OWN_VARIABLE = "interrex_keep_sessions";
/** The limit for all responses of one save or restore together. Spec: KEEP-5 */
const MAX_STATE_BYTES = 8_388_608;
const NULL = 0xfb;

export type TextRow = (string | null)[];

export interface MysqlQueryResult {
  columns: Buffer[];
  rows: TextRow[];
  status: number;
  /** The statement id from a COM_STMT_PREPARE_OK. */
  statementId: number;
  error: { code: number; payload: Buffer } | null;
}

export class MysqlQueries {
  readonly dialect: ProtocolDialect;
  /** Set while a snapshot could end before the next query. */
  giveWay: GiveWay | null = null;
  readonly #server: PacketStream;
  readonly #session: { readonly tally: Tally };
  #bytesLeft = MAX_STATE_BYTES;

  constructor(server: PacketStream, dialect: ProtocolDialect, session = { tally: new Tally(dialect.isMariadb) }) {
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
  async tryQuery(requests: (Buffer | string)[]): Promise<MysqlQueryResult[]> {
    const commands = requests.map((request) =>
      typeof request === "string" ? buildComQuery(this.dialect, Buffer.from(request)) : request,
    );
    this.giveWay?.();
    await this.#send(commands);
    const results: MysqlQueryResult[] = [];
    for (const [index, command] of commands.entries()) {
      const [request, result] = [requests[index], await this.#readResult(command)];
      if (typeof request === "string") this.#count(request, result);
      results.push(result);
    }
    return results;
  }

  /** Prepares each text and returns the server's responses. The statements are closed again. */
  async tryToPrepare(texts: string[]): Promise<MysqlQueryResult[]> {
    const results = await this.tryQuery(texts.map((text) => buildStmtPrepare(text)));
    await this.#send(results.filter(({ error }) => !error).map((result) => buildStmtCommand(COM.close, result)));
    return results;
  }

  /**
   * Executes `text` as a prepared statement, followed by the `further` requests. `parameters` is the parameter block of
   * the COM_STMT_EXECUTE.
   */
  async tryPreparedQuery(
    text: string,
    further: (Buffer | string)[],
    parameters: number[] = [],
  ): Promise<MysqlQueryResult[]> {
    const [prepared] = await this.tryQuery([buildStmtPrepare(text)]);
    if (!prepared || prepared.error) return prepared ? [prepared] : [];
    // The flags (no cursor) and an iteration_count of 1.
    const results = await this.tryQuery([
      buildStmtCommand(COM.execute, prepared, 0, 1, 0, 0, 0, ...parameters),
      ...further,
    ]);
    if (results[0]) this.#count(text, results[0]);
    await this.#send([buildStmtCommand(COM.close, prepared)]);
    return results;
  }

  /** Like `tryQuery`, but rejects if any request fails. `description` names the requests in the error message. */
  async query(description: string, requests: (Buffer | string)[]): Promise<MysqlQueryResult[]> {
    const results = await this.tryQuery(requests);
    for (const { error } of results) if (error) throw errPacketToError(error.payload, description);
    return results;
  }

  async rows(description: string, sql: string): Promise<TextRow[]> {
    return (await this.query(description, [sql]))[0]?.rows ?? [];
  }

  async #send(commands: Buffer[]): Promise<void> {
    const bytes = Buffer.concat(commands.map((command) => buildPacket(0, command)));
    this.tally.bytes += bytes.length;
    if (bytes.length > 0) await this.#server.channel.write(bytes);
  }

  #count(text: string, { error }: MysqlQueryResult): void {
    this.tally.add(this.tally.countedAs(text), { error: error?.code ?? null, results: Number(!error) });
  }

  async #readResult(command: Buffer): Promise<MysqlQueryResult> {
    const response = new ResponseTracker(command, this.dialect);
    const result: MysqlQueryResult = { columns: [], rows: [], status: 0, statementId: 0, error: null };
    while (!response.isOver) {
      const payload = await this.#server.read(MAX_STATE_BYTES);
      this.#bytesLeft -= payload.length;
      if (this.#bytesLeft < 0) throw new CannotMove("too-large");
      const part = response.feed(payload, payload.length);
      if (part === "column") result.columns.push(payload);
      if (part === "row") result.rows.push(parseTextRow(payload));
      if (part === "prepared") result.statementId = readInt(payload, 1, 4);
      if (response.error !== null) result.error = { code: response.error, payload };
    }
    return { ...result, status: response.status ?? 0 };
  }
}

function buildStmtPrepare(text: string): Buffer {
  return Buffer.concat([Buffer.of(COM.prepare), Buffer.from(text)]);
}

function buildStmtCommand(command: number, { statementId }: MysqlQueryResult, ...more: number[]): Buffer {
  const payload = Buffer.of(command, 0, 0, 0, 0, ...more);
  payload.writeUInt32LE(statementId, 1);
  return payload;
}

/** Converts a result with a name column and a value column into a map. */
export function toValueMap(result: MysqlQueryResult | undefined): Map<string, string | null> {
  return new Map(result?.rows.map(([name, value]) => [name ?? "", value ?? null]));
}

function parseTextRow(payload: Buffer): TextRow {
  const cells: TextRow = [];
  for (let at = 0; at < payload.length;) {
    const { value, end } = readLengthEncoded(payload, at);
    const isNull = payload[at] === NULL;
    at = isNull ? end : end + value;
    cells.push(isNull ? null : payload.toString("utf8", end, at));
  }
  return cells;
}

export function quoteIdentifier(name: string): string {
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
