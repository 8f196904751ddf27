/** Logs in to a MariaDB or MySQL server, with the connector in the role of the client. */
import { publicEncrypt } from "node:crypto";
import { ERROR_PACKET } from "../../protocol/mysql-packets.ts";
import { ChannelClosed } from "../channel.ts";
import {
  CACHING_SHA2,
  CLIENT_SSL,
  type Greeting,
  parseGreeting,
  type HandshakeResponse,
  SSL_REQUEST_BYTES,
  buildReloginResponse,
  NATIVE_PASSWORD,
  NONCE_BYTES,
  computeAuthResponse,
  type LoginSecret,
  SHA256,
  useSamePacketFormat,
  xor,
} from "./handshake.ts";
import { findStringEnd, EOF, errPacketToError, OK, type ByteStream, type PacketStream } from "./packets.ts";
import { ServerUnavailable } from "../errors.ts";

/** The server's own limit for connection attributes, plus room for the other fields. Spec: KEEP-5 */
export const MAX_LOGIN_BYTES = 131_072;
export const AUTH_MORE_DATA = 0x01;
/** The AuthMoreData packets of caching_sha2_password: fast_auth_success (3) and perform_full_authentication (4). */
export const FAST_AUTH_SUCCESS = Buffer.of(AUTH_MORE_DATA, 3);
export const PERFORM_FULL_AUTH = Buffer.of(AUTH_MORE_DATA, 4);

export interface AuthMethod {
  plugin: string;
  nonce: Buffer;
}

/** Builds the packet with which a client requests the server's RSA public key. */
export function buildPublicKeyRequest(plugin: string): Buffer {
  return Buffer.of(plugin === SHA256 ? 1 : 2);
}

/** Reads the server's first packet. Throws `ServerUnavailable` if another server should be tried. Spec: DOOR-4 */
export async function readInitialPacket(server: PacketStream): Promise<Buffer> {
  const payload = await server.read(MAX_LOGIN_BYTES).catch((error: unknown) => {
    throw error instanceof ChannelClosed ? new ServerUnavailable(`${error.message} without an answer`) : error;
  });
  const failure = payload[0] === ERROR_PACKET && errPacketToError(payload, "the connection");
  if (failure instanceof ServerUnavailable) throw failure;
  return payload;
}

/**
 * Repeats the client's login at another server. `greeting` is that of the session's first server. Resolves with the new
 * server's greeting.
 */
export async function logIn(
  server: PacketStream,
  { greeting: first, hello, secret }: { greeting: Greeting; hello: HandshakeResponse; secret: LoginSecret },
): Promise<Greeting> {
  const payload = await readInitialPacket(server);
  const greeting = parseGreeting(payload);
  if (!greeting) throw errPacketToError(payload, "the connection");
  if (!useSamePacketFormat(first, greeting, hello)) throw new Error("the server speaks another form of the protocol");
  let method = { plugin: greeting.isMariadb ? NATIVE_PASSWORD : CACHING_SHA2, nonce: greeting.nonce };
  await sendHandshakeResponse(
    server,
    greeting,
    buildReloginResponse(hello, method.plugin, computeAuthResponse(method.plugin, secret, method.nonce)),
  );
  for (;;) {
    const packet = await server.read(MAX_LOGIN_BYTES);
    if (packet[0] === OK) return greeting;
    if (packet[0] === ERROR_PACKET)
      throw errPacketToError(packet, "the login with the password that the connector has");
    if (packet[0] === EOF) method = parseAuthSwitch(packet);
    const isCaching = method.plugin === CACHING_SHA2;
    const wantsPassword = packet[0] === EOF ? method.plugin === SHA256 : isCaching && packet.equals(PERFORM_FULL_AUTH);
    if (wantsPassword && "password" in secret) await sendPassword(server, method, secret.password);
    else if (packet[0] === EOF) await server.write(computeAuthResponse(method.plugin, secret, method.nonce));
    else if (!isCaching || !packet.equals(FAST_AUTH_SUCCESS))
      throw new Error("the server asks for another authentication method");
  }
}

/**
 * Sends the HandshakeResponse. Whether TLS is started first depends on `server_tls`, not on the client's CLIENT_SSL
 * flag. Spec: TLS-1
 */
export async function sendHandshakeResponse(server: PacketStream, greeting: Greeting, hello: Buffer): Promise<void> {
  const { channel } = server;
  const encrypts = channel.wantsTls && (greeting.flags & CLIENT_SSL) !== 0;
  const sent = Buffer.from(hello);
  sent.writeInt32LE((sent.readInt32LE(0) & ~CLIENT_SSL) | (encrypts ? CLIENT_SSL : 0), 0);
  if (encrypts) {
    await server.write(sent.subarray(0, SSL_REQUEST_BYTES));
    await channel.startTls();
  } else await channel.assertPlainIsAllowed();
  return server.write(sent);
}

/** Sends the password itself: in cleartext over TLS, or else encrypted with the server's RSA public key. */
export async function sendPassword(
  server: PacketStream<ByteStream>,
  { plugin, nonce }: AuthMethod,
  password: Buffer,
): Promise<void> {
  const text = Buffer.concat([password, Buffer.of(0)]);
  if (server.channel.isEncrypted || password.length === 0) return server.write(text);
  await server.write(buildPublicKeyRequest(plugin));
  const packet = await server.read(MAX_LOGIN_BYTES);
  if (packet[0] !== AUTH_MORE_DATA) return server.unread(packet);
  return server.write(publicEncrypt(packet.subarray(1), xor(text, nonce)));
}

/** Parses an AuthSwitchRequest. */
export function parseAuthSwitch(request: Buffer): AuthMethod {
  const end = findStringEnd(request, 1);
  return { plugin: request.toString("latin1", 1, end - 1), nonce: request.subarray(end, end + NONCE_BYTES) };
}
