/** Runs the connector's own queries inside a PostgreSQL session. */
import { randomUUID } from "node:crypto";
import type { Channel } from "../channel.ts";
import { errorResponseToError } from "./login.ts";
import { HEADER_BYTES, parseErrorResponse, int16, int32, message, type Message, readMessage } from "./messages.ts";
import { CannotMove } from "../errors.ts";
import type { GiveWay } from "../keeper.ts";

/** The limit for the texts of all prepared statements and the values of all settings together. */
const MAX_STATE_BYTES = 8_388_608;
/** The connector's queries use a named statement, because the client may still need the unnamed one. */
export const OWN_STATEMENT_NAME = "interrex_keep_sessions";
/** A `statement` that fails stays prepared until this Close message or the next `statement`. */
export const CLOSE_OWN_STATEMENT = message("C", `S${OWN_STATEMENT_NAME}\0`);
const SYNC = message("S");
/** It returns no row, and lasts until the end of its batch. */
const LIMIT_LOCK_WAITS_SQL = "SELECT WHERE pg_catalog.set_config('lock_timeout', '5ms', true) IS NULL";
const LOCK_NOT_AVAILABLE = "55P03";
/** A snapshot can give way to its client after this many batches. */
const BATCHES_PER_ROUND = 16;
/** The server logs each error, as of a statement that a migration has outdated. Spec: KEEP-9 */
const MAX_SNAPSHOT_ERRORS = 2;
const BINARY = Buffer.concat([int16(1), int16(1)]);

/** The server's response to the messages up to one Sync. */
export interface BatchResult {
  rows: string[][];
  /** For each statement, the index in `rows` after its last row. */
  ends: number[];
  /** The bodies of the ParameterDescription and RowDescription messages. */
  description: string;
  /** The body of the ErrorResponse, if there was one. */
  error: Buffer | null;
  isIdle: boolean;
}

function createResult(): BatchResult {
  return { rows: [], ends: [], description: "", error: null, isIdle: false };
}

export class PostgresQueries {
  /** The asynchronous messages that the server has sent: NotificationResponse and ParameterStatus. */
  readonly asyncMessages: Message[];
  readonly #server: Channel;
  readonly #maxBytes: number;
  #bytesLeft: number;
  /** Set for a snapshot. */
  #giveWay: GiveWay | null = null;
  #errors = 0;

  constructor(server: Channel, maxBytes = MAX_STATE_BYTES, asyncMessages: Message[] = []) {
    this.#server = server;
    this.#maxBytes = this.#bytesLeft = maxBytes;
    this.asyncMessages = asyncMessages;
  }

