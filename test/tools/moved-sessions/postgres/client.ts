/** A client that sends exactly the messages it is given, and tells all that a driver could see of the answer. */
import { connect, type Socket } from "node:net";
import {
  parseErrorResponse,
  int16,
  int32,
  message,
  readCString,
} from "../../../../agent/connector/keep/postgres/messages.ts";
import type { Answer } from "../history.ts";
import type { Request } from "./steps.ts";

const DEADLINE_MS = 60_000;
const PROTOCOL_3 = 196_608;

export class WireClient {
  isInTransaction = false;
  readonly #socket: Socket;
  readonly #chunks: AsyncIterator<Buffer, undefined>;
  readonly #parameters = new Map<string, string>();
  #unread: Buffer = Buffer.alloc(0);

  private constructor(port: number) {
    this.#socket = connect({ port, host: "127.0.0.1", noDelay: true }).on("error", () => {});
    this.#chunks = this.#socket[Symbol.asyncIterator]();
  }

  /** The server must ask for no password. */
  static async open(port: number, login: Record<string, string>): Promise<WireClient> {
    const client = new WireClient(port);
    const body = Buffer.from(`${Object.entries(login).flat().join("\0")}\0\0`);
    client.#socket.write(Buffer.concat([int32(body.length + 8), int32(PROTOCOL_3), body]));
    await client.#answer(1);
    return client;
  }

  send(requests: Request[]): Promise<Answer> {
    const endsBatch = (request?: Request): boolean => typeof request !== "object" || "call" in request;
    const messages = requests.flatMap((request, index) =>
      !endsBatch(request) && endsBatch(requests[index + 1]) ? [...encode(request), message("S")] : encode(request),
    );
    this.#socket.write(Buffer.concat(messages));
    return this.#answer(messages.filter((each) => "QSF".includes(each.toString("latin1", 0, 1))).length);
  }

  /** Resolves when the server's process has released all that it held. */
  async end(): Promise<void> {
    this.#socket.write(message("X"));
    while (await this.#next());
    this.#socket.destroy();
  }

  async #answer(readies: number): Promise<Answer> {
    const [seen, errors] = [[] as string[], [] as string[]];
    for (let left = readies; left > 0;) {
      const said = await this.#next();
      if (!said) return { lost: errors.at(-1) ?? "closed" };
      const { type, body } = said;
      if (type === "E") errors.push(parseErrorResponse(body).sqlState);
      if (type === "S") this.#parameters.set(readCString(body, 0), readCString(body, body.indexOf(0) + 1));
      if (type === "T") seen.push(columnsIn(body));
      if ("DCVt".includes(type)) seen.push(body.toString("latin1").replaceAll(/[^ -\u00ff]+/g, " "));
      // Without the sender's process.
      if (type === "A") seen.push(body.toString("latin1", 4));
      if (type !== "Z") continue;
      this.isInTransaction = body.toString() !== "I";
      left -= 1;
    }
    const parameters = [...this.#parameters].map((each) => each.join("=")).toSorted();
    return errors[0] === undefined ? { value: [...seen, ...parameters].join("|") } : { error: errors[0] };
  }

  async #next(): Promise<{ type: string; body: Buffer } | null> {
    while (this.#unread.length < 5 || this.#unread.length <= this.#unread.readUInt32BE(1)) {
      const [timer, late] = [setTimeout(() => this.#socket.destroy(late), DEADLINE_MS), new Error("no answer")];
      const chunk = await this.#chunks
        .next()
        .then(
          ({ value }) => value,
          (error: unknown) => (error === late ? Promise.reject(late) : undefined),
        )
        .finally(() => clearTimeout(timer));
      if (!chunk) return null;
      this.#unread = Buffer.concat([this.#unread, chunk]);
    }
    const [whole, end] = [this.#unread, 1 + this.#unread.readUInt32BE(1)];
    this.#unread = whole.subarray(end);
    return { type: whole.toString("latin1", 0, 1), body: whole.subarray(5, end) };
  }
}

function encode(request: Request): Buffer[] {
  const text = (value: string): Buffer => Buffer.from(`${value}\0`);
  if (typeof request === "string") return [message("Q", text(request))];
  if ("parse" in request) return [message("P", text(request.as), text(request.parse), int16(0))];
  if ("describe" in request) return [message("D", "S", text(request.describe))];
  if ("close" in request) return [message("C", "S", text(request.close))];
  const values = request.with.flatMap((value) => [int32(Buffer.byteLength(value)), Buffer.from(value)]);
  const given = [int16(0), int16(request.with.length), ...values, int16(0)];
  if ("call" in request) return [message("F", int32(request.call), ...given)];
  return [message("B", "\0", text(request.execute), ...given), message("D", "P\0"), message("E", "\0", int32(0))];
}

/** Names and types. Each course of a history makes its tables anew, with other OIDs. */
function columnsIn(body: Buffer): string {
  const columns: string[] = [];
  for (let at = 2; at < body.length; at = body.indexOf(0, at) + 19)
    columns.push(`${readCString(body, at)}:${body.readUInt32BE(body.indexOf(0, at) + 7)}`);
  return columns.join();
}
