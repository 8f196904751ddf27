/** Runs the connector's own queries inside a PostgreSQL session. */
import { randomUUID } from "node:crypto";
import type { Channel } from "../channel.ts";
import { failureIn } from "./login.ts";
import { errorIn, int16, int32, message, type Message, readMessage } from "./messages.ts";
import { CannotMove } from "../errors.ts";

/** The limit for the texts of all prepared statements and the values of all settings together. */
const MAX_STATE_BYTES = 8_388_608;
/** The connector's queries use a named statement, because the client may still need the unnamed one. */
export const OWN = "interrex_keep_sessions";
/** A `statement` that fails stays prepared until this Close message or the next `statement`. */
export const CLOSE = message("C", `S${OWN}\0`);
const SYNC = message("S");
const BINARY = Buffer.concat([int16(1), int16(1)]);

/** The server's response to the messages up to one Sync. */
export interface Answer {
  rows: string[][];
  /** For each statement, the index in `rows` after its last row. */
  ends: number[];
  /** The bodies of the ParameterDescription and RowDescription messages. */
  description: string;
  /** The body of the ErrorResponse, if there was one. */
  error: Buffer | null;
  isIdle: boolean;
}

export class Questions {
  /** The asynchronous messages that the server has sent: NotificationResponse and ParameterStatus. */
  readonly unasked: Message[];
  readonly #server: Channel;
  readonly #maxBytes: number;
  #bytesLeft: number;

  constructor(server: Channel, maxBytes = MAX_STATE_BYTES, unasked: Message[] = []) {
    this.#server = server;
    this.#maxBytes = this.#bytesLeft = maxBytes;
    this.unasked = unasked;
  }

  /**
   * Returns an instance for the same session with its own size limit, for results that are not part of the session's
   * state.
   */
  beside(maxBytes: number): Questions {
    return new Questions(this.#server, maxBytes, this.unasked);
  }

  /**
   * Pipelines the batches, each followed by a Sync. Each batch is one transaction. Rejects if the server ends the
   * session.
   */
  async ask(...batches: Buffer[][]): Promise<Answer[]> {
    await this.#server.write(Buffer.concat(batches.flatMap((batch) => batch.concat(SYNC))));
    const answers: Answer[] = [];
    while (answers.length < batches.length) answers.push(await this.#answer());
    return answers;
  }

  /**
   * Returns the rows of each statement. A random marker is selected first, and the call rejects unless it comes back,
   * so a response to the client can never be mistaken for these results.
   */
  async results(...statements: Buffer[]): Promise<string[][][]> {
    const mark = randomUUID();
    const [answer] = await this.ask([statement(`SELECT '${mark}'::pg_catalog.text`), ...statements]);
    if (answer?.error) throw failureIn(answer.error);
    const [first, ...results] =
      answer?.ends.map((end, index) => answer.rows.slice(answer.ends[index - 1] ?? 0, end)) ?? [];
    if (!answer?.isIdle || first?.[0]?.[0] !== mark) throw new Error("the session was not idle");
    return results;
  }

  async #answer(): Promise<Answer> {
    const answer: Answer = { rows: [], ends: [], description: "", error: null, isIdle: false };
    for (;;) {
      const said = await readMessage(this.#server, this.#maxBytes);
      const { type, body } = said;
      if ("DASTt".includes(type)) this.#bytesLeft -= body.length;
      if (this.#bytesLeft < 0) throw new CannotMove("too-large");
      if (type === "Z") return { ...answer, isIdle: body.toString("latin1") === "I" };
      if (type === "D") answer.rows.push(cellsIn(body));
      if (type === "C") answer.ends.push(answer.rows.length);
      if (type === "t" || type === "T") answer.description += body.toString("latin1");
      if (type === "A" || type === "S") this.unasked.push(said);
      if (type === "E" && errorIn(body).sqlState.startsWith("57P")) throw failureIn(body);
      if (type === "E") answer.error = body;
    }
  }
}

/**
 * Builds the extended-protocol messages for one statement. That protocol refuses a text with several statements.
 * Parameters and results use the binary format, so they must be `bytea`, or `text`, which is in the client's encoding.
 */
export function statement(sql: string, ...values: string[]): Buffer {
  const bound = values.flatMap((value) => [int32(value.length), value]);
  return Buffer.concat([
    CLOSE,
    message("P", `${OWN}\0${sql}\0`, int16(0)),
    message("B", `\0${OWN}\0`, BINARY, int16(values.length), ...bound, BINARY),
    message("E", "\0", int32(0)),
    CLOSE,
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
function cellsIn(row: Buffer): string[] {
  const cells: string[] = [];
  for (let at = 2; at < row.length;) {
    const end = at + 4 + Math.max(0, row.readInt32BE(at));
    cells.push(row.toString("latin1", at + 4, end));
    at = end;
  }
  return cells;
}
