/** Logs in to PostgreSQL with a password that the connector knows. */
import { createHash } from "node:crypto";
import type { Channel } from "../channel.ts";
import { parseErrorResponse, message, type Message, readMessage } from "./messages.ts";
import { AUTH_CODE, readAuthCode, MAX_LOGIN_BYTES, parseSaslMechanisms, ServerRefused } from "./auth-messages.ts";
import { beginScram, deriveKeys, SCRAM, type ScramKeys } from "./scram.ts";
import type { Startup } from "./startup.ts";
import { AccountLimited, CannotMove, ServerUnavailable } from "../errors.ts";

/** A password, or the MD5 hash or SCRAM keys that a pooler has instead, which work for one method only. */
export type Credential = Buffer | { md5: string } | { scram: ScramKeys };

/** What the server sends between AuthenticationOk and the first ReadyForQuery. */
export interface BackendInfo {
  /** The body of BackendKeyData, which a CancelRequest needs. */
  key: Buffer | null;
  /** The bodies of the ParameterStatus messages. */
  parameters: Buffer[];
}

export function recordBackendInfo(backendInfo: BackendInfo, { type, body }: Message): void {
  if (type === "K") backendInfo.key = Buffer.from(body);
  if (type === "S") backendInfo.parameters.push(body);
}

/**
 * Repeats the client's login. The caller must have negotiated TLS according to `server_tls`. Without a password, this
 * fails if the server asks for one.
 */
export async function logIn(
  server: Channel,
  { packet, user }: Startup,
  { password, isScramOnly = false }: { password: Credential | undefined; isScramOnly?: boolean },
): Promise<BackendInfo> {
  await server.write(packet);
  const backendInfo: BackendInfo = { key: null, parameters: [] };
  for (;;) {
    const received = await readMessage(server, MAX_LOGIN_BYTES);
    if (received.type === "Z") return backendInfo;
    if (received.type === "E") throw errorResponseToError(received.body);
    recordBackendInfo(backendInfo, received);
    if (received.type !== "R" || readAuthCode(received) === AUTH_CODE.ok) continue;
    if (password === undefined) throw new CannotMove("no-password");
    if (isScramOnly && readAuthCode(received) !== AUTH_CODE.sasl)
      throw new Error("the server asks for a weaker method than SCRAM");
    await authenticate(server, received, { user, password }).catch((error: unknown) => {
      throw error instanceof ServerRefused ? errorResponseToError(error.body) : error;
    });
  }
}

/**
 * Responds to an authentication request. Throws `ServerRefused`, or leaves the server's AuthenticationOk or
 * ErrorResponse unread.
 */
export async function authenticate(
  server: Channel,
  request: Message,
  { user, password }: { user: string; password: Credential },
): Promise<void> {
  const [method, mechanisms] = [readAuthCode(request), parseSaslMechanisms(request)];
  if (method === AUTH_CODE.cleartext && Buffer.isBuffer(password)) return server.write(message("p", password, "\0"));
  if (method === AUTH_CODE.md5 && !("scram" in password)) {
    const hash = "md5" in password ? password.md5 : md5(password, user);
    return server.write(message("p", `md5${md5(hash, request.body.subarray(4))}\0`));
  }
  if (!mechanisms.includes(SCRAM) || "md5" in password)
    throw new Error(`the server asks for authentication method ${method}`);
  const challenge = await beginScram(server, mechanisms);
  return challenge.respond("scram" in password ? password.scram : await deriveKeys(password, challenge, server));
}

function md5(...parts: (Buffer | string)[]): string {
  const hash = createHash("md5");
  for (const part of parts) hash.update(part);
  return hash.digest("hex");
}

/** Converts the body of an ErrorResponse into an error to throw. */
export function errorResponseToError(body: Buffer): Error {
  const { sqlState, text } = parseErrorResponse(body);
  if (/^57P0[123]$/.test(sqlState)) return new ServerUnavailable(`not now (${sqlState})`, sqlState !== "57P01");
  if (sqlState === "53300") return new AccountLimited(`${text} (${sqlState})`);
  // The messages of other error classes are left out, because they can quote a statement or the value of a setting.
  return new Error(/^(?:28|3D|53)/.test(sqlState) ? `${text} (${sqlState})` : `the server answered ${sqlState}`);
}
