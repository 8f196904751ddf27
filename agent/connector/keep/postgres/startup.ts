/** Handles the start of a PostgreSQL connection on both sides: SSLRequest, GSSENCRequest and the StartupMessage. */
import { TLSSocket } from "node:tls";
import { readFirstPacket } from "../../first-packet.ts";
import { readFirstResponse } from "../../protocol/wire-protocol.ts";
import { readOnlyStartup } from "../../read-only-startup.ts";
import { type Channel, ChannelClosed } from "../channel.ts";
import { int32 } from "./messages.ts";
import { refusal } from "./auth-messages.ts";
import { RestartLogin, ServerUnavailable } from "../errors.ts";

const SSL_REQUEST = Buffer.concat([int32(8), int32(80_877_103)]);
const [SSL_ACCEPTED, SSL_DECLINED] = [Buffer.from("S"), Buffer.from("N")];
const ALPN = "postgresql";
const HEAD_BYTES = 8;
const PROTOCOL_3_0 = 196_608;

export interface Startup {
  packet: Buffer;
  user: string;
  database: string;
  isReplication: boolean;
}

interface ChannelPair {
  client: Channel;
  server: Channel;
}

export interface ConnectOptions {
  /** Connect without TLS, because `server_tls` is `prefer` and `pg_hba.conf` has rejected this client with TLS. */
  isPlain: boolean;
  /** The connection only tests a password from `password_file`. */
  isTrial: boolean;
}

/** The server connections that have declined TLS. A server accepts only one SSLRequest per connection. */
const declined = new WeakSet<Channel>();

/** Each connector has one instance. */
export class StartupNegotiator {
  /** Whether the server that was last sent an SSLRequest supports TLS. */
  #hasTls = false;

  /**
   * Used when the connector terminates TLS. Answers the client's SSLRequest and GSSENCRequest until its StartupMessage
   * or CancelRequest arrives, which is left unread. With `server_tls = "prefer"`, TLS is declined if the server has
   * none, unless the connector requires it of clients. If `server` is null and no server is known to have TLS, the
   * SSLRequest is left unread, to be answered once a server is connected. Spec: TLS-2
   */
  async receive(client: Channel, server: Channel | null): Promise<void> {
    for (let requests = 0; ; requests += 1) {
      const { kind, length } = await peekPacket(client);
      if (kind === "cancel") return;
      if (kind === "startup") {
        if (client.isEncrypted || !client.requiresTls) return;
        throw refusal("the connector accepts only connections with TLS", "28000", "Connect with sslmode=require.");
      }
      if (client.isEncrypted || requests === 2) throw unsupportedPacketError();
      if (kind === "tls-hello") {
        await acceptDirectTls(client);
        continue;
      }
      const isAgreed = kind === "ssl-request" && (await this.#offersTls(client, server));
      if (isAgreed === null) return;
      await client.read(length);
      await client.write(isAgreed ? SSL_ACCEPTED : SSL_DECLINED);
      if (isAgreed) await client.acceptTls(ALPN);
    }
  }

  async #offersTls(client: Channel, server: Channel | null): Promise<boolean | null> {
    if (client.requiresTls || !client.prefersTls) return true;
    if (!server) return this.#hasTls || null;
    await this.negotiateTls(server).catch(rethrowAsUnavailable);
    return server.isEncrypted;
  }

  /**
   * Reads the client's StartupMessage, sends it to the server according to `server_tls`, and waits for the response.
   * Resolves with null if the client negotiates encryption with the server itself. Spec: DOOR-4, TLS-1
   */
  async forwardStartup({ client, server }: ChannelPair, { isPlain, isTrial }: ConnectOptions): Promise<Startup | null> {
    if (client.endsTls) await this.receive(client, server);
    else if (await relayEncryptionRequests({ client, server })) return null;
    const { kind, length } = await peekPacket(client);
    if (kind === "cancel") throw new RestartLogin();
    if (kind !== "startup") throw unsupportedPacketError();
    const packet = await client.read(length);
    await sendAndPeekResponse({ client, server }, packet, async () => {
      if (!isPlain) await this.negotiateTls(server);
      await server.write(isTrial ? buildTrialStartup(packet) : server.isFallback ? readOnlyStartup()(packet) : packet);
    });
    return parseStartup(packet);
  }

