/**
 * Newline-delimited JSON messages between the processes of one host. The two ends may be of different versions, so a
 * message may only gain optional fields, and a receiver ignores kinds that it does not know.
 */
import type { Socket } from "node:net";
import { contain } from "./faults.ts";

/** The limit for one message, and for all unsent messages together. Exceeding it closes the connection. */
const MAX_CHARS = 16 * 1_024 * 1_024;

export interface Message {
  kind: string;
}

export class MessageSocket<In extends Message, Out extends Message> {
  readonly socket: Socket;
  onMessage: (message: In) => void = () => {};
  #partial = "";

  constructor(socket: Socket) {
    this.socket = socket;
    socket.setEncoding("utf8").on("data", (text: string) => this.#read(text));
    for (const event of ["error", "end"]) socket.on(event, () => socket.destroy());
  }

  /** Never blocks and never throws. */
  send(message: Out): void {
    if (this.socket.writableLength > MAX_CHARS) this.socket.destroy();
    else if (this.socket.writable) this.socket.write(`${JSON.stringify(message)}\n`);
  }

  #read(text: string): void {
    const lines = text.split("\n");
    lines[0] = this.#partial + lines[0];
    this.#partial = lines.pop() ?? "";
    if (this.#partial.length > MAX_CHARS) this.socket.destroy();
    for (const line of lines) {
      const message = parse(line);
      if (!message || this.socket.destroyed) return void this.socket.destroy();
      contain("a message between processes", () => this.onMessage(message as In));
    }
  }
}

/**
 * Parses a message, or returns null if it is invalid. The error of `JSON.parse` is not passed on, because it quotes the
 * line, which may hold a secret.
 */
function parse(line: string): Message | null {
  try {
    const message = JSON.parse(line) as Partial<Message> | null;
    return typeof message?.kind === "string" ? (message as Message) : null;
  } catch {
    return null;
  }
}
