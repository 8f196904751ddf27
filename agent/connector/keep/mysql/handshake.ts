/**
 * Parses and builds the server's greeting (Handshake V10) and the client's HandshakeResponse41, which the code calls
 * `hello`. It also computes the auth response, or `proof`, with which a client shows that it knows a password.
 */
import { isMariadbGreeting } from "../../protocol/mysql-packets.ts";
import { createHash, timingSafeEqual } from "node:crypto";
import { NOTHING } from "../../bytes.ts";
import { type ProtocolDialect, findStringEnd, readInt, readLengthEncoded } from "./packets.ts";

export const NATIVE_PASSWORD = "mysql_native_password";
export const CACHING_SHA2 = "caching_sha2_password";
export const SHA256 = "sha256_password";
/** No account uses this plugin name, so the server replies with an AuthSwitchRequest for the account's real plugin. */
export const UNKNOWN_PLUGIN = "ask_again";
export const CLIENT_SSL = 1 << 11;
export const NONCE_BYTES = 20;
/**
 * The capability flags, max_packet_size, the collation and the filler. Sent on their own, these bytes are an
 * SSLRequest.
 */
export const SSL_REQUEST_BYTES = 32;

const PROTOCOL_VERSION = 10;
const CONNECT_WITH_DB = 1 << 3;
const PROTOCOL_41 = 1 << 9;
const CONNECT_ATTRIBUTES = 1 << 20;
const PLUGIN_AUTH_LENENC_CLIENT_DATA = 1 << 21;
const HANDLES_EXPIRED_PASSWORDS = 1 << 22;
const DEPRECATE_EOF = 1 << 24;
const QUERY_ATTRIBUTES = 1 << 27;
const SESSION_TRACK = 1 << 23;
/** CLIENT_SECURE_CONNECTION and CLIENT_PLUGIN_AUTH. */
const PLUGIN_AUTH_FLAGS = (1 << 15) | (1 << 19);
/**
 * CLIENT_COMPRESS, CLIENT_OPTIONAL_RESULTSET_METADATA and CLIENT_ZSTD_COMPRESSION_ALGORITHM. The connector cannot parse
 * a session that uses one of them.
 */
const UNSUPPORTED_FLAGS = (1 << 5) | (1 << 25) | (1 << 26);
/**
 * This capability (MARIADB_CLIENT_CACHE_METADATA) is not offered to clients. With it, the server omits column
 * definitions that it has sent before, and the next server would not know which ones the client has seen.
 */
const CACHE_METADATA = 1 << 4;

export interface Greeting {
  payload: Buffer;
  isMariadb: boolean;
  connectionId: number;
  flags: number;
  /** MariaDB's extended capability flags. */
  extendedFlags: number;
  nonce: Buffer;
}

export interface HandshakeResponse {
  payload: Buffer;
  flags: number;
  /** Whether the connector can parse the session's packets under these capability flags. */
  isReadable: boolean;
  user: Buffer;
  proof: Buffer;
  database: Buffer;
  /** The name of the authentication plugin, or empty if the client sends none. */
  plugin: string;
  /** The bytes after the plugin name, which hold the connection attributes. */
  rest: Buffer;
}

/** What the connector logs in with. For mysql_native_password, the SHA-1 of the password is enough. */
export type LoginSecret = { password: Buffer } | { sha1: Buffer };

/** A client's auth response, with the plugin and the server's nonce (scramble) that it was computed for. */
export interface AuthResponse {
  plugin: string;
  nonce: Buffer;
  bytes: Buffer;
}

/** Returns null if the payload is not a Handshake V10, for example if it is an ERR packet. */
export function parseGreeting(payload: Buffer): Greeting | null {
  const at = findStringEnd(payload, 1);
  if (payload[0] !== PROTOCOL_VERSION || payload.length < at + 43) return null;
  return {
    payload,
    isMariadb: isMariadbGreeting(payload),
    connectionId: readInt(payload, at, 4),
    flags: readInt(payload, at + 13, 2) | (readInt(payload, at + 18, 2) << 16),
    extendedFlags: readInt(payload, at + 27, 4),
    nonce: Buffer.concat([payload.subarray(at + 4, at + 12), payload.subarray(at + 31, at + 43)]),
  };
}

