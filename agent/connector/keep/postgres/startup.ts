/** The beginning of a connection to PostgreSQL: the requests for encryption on both sides, and the startup packet. */
import { TLSSocket } from "node:tls";
import { readFirstPacket } from "../../first-packet.ts";
import { readFirstAnswer } from "../../protocol/wire-protocol.ts";
import { readOnlyStartup } from "../../read-only-startup.ts";
import { type Channel, ChannelClosed } from "../channel.ts";
import { int32 } from "./messages.ts";
import { refusal } from "./requests.ts";
import { BeginAgain, ServerUnavailable } from "../errors.ts";

const SSL_REQUEST = Buffer.concat([int32(8), int32(80_877_103)]);
const [AGREED, DECLINED] = [Buffer.from("S"), Buffer.from("N")];
const ALPN = "postgresql";
const HEAD_BYTES = 8;
const PROTOCOL_3_0 = 196_608;

export interface Startup {
  packet: Buffer;
  user: string;
  database: string;
  isReplication: boolean;
}

interface Ends {
  client: Channel;
  server: Channel;
}

export interface Manner {
  /** `server_tls` is `prefer`, and the server's rules have rejected this client with TLS. */
  isPlain: boolean;
  /** The connection is for trying a line of the file. */
  isTrial: boolean;
}

/** Servers that have said that they have no TLS. Each takes the request once. */
const declined = new WeakSet<Channel>();

/** One for each connector. */
export class Startups {
  /** Whether the server that was asked last has TLS. */
  #hasTls = false;

  /**
   * Where TLS ends in the connector: answers a client's requests for encryption, until its startup packet or its request to cancel has
   * come, which stays to be read. A client is not offered TLS that would end at a server without it. So where that is in doubt and
   * `server` is null, the request stays to be read. Spec: TLS-2
   */
  async receive(client: Channel, server: Channel | null): Promise<void> {
    for (let requests = 0; ; requests += 1) {
      const { kind, length } = await peekPacket(client);
      if (kind === "cancel") return;
      if (kind === "startup") {
        if (client.isEncrypted || !client.requiresTls) return;
        throw refusal("the connector accepts only connections with TLS", "28000", "Connect with sslmode=require.");
      }
      if (client.isEncrypted || requests === 2) throw unsupported();
      if (kind === "tls-hello") {
        await acceptDirectTls(client);
        continue;
      }
      const isAgreed = kind === "ssl-request" && (await this.#offersTls(client, server));
      if (isAgreed === null) return;
      await client.read(length);
      await client.write(isAgreed ? AGREED : DECLINED);
      if (isAgreed) await client.acceptTls(ALPN);
    }
  }

  async #offersTls(client: Channel, server: Channel | null): Promise<boolean | null> {
    if (client.requiresTls || !client.prefersTls) return true;
    if (!server) return this.#hasTls || null;
    await this.negotiateTls(server).catch(unanswered);
    return server.isEncrypted;
  }

  /**
   * Reads a client's startup packet, sends it as `server_tls` says, and waits for the server's answer. Resolves with null if the client
   * itself encrypts to the server. Spec: DOOR-4, TLS-1
   */
  async pass({ client, server }: Ends, { isPlain, isTrial }: Manner): Promise<Startup | null> {
    if (client.endsTls) await this.receive(client, server);
    else if (await relayRequests({ client, server })) return null;
    const { kind, length } = await peekPacket(client);
    if (kind === "cancel") throw new BeginAgain();
    if (kind !== "startup") throw unsupported();
    const packet = await client.read(length);
    await untilAnswered({ client, server }, packet, async () => {
      if (!isPlain) await this.negotiateTls(server);
      await server.write(isTrial ? forTrial(packet) : server.isFallback ? readOnlyStartup()(packet) : packet);
    });
    return startupIn(packet);
  }

