/**
 * Parses and builds the server's greeting (Handshake V10) and the client's HandshakeResponse41, which the code calls
 * `hello`. It also computes the auth response, or `proof`, with which a client shows that it knows a password.
 */
import { createHash, timingSafeEqual } from "node:crypto";
import { NOTHING } from "../../bytes.ts";
import { type Dialect, endOfText, intAt, lengthAt } from "./packets.ts";

export const NATIVE = "mysql_native_password";
export const CACHING_SHA2 = "caching_sha2_password";
export const SHA256 = "sha256_password";
/** No account uses this plugin name, so the server replies with an AuthSwitchRequest for the account's real plugin. */
export const ASK_AGAIN = "ask_again";
export const CLIENT_SSL = 1 << 11;
export const NONCE_BYTES = 20;
/**
 * The capability flags, max_packet_size, the collation and the filler. Sent on their own, these bytes are an
 * SSLRequest.
 */
export const HELLO_HEAD_BYTES = 32;

const PROTOCOL_VERSION = 10;
const CONNECT_WITH_DB = 1 << 3;
const PROTOCOL_41 = 1 << 9;
const CONNECT_ATTRIBUTES = 1 << 20;
const LONG_PROOF = 1 << 21;
const HANDLES_EXPIRED_PASSWORDS = 1 << 22;
const DEPRECATE_EOF = 1 << 24;
const QUERY_ATTRIBUTES = 1 << 27;
const SESSION_TRACK = 1 << 23;
/** CLIENT_SECURE_CONNECTION and CLIENT_PLUGIN_AUTH. */
const NAMES_ITS_METHOD = (1 << 15) | (1 << 19);
/**
 * CLIENT_COMPRESS, CLIENT_OPTIONAL_RESULTSET_METADATA and CLIENT_ZSTD_COMPRESSION_ALGORITHM. The connector cannot parse
 * a session that uses one of them.
 */
const UNREADABLE = (1 << 5) | (1 << 25) | (1 << 26);
/**
 * With MARIADB_CLIENT_CACHE_METADATA, the server omits column definitions that it has sent before. The next server
 * would not know which ones the client has seen.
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

export interface Hello {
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
export type Secret = { password: Buffer } | { sha1: Buffer };

/** A client's auth response, with the plugin and the server's nonce (scramble) that it was computed for. */
export interface Proof {
  plugin: string;
  nonce: Buffer;
  bytes: Buffer;
}

/** Returns null if the payload is not a Handshake V10, for example if it is an ERR packet. */
export function greetingIn(payload: Buffer): Greeting | null {
  const at = endOfText(payload, 1);
  if (payload[0] !== PROTOCOL_VERSION || payload.length < at + 43) return null;
  return {
    payload,
    isMariadb: payload.subarray(0, at).includes("MariaDB") || (intAt(payload, at + 13, 1) & 1) === 0,
    connectionId: intAt(payload, at, 4),
    flags: intAt(payload, at + 13, 2) | (intAt(payload, at + 18, 2) << 16),
    extendedFlags: intAt(payload, at + 27, 4),
    nonce: Buffer.concat([payload.subarray(at + 4, at + 12), payload.subarray(at + 31, at + 43)]),
  };
}

/**
 * Builds the greeting that the client gets: the server's own, with this connection id and these capability flags, and
 * without metadata caching.
 */
export function shownGreeting({ payload, extendedFlags }: Greeting, connectionId: number, flags: number): Buffer {
  const [shown, at] = [Buffer.from(payload), endOfText(payload, 1)];
  shown.writeUInt32LE(connectionId, at);
  shown.writeUInt16LE(flags & 0xff_ff, at + 13);
  shown.writeUInt16LE(flags >>> 16, at + 18);
  shown.writeInt32LE(extendedFlags & ~CACHE_METADATA, at + 27);
  return shown;
}

/** Parses a HandshakeResponse41. A client that has sent an SSLRequest sends it after the TLS handshake. */
export function helloIn(payload: Buffer): Hello {
  const flags = intAt(payload, 0, 4);
  if ((flags & PROTOCOL_41) === 0 || payload.length <= HELLO_HEAD_BYTES)
    throw new Error("the client does not speak the protocol of MySQL 4.1 or later");
  const userEnd = endOfText(payload, HELLO_HEAD_BYTES);
  const proof =
    flags & LONG_PROOF ? lengthAt(payload, userEnd) : { value: intAt(payload, userEnd, 1), end: userEnd + 1 };
  const proofEnd = Math.min(proof.end + proof.value, payload.length);
  const databaseEnd = flags & CONNECT_WITH_DB ? endOfText(payload, proofEnd) : proofEnd;
  const pluginEnd = endOfText(payload, databaseEnd);
  const hasMethod = (flags & NAMES_ITS_METHOD) === NAMES_ITS_METHOD && proofEnd < payload.length;
  return {
    payload,
    flags,
    isReadable: hasMethod && (flags & UNREADABLE) === 0 && (intAt(payload, 28, 4) & CACHE_METADATA) === 0,
    user: payload.subarray(HELLO_HEAD_BYTES, userEnd - 1),
    proof: payload.subarray(proof.end, proofEnd),
    database: payload.subarray(proofEnd, databaseEnd - 1),
    plugin: hasMethod ? payload.toString("latin1", databaseEnd, pluginEnd - 1) : "",
    rest: payload.subarray(pluginEnd),
  };
}