/**
 * Builds the greeting that the client gets: the server's own, with this connection id and these capability flags, and
 * without metadata caching.
 */
export function buildClientGreeting({ payload, extendedFlags }: Greeting, connectionId: number, flags: number): Buffer {
  const [shown, at] = [Buffer.from(payload), findStringEnd(payload, 1)];
  shown.writeUInt32LE(connectionId, at);
  shown.writeUInt16LE(flags & 0xff_ff, at + 13);
  shown.writeUInt16LE(flags >>> 16, at + 18);
  shown.writeInt32LE(extendedFlags & ~CACHE_METADATA, at + 27);
  return shown;
}

/** Parses a HandshakeResponse41. A client that has sent an SSLRequest sends it after the TLS handshake. */
export function parseHandshakeResponse(payload: Buffer): HandshakeResponse {
  const flags = readInt(payload, 0, 4);
  if ((flags & PROTOCOL_41) === 0 || payload.length <= SSL_REQUEST_BYTES)
    throw new Error("the client does not speak the protocol of MySQL 4.1 or later");
  const userEnd = findStringEnd(payload, SSL_REQUEST_BYTES);
  const proof =
    flags & PLUGIN_AUTH_LENENC_CLIENT_DATA
      ? readLengthEncoded(payload, userEnd)
      : { value: readInt(payload, userEnd, 1), end: userEnd + 1 };
  const proofEnd = Math.min(proof.end + proof.value, payload.length);
  const databaseEnd = flags & CONNECT_WITH_DB ? findStringEnd(payload, proofEnd) : proofEnd;
  const pluginEnd = findStringEnd(payload, databaseEnd);
  const hasPlugin = (flags & PLUGIN_AUTH_FLAGS) === PLUGIN_AUTH_FLAGS && proofEnd < payload.length;
  return {
    payload,
    flags,
    isReadable: hasPlugin && (flags & UNSUPPORTED_FLAGS) === 0 && (readInt(payload, 28, 4) & CACHE_METADATA) === 0,
    user: payload.subarray(SSL_REQUEST_BYTES, userEnd - 1),
    proof: payload.subarray(proof.end, proofEnd),
    database: payload.subarray(proofEnd, databaseEnd - 1),
    plugin: hasPlugin ? payload.toString("latin1", databaseEnd, pluginEnd - 1) : "",
    rest: payload.subarray(pluginEnd),
  };
}

/** Returns the attributes `_client_name` and `_client_version`, such as `pymysql 1.1.0`. */
export function readDriverName({ flags, rest }: HandshakeResponse): string {
  const attributes = new Map<string, string>();
  let at = flags & CONNECT_ATTRIBUTES ? readLengthEncoded(rest, 0).end : rest.length;
  const next = (): string => {
    const { value, end } = readLengthEncoded(rest, at);
    at = end + value;
    return rest.toString("latin1", end, Math.min(at, end + 64));
  };
  // A driver sends its own attributes first, so the search can stop early.
  for (let count = 0; count < 32 && at < rest.length; count += 1) attributes.set(next(), next());
  return `${attributes.get("_client_name") ?? ""} ${attributes.get("_client_version") ?? ""}`;
}

/** Rebuilds the client's HandshakeResponse with another plugin and auth response. */
export function buildHandshakeResponse(
  { payload, flags, user, database, rest }: HandshakeResponse,
  plugin: string,
  proof: Buffer,
): Buffer {
  const head = Buffer.from(payload.subarray(0, SSL_REQUEST_BYTES));
  head.writeInt32LE(flags, 0);
  const databaseField = flags & CONNECT_WITH_DB ? [database, Buffer.of(0)] : [];
  return Buffer.concat([
    head,
    user,
    Buffer.of(0, proof.length),
    proof,
    ...databaseField,
    Buffer.from(`${plugin}\0`),
    rest,
  ]);
}