  /**
   * Negotiates TLS with the server; a second call sends nothing. Throws unless the connection then satisfies
   * `server_tls`.
   */
  async negotiateTls(server: Channel): Promise<void> {
    if (server.isEncrypted || !server.wantsTls) return;
    if (!declined.has(server)) {
      await server.write(SSL_REQUEST);
      const response = await server.read(1);
      if (!response.equals(SSL_ACCEPTED) && !response.equals(SSL_DECLINED))
        throw new ServerUnavailable("the server did not answer the request for TLS");
      this.#hasTls = response.equals(SSL_ACCEPTED);
      if (this.#hasTls) return server.startTls();
      declined.add(server);
    }
    await server.assertPlainIsAllowed();
  }
}

/** Waits for a complete packet from the client, or for the start of a TLS handshake, without consuming it. */
async function peekPacket(client: Channel): Promise<{ kind: string; length: number }> {
  const head = await client.peek(HEAD_BYTES);
  const { kind } = readFirstPacket(head);
  if (kind === "other") throw unsupportedPacketError();
  if (kind === "tls-hello") return { kind, length: 0 };
  const length = head.readUInt32BE(0);
  return { kind: readFirstPacket(await client.peek(length)).kind, length };
}

/** A packet that the connector cannot parse is refused, because it could not apply `server_tls` to that connection. */
function unsupportedPacketError(): Error {
  return refusal("invalid startup packet: the connector supports protocol 3 of PostgreSQL", "08P01");
}

/**
 * Like PostgreSQL, this requires ALPN for direct TLS, so that a client of another protocol cannot be redirected here.
 */
async function acceptDirectTls(client: Channel): Promise<void> {
  await client.acceptTls(ALPN);
  const { stream } = client.link;
  if (!(stream instanceof TLSSocket) || stream.alpnProtocol !== ALPN)
    throw refusal("a direct TLS connection needs the ALPN protocol postgresql", "08P01");
}

/** Forwards the client's SSLRequest and GSSENCRequest to the server. Resolves with whether the server accepted one. */
async function relayEncryptionRequests({ client, server }: ChannelPair): Promise<boolean> {
  for (;;) {
    const { kind, length } = await peekPacket(client);
    if (kind !== "ssl-request" && kind !== "gss-request") return false;
    const packet = await client.read(length);
    if (kind === "ssl-request" && !server.passesTls) {
      await client.write(SSL_DECLINED);
      continue;
    }
    const response = await sendAndPeekResponse({ client, server }, packet, () => server.write(packet));
    if (response === (kind === "ssl-request" ? "S" : "G")) return true;
    // Some clients treat any other response as a refusal, and would continue unencrypted.
    if (response !== "N") throw new Error("the server did not answer the request for encryption");
    await client.write(await server.read(1));
    if (kind === "ssl-request") declined.add(server);
  }
}

/**
 * Builds a StartupMessage with only the parameters that `pg_hba.conf` looks at. The client has not authenticated, and
 * its other settings could, for example, load a library.
 */
function buildTrialStartup(packet: Buffer): Buffer {
  const pairs = packet.toString("latin1", HEAD_BYTES).match(/[^\0]*\0[^\0]*\0/g) ?? [];
  const kept = pairs.filter((pair) => /^(?:user|database|replication)\0/.test(pair));
  const body = Buffer.from(`${kept.join("")}application_name\0interrex password_file\0\0`, "latin1");
  return Buffer.concat([int32(HEAD_BYTES + body.length), int32(PROTOCOL_3_0), body]);
}

function parseStartup(packet: Buffer): Startup {
  const fields = packet.toString("utf8", HEAD_BYTES).split("\0");
  const values = new Map(fields.flatMap((field, index) => (index % 2 === 0 ? [[field, fields[index + 1] ?? ""]] : [])));
  const user = values.get("user") ?? "";
  const isReplication = !/^(?:false|off|no|0)$/i.test(values.get("replication") ?? "false");
  return { packet, user, database: values.get("database") || user, isReplication };
}

/**
 * Calls `send`, and resolves with the first byte of the response without consuming it. On failure, `packet` is put back
 * into the client's channel for the next server.
 */
async function sendAndPeekResponse(
  { client, server }: ChannelPair,
  packet: Buffer,
  send: () => Promise<void>,
): Promise<string> {
  try {
    await send();
    for (let bytes = await server.peek(1); ;) {
      const response = readFirstResponse(bytes);
      if (response.kind === "not-now") throw new ServerUnavailable(`not now (${response.sqlState})`, true);
      if (response.kind === "answer") return bytes.toString("latin1", 0, 1);
      bytes = await server.peek(bytes.length < 5 ? 5 : 1 + bytes.readUInt32BE(1));
    }
  } catch (error) {
    client.unread(packet);
    return rethrowAsUnavailable(error);
  }
}

function rethrowAsUnavailable(error: unknown): never {
  throw error instanceof ChannelClosed ? new ServerUnavailable(`${error.message} without an answer`) : error;
}
