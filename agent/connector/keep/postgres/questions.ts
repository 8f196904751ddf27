/** The connector's own requests in a session of PostgreSQL. */
import { randomUUID } from "node:crypto";
import type { Channel } from "../channel.ts";
import { failureIn } from "./login.ts";
import { errorIn, int16, int32, message, type Message, readMessage } from "./messages.ts";
import { CannotMove } from "../errors.ts";

/** The texts of all prepared statements and the values of all settings together. */
const MAX_STATE_BYTES = 8_388_608;
/** The unnamed statement is the client's, which may still need it. */
export const OWN = "interrex_keep_sessions";
/** A `statement` that fails is left prepared, until this or the next one. */
export const CLOSE = message("C", `S${OWN}\0`);
const SYNC = message("S");
const BINARY = Buffer.concat([int16(1), int16(1)]);

/** The answer to the messages up to a Sync. */
export interface Answer {
  rows: string[][];
  /** For each statement, the number of rows up to its end. */
  ends: number[];
  /** The bodies of its ParameterDescription and RowDescription messages. */
  description: string;
  /** The body of its ErrorResponse. */
  error: Buffer | null;
  isIdle: boolean;
}

export class Questions {
  /** Messages that the server has sent unasked: notifications, and changes of parameters. */
  readonly unasked: Message[];
  readonly #server: Channel;
  readonly #maxBytes: number;
  #bytesLeft: number;

  constructor(server: Channel, maxBytes = MAX_STATE_BYTES, unasked: Message[] = []) {
    this.#server = server;
    this.#maxBytes = this.#bytesLeft = maxBytes;
    this.unasked = unasked;
  }

  /** For answers that are not the session's state, and have a limit of their own. */
  beside(maxBytes: number): Questions {
    return new Questions(this.#server, maxBytes, this.unasked);
  }

  /** Sends each batch with a Sync, all at once. A batch is one transaction. Rejects if the server ends the session. */
  async ask(...batches: Buffer[][]): Promise<Answer[]> {
    await this.#server.write(Buffer.concat(batches.flatMap((batch) => batch.concat(SYNC))));
    const answers: Answer[] = [];
    while (answers.length < batches.length) answers.push(await this.#answer());
    return answers;
  }

  /** The rows of each of these statements. Rejects unless they are certainly the answer to them, and no client's. */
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
 * By the extended protocol, which refuses a text with several statements. Values and results are binary, so they must be `text`, which is
 * in the client's encoding, or `bytea`.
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

/** SQL for a text as its bytes in the database, which do not depend on `client_encoding`. */
export function asBytes(text: string): string {
  return `pg_catalog.convert_to(${text}, pg_catalog.getdatabaseencoding())`;
}

/** SQL for the reverse. */
export function asText(bytes: string): string {
  return `pg_catalog.convert_from(${bytes}, pg_catalog.getdatabaseencoding())`;
}

/** NULL is read as an empty text. */
function cellsIn(row: Buffer): string[] {
  const cells: string[] = [];
  for (let at = 2; at < row.length;) {
    const end = at + 4 + Math.max(0, row.readInt32BE(at));
    cells.push(row.toString("latin1", at + 4, end));
    at = end;
  }
  return cells;
}
