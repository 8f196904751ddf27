/** PostgreSQL's authentication requests, the client's responses to them, and the errors that end a login. */
import { encodeRefusal } from "../../refusal.ts";
import type { Channel } from "../channel.ts";
import { type Message, readMessage } from "./messages.ts";
import { LoginRefused } from "../errors.ts";

/** The server's own limit for a password or token. */
export const MAX_LOGIN_BYTES = 65_536;
export const AUTH_CODE = { ok: 0, cleartext: 3, md5: 5, sasl: 10, saslContinue: 11, saslFinal: 12 } as const;

/** The server has sent an ErrorResponse. */
export class ServerRefused extends Error {
  readonly body: Buffer;

  constructor(body: Buffer) {
    super("the server has refused the login");
    this.body = body;
  }
}

/**
 * Builds the connector's own refusal of a login. The text is logged, so it must not contain anything that a client has
 * sent.
 */
export function refusal(text: string, sqlState = "28000", hint = "This error comes from the connector."): LoginRefused {
  return new LoginRefused(text, encodeRefusal({ message: text, hint }, sqlState));
}

/** Returns the code of an Authentication message, or null for a message of another type. */
export function readAuthCode({ type, body }: Message): number | null {
  return type === "R" && body.length >= 4 ? body.readUInt32BE(0) : null;
}

export function parseSaslMechanisms(received: Message): string[] {
  return readAuthCode(received) === AUTH_CODE.sasl ? received.body.toString("latin1", 4).split("\0") : [];
}

/**
 * Reads the server's next message, which must be the expected authentication request, and returns its data. Throws
 * `ServerRefused`.
 */
export async function readAuthData(server: Channel, expected: number): Promise<string> {
  const received = await readMessage(server, MAX_LOGIN_BYTES);
  if (received.type === "E") throw new ServerRefused(received.body);
  if (readAuthCode(received) !== expected) throw new Error("the server has broken the authentication off");
  return received.body.toString("latin1", 4);
}

/** Reads the body of the client's PasswordMessage, SASLInitialResponse or SASLResponse. */
export async function readAuthResponse(client: Channel): Promise<Buffer> {
  const { type, body } = await readMessage(client, MAX_LOGIN_BYTES);
  if (type !== "p") throw refusal("expected a password response", "08P01");
  return body;
}
