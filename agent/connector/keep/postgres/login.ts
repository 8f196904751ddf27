/** The connector's own login at PostgreSQL, with a password that it knows. */
import { createHash } from "node:crypto";
import type { Channel } from "../channel.ts";
import { errorIn, message, type Message, readMessage } from "./messages.ts";
import { ASK, askIn, MAX_LOGIN_BYTES, mechanismsIn, ServerRefused } from "./requests.ts";
import { beginScram, deriveKeys, SCRAM, type ScramKeys } from "./scram.ts";
import type { Startup } from "./startup.ts";
import { CannotMove, ServerUnavailable } from "../errors.ts";

/** A password, or what a pooler has in its place for one method. */
export type Credential = Buffer | { md5: string } | { scram: ScramKeys };

/** What a server says between the authentication and its first ReadyForQuery. */
export interface Welcome {
  /** For a request to cancel. */
  key: Buffer | null;
  /** The bodies of its ParameterStatus messages. */
  parameters: Buffer[];
}

export function note(welcome: Welcome, { type, body }: Message): void {
  if (type === "K") welcome.key = Buffer.from(body);
  if (type === "S") welcome.parameters.push(body);
}

/** Logs in as the client did, on a connection that is as `server_tls` says. Without a password the server must ask for none. */
export async function logIn(
  server: Channel,
  { packet, user }: Startup,
  { password, isScramOnly = false }: { password: Credential | undefined; isScramOnly?: boolean },
): Promise<Welcome> {
  await server.write(packet);
  const welcome: Welcome = { key: null, parameters: [] };
  for (;;) {
    const said = await readMessage(server, MAX_LOGIN_BYTES);
    if (said.type === "Z") return welcome;
    if (said.type === "E") throw failureIn(said.body);
    note(welcome, said);
    if (said.type !== "R" || askIn(said) === ASK.ok) continue;
    if (password === undefined) throw new CannotMove("no-password");
    if (isScramOnly && askIn(said) !== ASK.sasl) throw new Error("the server asks for a weaker method than SCRAM");
    await prove(server, said, { user, password }).catch((error: unknown) => {
      throw error instanceof ServerRefused ? failureIn(error.body) : error;
    });
  }
}

/** Answers a server's request for the password. Throws `ServerRefused`, or leaves the server's verdict to be read. */
export async function prove(
  server: Channel,
  asked: Message,
  { user, password }: { user: string; password: Credential },
): Promise<void> {
  const [method, mechanisms] = [askIn(asked), mechanismsIn(asked)];
  if (method === ASK.cleartext && Buffer.isBuffer(password)) return server.write(message("p", password, "\0"));
  if (method === ASK.md5 && !("scram" in password)) {
    const hash = "md5" in password ? password.md5 : md5(password, user);
    return server.write(message("p", `md5${md5(hash, asked.body.subarray(4))}\0`));
  }
  if (!mechanisms.includes(SCRAM) || "md5" in password)
    throw new Error(`the server asks for authentication method ${method}`);
  const challenge = await beginScram(server, mechanisms);
  return challenge.answer("scram" in password ? password.scram : await deriveKeys(password, challenge, server));
}

function md5(...parts: (Buffer | string)[]): string {
  const hash = createHash("md5");
  for (const part of parts) hash.update(part);
  return hash.digest("hex");
}

/** The error for a server's ErrorResponse. */
export function failureIn(body: Buffer): Error {
  const { sqlState, text } = errorIn(body);
  if (/^57P0[123]$/.test(sqlState)) return new ServerUnavailable(`not now (${sqlState})`, sqlState !== "57P01");
  // Other texts can quote a statement or the value of a setting.
  return new Error(/^(?:28|3D|53)/.test(sqlState) ? `${text} (${sqlState})` : `the server answered ${sqlState}`);
}