  /**
   * Returns an instance for the same session with its own size limit, for results that are not part of the session's
   * state.
   */
  withLimit(maxBytes: number): PostgresQueries {
    return new PostgresQueries(this.#server, maxBytes, this.asyncMessages);
  }

  /**
   * Returns an instance for a snapshot. Its batches fail instead of waiting for a lock, because a migration that locks
   * one table would block a client that has merely prepared a statement on it.
   */
  forSnapshot(giveWay: GiveWay): PostgresQueries {
    const queries = this.withLimit(this.#maxBytes);
    queries.#giveWay = giveWay;
    return queries;
  }

  /**
   * Pipelines the batches, each followed by a Sync. Each batch is one transaction. Rejects if the server ends the
   * session.
   */
  async runBatches(...batches: Buffer[][]): Promise<BatchResult[]> {
    const results: BatchResult[] = [];
    if (!this.#giveWay) await this.#server.write(Buffer.concat(batches.flatMap((batch) => batch.concat(SYNC))));
    while (results.length < batches.length) {
      this.#giveWay?.();
      const round = batches.slice(results.length, results.length + BATCHES_PER_ROUND);
      const read = this.#giveWay ? this.#runUntilError(round) : this.#readUntilReady();
      for (const result of await read) results.push(result);
    }
    if (this.#bytesLeft < 0) throw new CannotMove("too-large");
    return results;
  }

  /**
   * Runs the batches in one transaction, so that the server skips the rest after an error. A locked table then costs
   * one wait and one line in the server's log, however many prepared statements use it.
   */
  async #runUntilError(batches: Buffer[][]): Promise<BatchResult[]> {
    const separator = statement("");
    const separated = batches.flatMap((batch) => [separator].concat(batch));
    await this.#server.write(Buffer.concat([statement(LIMIT_LOCK_WAITS_SQL), ...separated, SYNC]));
    const [first, ...results] = await this.#readUntilReady();
    const error = (results.at(-1) ?? first)?.error;
    const isFatal = error && (results.length === 0 || parseErrorResponse(error).sqlState === LOCK_NOT_AVAILABLE);
    if (isFatal) throw errorResponseToError(error);
    if (results.length === 0) throw new Error("the session was not idle");
    if (error && ++this.#errors >= MAX_SNAPSHOT_ERRORS) throw new CannotMove("stale-statements");
    return results;
  }

  /**
   * Returns the rows of each statement. A random value is selected first, and the call rejects unless it comes back. So
   * a response that is meant for the client can never be mistaken for these results.
   */
  async queryRows(...statements: Buffer[]): Promise<string[][][]> {
    const mark = randomUUID();
    const [result] = await this.runBatches([statement(`SELECT '${mark}'::pg_catalog.text`), ...statements]);
    if (result?.error) throw errorResponseToError(result.error);
    const [first, ...rowSets] =
      result?.ends.map((end, index) => result.rows.slice(result.ends[index - 1] ?? 0, end)) ?? [];
    if (!result?.isIdle || first?.[0]?.[0] !== mark) throw new Error("the session was not idle");
    return rowSets;
  }

  /** Removes what a failed batch has left in the session. Rejects unless the session is then idle. */
  async recover(): Promise<void> {
    const queries = this.withLimit(this.#maxBytes);
    const [closed] = await queries.runBatches([CLOSE_OWN_STATEMENT]);
    if (!closed?.isIdle) await queries.runBatches([statement("ROLLBACK")]);
    await queries.queryRows();
  }

  /** Reads up to the next ReadyForQuery. The response to an empty statement begins another result. */
  async #readUntilReady(): Promise<BatchResult[]> {
    let result = createResult();
    const results = [result];
    for (;;) {
      if (await this.#skipExcessRow()) continue;
      const received = await readMessage(this.#server, this.#maxBytes);
      const { type, body } = received;
      if ("ASTt".includes(type)) this.#bytesLeft -= body.length;
      if (type === "Z") {
        for (const each of results) each.isIdle = body.toString("latin1") === "I";
        return results;
      }
      if (type === "I") results.push((result = createResult()));
      if (type === "D") result.rows.push(parseDataRow(body));
      if (type === "C") result.ends.push(result.rows.length);
      if (type === "t" || type === "T") result.description += body.toString("latin1");
      if (type === "A" || type === "S") this.asyncMessages.push(received);
      if (type === "E" && parseErrorResponse(body).sqlState.startsWith("57P")) throw errorResponseToError(body);
      if (type === "E") result.error = body;
    }
  }

  /** Rows beyond the limit are read and dropped, so that the session can still be used afterwards. */
  async #skipExcessRow(): Promise<boolean> {
    const header = await this.#server.peek(HEADER_BYTES);
    if (header.toString("latin1", 0, 1) !== "D") return false;
    const length = header.readUInt32BE(1);
    this.#bytesLeft -= length;
    if (this.#bytesLeft < 0) await this.#server.skip(1 + length);
    return this.#bytesLeft < 0;
  }
}

/**
 * Builds the extended-protocol messages for one statement. That protocol refuses a text with several statements.
 * Parameters and results use the binary format, so they must be `bytea`, or `text`, which is in the client's encoding.
 */
export function statement(sql: string, ...values: string[]): Buffer {
  const bound = values.flatMap((value) => [int32(value.length), value]);
  return Buffer.concat([
    CLOSE_OWN_STATEMENT,
    message("P", `${OWN_STATEMENT_NAME}\0${sql}\0`, int16(0)),
    message("B", `\0${OWN_STATEMENT_NAME}\0`, BINARY, int16(values.length), ...bound, BINARY),
    message("E", "\0", int32(0)),
    CLOSE_OWN_STATEMENT,
  ]);
}

/** Builds SQL that converts a text to its bytes in the database encoding, which do not depend on `client_encoding`. */
export function asBytes(text: string): string {
  return `pg_catalog.convert_to(${text}, pg_catalog.getdatabaseencoding())`;
}

/** Builds SQL for the reverse of `asBytes`. */
export function asText(bytes: string): string {
  return `pg_catalog.convert_from(${bytes}, pg_catalog.getdatabaseencoding())`;
}

/** Parses a DataRow. NULL is returned as an empty string. */
function parseDataRow(row: Buffer): string[] {
  const cells: string[] = [];
  for (let at = 2; at < row.length;) {
    const end = at + 4 + Math.max(0, row.readInt32BE(at));
    cells.push(row.toString("latin1", at + 4, end));
    at = end;
  }
  return cells;
}