/** Returns the attributes `_client_name` and `_client_version`, such as `pymysql 1.1.0`. */
export function driverIn({ flags, rest }: Hello): string {
  const attributes = new Map<string, string>();
  let at = flags & CONNECT_ATTRIBUTES ? lengthAt(rest, 0).end : rest.length;
  const next = (): string => {
    const { value, end } = lengthAt(rest, at);
    at = end + value;
    return rest.toString("latin1", end, Math.min(at, end + 64));
  };
  // A driver sends its own attributes first, so the search can stop early.
  for (let count = 0; count < 32 && at < rest.length; count += 1) attributes.set(next(), next());
  return `${attributes.get("_client_name") ?? ""} ${attributes.get("_client_version") ?? ""}`;
}

/** Rebuilds the client's HandshakeResponse with another plugin and auth response. */
export function helloWith({ payload, flags, user, database, rest }: Hello, plugin: string, proof: Buffer): Buffer {
  const head = Buffer.from(payload.subarray(0, HELLO_HEAD_BYTES));
  head.writeInt32LE(flags, 0);
  const named = flags & CONNECT_WITH_DB ? [database, Buffer.of(0)] : [];
  return Buffer.concat([head, user, Buffer.of(0, proof.length), proof, ...named, Buffer.from(`${plugin}\0`), rest]);
}

/**
 * Builds the HandshakeResponse for the session's next server. It names no database, because the session may have
 * changed to another. It also clears CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS, so that the server refuses a password that
 * has expired since the login.
 */
export function helloAgain(hello: Hello, plugin: string, proof: Buffer): Buffer {
  return helloWith({ ...hello, flags: hello.flags & ~(CONNECT_WITH_DB | HANDLES_EXPIRED_PASSWORDS) }, plugin, proof);
}

export function dialectOf(greeting: Greeting, hello: Hello): Dialect {
  const agreed = greeting.flags & hello.flags;
  const { isMariadb } = greeting;
  return { isMariadb, hasEof: (agreed & DEPRECATE_EOF) === 0, hasAttributes: (agreed & QUERY_ATTRIBUTES) !== 0 };
}

/** Whether two servers would use the same packet formats with this client. */
export function speakAlike(one: Greeting, other: Greeting, { flags, payload }: Hello): boolean {
  const differing = (one.flags ^ other.flags) & flags & (DEPRECATE_EOF | QUERY_ATTRIBUTES | SESSION_TRACK);
  const extended = (one.extendedFlags ^ other.extendedFlags) & intAt(payload, 28, 4);
  return one.isMariadb === other.isMariadb && differing === 0 && extended === 0;
}

/**
 * Replaces the plugin name in a COM_CHANGE_USER so that the server sends an AuthSwitchRequest. After a move this is
 * needed, because the client computes its auth response from the nonce of its first server.
 */
export function withoutProof(request: Buffer): Buffer {
  const userEnd = endOfText(request, 1);
  // Skip the auth response, the database and the collation.
  const pluginAt = endOfText(request, userEnd + 1 + intAt(request, userEnd, 1)) + 2;
  if (pluginAt >= request.length) return request;
  const rest = request.subarray(endOfText(request, pluginAt));
  return Buffer.concat([request.subarray(0, pluginAt), Buffer.from(`${ASK_AGAIN}\0`), rest]);
}

export function hashOf(algorithm: "sha1" | "sha256", ...parts: Buffer[]): Buffer {
  return createHash(algorithm).update(Buffer.concat(parts)).digest();
}

export function proofOf(plugin: string, secret: Secret, nonce: Buffer): Buffer {
  if (plugin === NATIVE && "sha1" in secret)
    return xor(secret.sha1, hashOf("sha1", nonce, hashOf("sha1", secret.sha1)));
  if ("sha1" in secret || (plugin !== NATIVE && plugin !== CACHING_SHA2))
    throw new Error("the server asks for another authentication method");
  if (secret.password.length === 0) return NOTHING;
  if (plugin === NATIVE) return proofOf(plugin, { sha1: hashOf("sha1", secret.password) }, nonce);
  const once = hashOf("sha256", secret.password);
  return xor(once, hashOf("sha256", hashOf("sha256", once), nonce));
}

/** Whether the client's auth response was computed from this password. */
export function proves({ plugin, nonce, bytes }: Proof, password: Buffer): boolean {
  if (plugin !== NATIVE && plugin !== CACHING_SHA2) return false;
  // Oracle's clients send a single zero byte for an empty password.
  if (password.length === 0) return bytes.length === 0 || bytes.equals(Buffer.of(0));
  const expected = proofOf(plugin, { password }, nonce);
  return bytes.length === expected.length && timingSafeEqual(bytes, expected);
}

/** Repeats `mask` as often as needed. */
export function xor(bytes: Buffer, mask: Buffer): Buffer {
  return Buffer.from(bytes.map((byte, at) => byte ^ (mask[at % mask.length] ?? 0)));
}
