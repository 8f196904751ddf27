/** Logs in to a MariaDB or MySQL server, with the connector in the role of the client. */
import { publicEncrypt } from "node:crypto";
import { ERROR_PACKET } from "../../protocol/mysql-packets.ts";
import { ChannelClosed } from "../channel.ts";
import {
  CACHING_SHA2,
  CLIENT_SSL,
  type Greeting,
  greetingIn,
  type Hello,
  HELLO_HEAD_BYTES,
  helloAgain,
  NATIVE,
  NONCE_BYTES,
  proofOf,
  type Secret,
  SHA256,
  speakAlike,
  xor,
} from "./handshake.ts";
import { endOfText, EOF, failureIn, OK, type Stream, type Wire } from "./packets.ts";
import { ServerUnavailable } from "../errors.ts";

/** The server's own limit for connection attributes, plus room for the other fields. Spec: KEEP-5 */
export const MAX_LOGIN_BYTES = 131_072;
export const MORE_DATA = 0x01;
/** The AuthMoreData packets of caching_sha2_password: fast_auth_success (3) and perform_full_authentication (4). */
export const PROOF_ACCEPTED = Buffer.of(MORE_DATA, 3);
export const WANTS_PASSWORD = Buffer.of(MORE_DATA, 4);

export interface Method {
  plugin: string;
  nonce: Buffer;
}

/** Builds the packet with which a client requests the server's RSA public key. */
export function keyRequestOf(plugin: string): Buffer {
  return Buffer.of(plugin === SHA256 ? 1 : 2);
}

/** Reads the server's first packet. Throws `ServerUnavailable` if another server should be tried. Spec: DOOR-4 */
export async function readFirst(server: Wire): Promise<Buffer> {
  const payload = await server.read(MAX_LOGIN_BYTES).catch((error: unknown) => {
    throw error instanceof ChannelClosed ? new ServerUnavailable(`${error.message} without an answer`) : error;
  });
  const failure = payload[0] === ERROR_PACKET && failureIn(payload, "the connection");
  if (failure instanceof ServerUnavailable) throw failure;
  return payload;
}

/**
 * Repeats the client's login at another server. `greeting` is that of the session's first server. Resolves with the new
 * server's greeting.
 */
export async function logIn(
  server: Wire,
  { greeting: first, hello, secret }: { greeting: Greeting; hello: Hello; secret: Secret },
): Promise<Greeting> {
  const payload = await readFirst(server);
  const greeting = greetingIn(payload);
  if (!greeting) throw failureIn(payload, "the connection");
  if (!speakAlike(first, greeting, hello)) throw new Error("the server speaks another form of the protocol");
  let method = { plugin: greeting.isMariadb ? NATIVE : CACHING_SHA2, nonce: greeting.nonce };
  await sendHello(server, greeting, helloAgain(hello, method.plugin, proofOf(method.plugin, secret, method.nonce)));
  for (;;) {
    const said = await server.read(MAX_LOGIN_BYTES);
    if (said[0] === OK) return greeting;
    if (said[0] === ERROR_PACKET) throw failureIn(said, "the login with the password that the connector has");
    if (said[0] === EOF) method = methodIn(said);
    const isCaching = method.plugin === CACHING_SHA2;
    const wantsPassword = said[0] === EOF ? method.plugin === SHA256 : isCaching && said.equals(WANTS_PASSWORD);
    if (wantsPassword && "password" in secret) await tellPassword(server, method, secret.password);
    else if (said[0] === EOF) await server.write(proofOf(method.plugin, secret, method.nonce));
    else if (!isCaching || !said.equals(PROOF_ACCEPTED))
      throw new Error("the server asks for another authentication method");
  }
}

/**
 * Sends the HandshakeResponse. Whether TLS is started first depends on `server_tls`, not on the client's CLIENT_SSL
 * flag. Spec: TLS-1
 */
export async function sendHello(server: Wire, greeting: Greeting, hello: Buffer): Promise<void> {
  const { channel } = server;
  const encrypts = channel.wantsTls && (greeting.flags & CLIENT_SSL) !== 0;
  const sent = Buffer.from(hello);
  sent.writeInt32LE((sent.readInt32LE(0) & ~CLIENT_SSL) | (encrypts ? CLIENT_SSL : 0), 0);
  if (encrypts) {
    await server.write(sent.subarray(0, HELLO_HEAD_BYTES));
    await channel.startTls();
  } else channel.assertPlainIsAllowed();
  return server.write(sent);
}

/** Sends the password itself: in cleartext over TLS, or else encrypted with the server's RSA public key. */
export async function tellPassword(server: Wire<Stream>, { plugin, nonce }: Method, password: Buffer): Promise<void> {
  const text = Buffer.concat([password, Buffer.of(0)]);
  if (server.channel.isEncrypted || password.length === 0) return server.write(text);
  await server.write(keyRequestOf(plugin));
  const said = await server.read(MAX_LOGIN_BYTES);
  if (said[0] !== MORE_DATA) return server.unread(said);
  return server.write(publicEncrypt(said.subarray(1), xor(text, nonce)));
}

/** Parses an AuthSwitchRequest. */
export function methodIn(request: Buffer): Method {
  const end = endOfText(request, 1);
  return { plugin: request.toString("latin1", 1, end - 1), nonce: request.subarray(end, end + NONCE_BYTES) };
}