/**
 * Builds the HandshakeResponse for the session's next server. It names no database, because the session may have
 * changed to another. It also clears CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS, so that the server refuses a password that
 * has expired since the login.
 */
export function buildReloginResponse(hello: HandshakeResponse, plugin: string, proof: Buffer): Buffer {
  return buildHandshakeResponse(
    { ...hello, flags: hello.flags & ~(CONNECT_WITH_DB | HANDLES_EXPIRED_PASSWORDS) },
    plugin,
    proof,
  );
}

export function negotiateDialect(greeting: Greeting, hello: HandshakeResponse): ProtocolDialect {
  const agreed = greeting.flags & hello.flags;
  const { isMariadb } = greeting;
  return { isMariadb, hasEof: (agreed & DEPRECATE_EOF) === 0, hasAttributes: (agreed & QUERY_ATTRIBUTES) !== 0 };
}

/** Whether two servers would use the same packet formats with this client. */
export function useSamePacketFormat(one: Greeting, other: Greeting, { flags, payload }: HandshakeResponse): boolean {
  const differing = (one.flags ^ other.flags) & flags & (DEPRECATE_EOF | QUERY_ATTRIBUTES | SESSION_TRACK);
  const extended = (one.extendedFlags ^ other.extendedFlags) & readInt(payload, 28, 4);
  return one.isMariadb === other.isMariadb && differing === 0 && extended === 0;
}

/**
 * Replaces the plugin name in a COM_CHANGE_USER so that the server sends an AuthSwitchRequest. After a move this is
 * needed, because the client computes its auth response from the nonce of its first server.
 */
export function forceAuthSwitch(request: Buffer): Buffer {
  const userEnd = findStringEnd(request, 1);
  // Skip the auth response, the database and the collation.
  const pluginAt = findStringEnd(request, userEnd + 1 + readInt(request, userEnd, 1)) + 2;
  if (pluginAt >= request.length) return request;
  const rest = request.subarray(findStringEnd(request, pluginAt));
  return Buffer.concat([request.subarray(0, pluginAt), Buffer.from(`${UNKNOWN_PLUGIN}\0`), rest]);
}

export function hashParts(algorithm: "sha1" | "sha256", ...parts: Buffer[]): Buffer {
  return createHash(algorithm).update(Buffer.concat(parts)).digest();
}

export function computeAuthResponse(plugin: string, secret: LoginSecret, nonce: Buffer): Buffer {
  if (plugin === NATIVE_PASSWORD && "sha1" in secret)
    return xor(secret.sha1, hashParts("sha1", nonce, hashParts("sha1", secret.sha1)));
  if ("sha1" in secret || (plugin !== NATIVE_PASSWORD && plugin !== CACHING_SHA2))
    throw new Error("the server asks for another authentication method");
  if (secret.password.length === 0) return NOTHING;
  if (plugin === NATIVE_PASSWORD)
    return computeAuthResponse(plugin, { sha1: hashParts("sha1", secret.password) }, nonce);
  const once = hashParts("sha256", secret.password);
  return xor(once, hashParts("sha256", hashParts("sha256", once), nonce));
}

/** Whether the client's auth response was computed from this password. */
export function matchesPassword({ plugin, nonce, bytes }: AuthResponse, password: Buffer): boolean {
  if (plugin !== NATIVE_PASSWORD && plugin !== CACHING_SHA2) return false;
  // Oracle's clients send a single zero byte for an empty password.
  if (password.length === 0) return bytes.length === 0 || bytes.equals(Buffer.of(0));
  const expected = computeAuthResponse(plugin, { password }, nonce);
  return bytes.length === expected.length && timingSafeEqual(bytes, expected);
}

/** Repeats `mask` as often as needed. */
export function xor(bytes: Buffer, mask: Buffer): Buffer {
  return Buffer.from(bytes.map((byte, at) => byte ^ (mask[at % mask.length] ?? 0)));
}
