/** Logins at PostgreSQL: the client's own, which is relayed, and the connector's at the session's next server. */
import { createHash } from "node:crypto";
import sasl from "pg/lib/crypto/sasl.js";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { readFirstPacket } from "../../first-packet.ts";
import { readFirstAnswer } from "../../protocol/wire-protocol.ts";
import { type Channel, ChannelClosed } from "../channel.ts";
import { ServerUnavailable } from "../keeper.ts";
import { errorIn, int32, message, type Message, readMessage } from "./messages.ts";

/** The server's own limit for a password or token. */
const MAX_LOGIN_BYTES = 65_536;
const SSL_REQUEST = Buffer.concat([int32(8), int32(80_877_103)]);
const [OK, CLEARTEXT, MD5, SASL, SASL_CONTINUE, SASL_FINAL] = [0, 3, 5, 10, 11, 12];
const SCRAM = "SCRAM-SHA-256";

export interface Startup {
  packet: Buffer;
  user: string;
  database: string;
  isReplication: boolean;
}

/** What a server says between the authentication and its first ReadyForQuery. */
export interface Welcome {
  /** For a request to cancel. */
  key: Buffer | null;
  /** The bodies of its ParameterStatus messages. */
  parameters: Buffer[];
}

/**
 * Reads a client's startup packet. Its requests for encryption go to the server. If that agrees, or anything else comes, the rest is
 * between the two, and the reason is returned.
 */
export async function readStartup(client: Channel, server: Channel): Promise<Startup | CutReason> {
  for (;;) {
    const first = readFirstPacket(await client.peek(8));
    if (!("length" in first)) return "not-supported";
    const packet = await client.read(first.length);
    if (first.kind === "startup") return startupIn(packet);
    const answer = await untilAnswered({ client, server, packet }, () => server.write(packet));
    if (answer !== "N") return "client-tls";
    await client.write(await server.read(1));
    // The server takes each kind of request once.
    if (first.kind === "ssl-request") declined.add(server);
  }
}

/** Servers that have said that they have no TLS. */
const declined = new WeakSet<Channel>();

function startupIn(packet: Buffer): Startup {
  const words = packet.toString("utf8", 8).split("\0");
  const values = new Map(words.flatMap((word, index) => (index % 2 === 0 ? [[word, words[index + 1] ?? ""]] : [])));
  const user = values.get("user") ?? "";
  const isReplication = !/^(?:false|off|no|0)$/i.test(values.get("replication") ?? "false");
  return { packet, user, database: values.get("database") || user, isReplication };
}

/** Sends a client's startup packet, encrypted if the session is to be kept, and waits for the server's answer. Spec: DOOR-4 */
export async function sendStartup(
  { client, server }: { client: Channel; server: Channel },
  { packet, isKept }: { packet: Buffer; isKept: boolean },
): Promise<void> {
  await untilAnswered({ client, server, packet }, async () => {
    if (isKept) await negotiateTls(server);
    await server.write(packet);
  });
}

/** Resolves with the first byte of the answer, which stays to be read. Without one, `packet` is left for the next server. */
async function untilAnswered(
  { client, server, packet }: { client: Channel; server: Channel; packet: Buffer },
  send: () => Promise<void>,
): Promise<string> {
  try {
    await send();
    for (let bytes = await server.peek(1); ;) {
      const answer = readFirstAnswer(bytes);
      if (answer.kind === "not-now") throw new ServerUnavailable(`not now (${answer.sqlState})`, true);
      if (answer.kind === "answer") return bytes.toString("latin1", 0, 1);
      bytes = await server.peek(bytes.length < 5 ? 5 : 1 + bytes.readUInt32BE(1));
    }
  } catch (error) {
    client.unread(packet);
    throw error instanceof ChannelClosed ? new ServerUnavailable(`${error.message} without an answer`) : error;
  }
}

async function negotiateTls(server: Channel): Promise<void> {
  if (server.wantsTls && !declined.has(server)) {
    await server.write(SSL_REQUEST);
    const answer = (await server.read(1)).toString("latin1");
    if (answer === "S") return server.startTls();
    if (answer !== "N") throw new ServerUnavailable("the server did not answer the request for TLS");
  }
  server.assertPlainIsAllowed();
}

/** Relays the rest of a client's login. Returns a reason as soon as it is clear that the connector could not repeat it. */
export async function relayLogin(client: Channel, server: Channel): Promise<Welcome | CutReason> {
  const welcome: Welcome = { key: null, parameters: [] };
  for (;;) {
    const said = await readMessage(server, MAX_LOGIN_BYTES);
    const { type, body } = said;
    const method = type === "R" ? body.readUInt32BE(0) : null;
    const isScram = method === SASL && body.toString("latin1", 4).split("\0").includes(SCRAM);
    // libpq refuses a server that offers channel binding on a connection without TLS.
    await client.write(isScram ? message("R", int32(SASL), `${SCRAM}\0\0`) : message(type, body));
    if (type === "Z") return welcome;
    if (type === "E") return "not-supported";
    note(welcome, said);
    if (method === null || method === OK || method === SASL_FINAL) continue;
    if (!isScram && method !== CLEARTEXT && method !== MD5 && method !== SASL_CONTINUE) return "not-supported";
    const answer = await readMessage(client, MAX_LOGIN_BYTES);
    await server.write(message(answer.type, answer.body));
  }
}

function note(welcome: Welcome, { type, body }: Message): void {
  if (type === "K") welcome.key = Buffer.from(body);
  if (type === "S") welcome.parameters.push(body);
}

/** Logs in as the client did, with the password from the file. */
export async function logIn(server: Channel, { packet, user }: Startup, password: string): Promise<Welcome> {
  await negotiateTls(server);
  await server.write(packet);
  const welcome: Welcome = { key: null, parameters: [] };
  let scram: sasl.Session | null = null;
  for (;;) {
    const said = await readMessage(server, MAX_LOGIN_BYTES);
    const { type, body } = said;
    if (type === "Z") return welcome;
    if (type === "E") throw failureIn(body);
    note(welcome, said);
    if (type !== "R") continue;
    const [method, data] = [body.readUInt32BE(0), body.subarray(4)];
    if (method === CLEARTEXT) await server.write(message("p", Buffer.from(`${password}\0`)));
    else if (method === MD5) await server.write(message("p", `md5${md5(Buffer.from(md5(password + user)), data)}\0`));
    else if (method === SASL) {
      scram = sasl.startSession(data.toString().split("\0"));
      await server.write(message("p", `${scram.mechanism}\0`, int32(scram.response.length), scram.response));
    } else if (method === SASL_CONTINUE && scram) {
      await sasl.continueSession(scram, password, data.toString());
      await server.write(message("p", scram.response));
    } else if (method === SASL_FINAL && scram) {
      sasl.finalizeSession(scram, data.toString());
      scram = null;
    } else if (method !== OK || scram) throw new Error(`the server asks for authentication method ${method}`);
  }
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