  /** Does nothing a second time. Throws unless the connection is then as `server_tls` says. */
  async negotiateTls(server: Channel): Promise<void> {
    if (server.isEncrypted || !server.wantsTls) return;
    if (!declined.has(server)) {
      await server.write(SSL_REQUEST);
      const answer = await server.read(1);
      if (!answer.equals(AGREED) && !answer.equals(DECLINED))
        throw new ServerUnavailable("the server did not answer the request for TLS");
      this.#hasTls = answer.equals(AGREED);
      if (this.#hasTls) return server.startTls();
      declined.add(server);
    }
    server.assertPlainIsAllowed();
  }
}

/** Waits for a client's whole packet, or for the beginning of its handshake. */
async function peekPacket(client: Channel): Promise<{ kind: string; length: number }> {
  const head = await client.peek(HEAD_BYTES);
  const { kind } = readFirstPacket(head);
  if (kind === "other") throw unsupported();
  if (kind === "tls-hello") return { kind, length: 0 };
  const length = head.readUInt32BE(0);
  return { kind: readFirstPacket(await client.peek(length)).kind, length };
}

/** What the connector cannot read, it cannot encrypt. */
function unsupported(): Error {
  return refusal("invalid startup packet: the connector supports protocol 3 of PostgreSQL", "08P01");
}

/** As in PostgreSQL, the client must name the protocol: so no client of another one can be led here. */
async function acceptDirectTls(client: Channel): Promise<void> {
  await client.acceptTls(ALPN);
  const { stream } = client.link;
  if (!(stream instanceof TLSSocket) || stream.alpnProtocol !== ALPN)
    throw refusal("a direct TLS connection needs the ALPN protocol postgresql", "08P01");
}

/** Passes a client's requests for encryption to the server. Resolves with whether that has agreed to one. */
async function relayRequests({ client, server }: Ends): Promise<boolean> {
  for (;;) {
    const { kind, length } = await peekPacket(client);
    if (kind !== "ssl-request" && kind !== "gss-request") return false;
    const packet = await client.read(length);
    const answer = await untilAnswered({ client, server }, packet, () => server.write(packet));
    if (answer === (kind === "ssl-request" ? "S" : "G")) return true;
    // Some clients take any other answer for a no, and would continue in the clear.
    if (answer !== "N") throw new Error("the server did not answer the request for encryption");
    await client.write(await server.read(1));
    if (kind === "ssl-request") declined.add(server);
  }
}

/** Only what the server's rules look at. The client has not proved itself, and its settings could load a library, for example. */
function forTrial(packet: Buffer): Buffer {
  const pairs = packet.toString("latin1", HEAD_BYTES).match(/[^\0]*\0[^\0]*\0/g) ?? [];
  const kept = pairs.filter((pair) => /^(?:user|database|replication)\0/.test(pair));
  const body = Buffer.from(`${kept.join("")}application_name\0interrex password_file\0\0`, "latin1");
  return Buffer.concat([int32(HEAD_BYTES + body.length), int32(PROTOCOL_3_0), body]);
}

function startupIn(packet: Buffer): Startup {
  const words = packet.toString("utf8", HEAD_BYTES).split("\0");
  const values = new Map(words.flatMap((word, index) => (index % 2 === 0 ? [[word, words[index + 1] ?? ""]] : [])));
  const user = values.get("user") ?? "";
  const isReplication = !/^(?:false|off|no|0)$/i.test(values.get("replication") ?? "false");
  return { packet, user, database: values.get("database") || user, isReplication };
}

/** Resolves with the first byte of the answer, which stays to be read. Without one, `packet` is left for the next server. */
async function untilAnswered({ client, server }: Ends, packet: Buffer, send: () => Promise<void>): Promise<string> {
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
    return unanswered(error);
  }
}

function unanswered(error: unknown): never {
  throw error instanceof ChannelClosed ? new ServerUnavailable(`${error.message} without an answer`) : error;
}
