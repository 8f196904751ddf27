/** The server's greeting, the client's answer to it, and the proofs of a password. */
import { createHash, timingSafeEqual } from "node:crypto";
import { NOTHING } from "../../bytes.ts";
import { type Dialect, endOfText, intAt, lengthAt } from "./packets.ts";

export const NATIVE = "mysql_native_password";
export const CACHING_SHA2 = "caching_sha2_password";
export const SHA256 = "sha256_password";
/** No account has this method, so the server asks again, with its own. */
export const ASK_AGAIN = "ask_again";
export const CLIENT_SSL = 1 << 11;
export const NONCE_BYTES = 20;
/** The flags, the largest packet, the collation and a filler. By themselves they ask for TLS. */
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
/** SECURE_CONNECTION and PLUGIN_AUTH. */
const NAMES_ITS_METHOD = (1 << 15) | (1 << 19);
/** COMPRESS, OPTIONAL_RESULTSET_METADATA and ZSTD. */
const UNREADABLE = (1 << 5) | (1 << 25) | (1 << 26);
/** MariaDB leaves out columns that it has described before. The next server would not know which the client has seen. */
const CACHE_METADATA = 1 << 4;

export interface Greeting {
  payload: Buffer;
  isMariadb: boolean;
  connectionId: number;
  flags: number;
  /** MariaDB's own. */
  extendedFlags: number;
  nonce: Buffer;
}

export interface Hello {
  payload: Buffer;
  flags: number;
  /** Whether the connector can follow its session. */
  isReadable: boolean;
  user: Buffer;
  proof: Buffer;
  database: Buffer;
  /** Empty if the client names none. */
  plugin: string;
  /** The attributes of the connection. */
  rest: Buffer;
}

/** What the connector logs in with. mysql_native_password needs only the password's SHA-1. */
export type Secret = { password: Buffer } | { sha1: Buffer };

/** A client's answer to a server's nonce. */
export interface Proof {
  plugin: string;
  nonce: Buffer;
  bytes: Buffer;
}

/** Null for anything else, such as an error. */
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

/** The greeting for the client, which offers `flags`. */
export function shownGreeting({ payload, extendedFlags }: Greeting, connectionId: number, flags: number): Buffer {
  const [shown, at] = [Buffer.from(payload), endOfText(payload, 1)];
  shown.writeUInt32LE(connectionId, at);
  shown.writeUInt16LE(flags & 0xff_ff, at + 13);
  shown.writeUInt16LE(flags >>> 16, at + 18);
  shown.writeInt32LE(extendedFlags & ~CACHE_METADATA, at + 27);
  return shown;
}

/** The client's answer to the greeting, behind TLS if it has asked for that. */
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

/** How a driver names itself, such as `pymysql 1.1.0`. */
export function driverIn({ flags, rest }: Hello): string {
  const attributes = new Map<string, string>();
  let at = flags & CONNECT_ATTRIBUTES ? lengthAt(rest, 0).end : rest.length;
  const next = (): string => {
    const { value, end } = lengthAt(rest, at);
    at = end + value;
    return rest.toString("latin1", end, Math.min(at, end + 64));
  };
  // A driver's own attributes come first.
  for (let count = 0; count < 32 && at < rest.length; count += 1) attributes.set(next(), next());
  return `${attributes.get("_client_name") ?? ""} ${attributes.get("_client_version") ?? ""}`;
}

/** The same client's answer with another proof. */
export function helloWith({ payload, flags, user, database, rest }: Hello, plugin: string, proof: Buffer): Buffer {
  const head = Buffer.from(payload.subarray(0, HELLO_HEAD_BYTES));
  head.writeInt32LE(flags, 0);
  const named = flags & CONNECT_WITH_DB ? [database, Buffer.of(0)] : [];
  return Buffer.concat([head, user, Buffer.of(0, proof.length), proof, ...named, Buffer.from(`${plugin}\0`), rest]);
}

/**
 * For its session's next server. It names no database: the session may have left its first one. And a password that has expired
 * meanwhile is to be refused.
 */
export function helloAgain(hello: Hello, plugin: string, proof: Buffer): Buffer {
  return helloWith({ ...hello, flags: hello.flags & ~(CONNECT_WITH_DB | HANDLES_EXPIRED_PASSWORDS) }, plugin, proof);
}

export function dialectOf(greeting: Greeting, hello: Hello): Dialect {
  const agreed = greeting.flags & hello.flags;
  const { isMariadb } = greeting;
  return { isMariadb, hasEof: (agreed & DEPRECATE_EOF) === 0, hasAttributes: (agreed & QUERY_ATTRIBUTES) !== 0 };
}

/** Whether two servers speak to this client in the same form. */
export function speakAlike(one: Greeting, other: Greeting, { flags, payload }: Hello): boolean {
  const differing = (one.flags ^ other.flags) & flags & (DEPRECATE_EOF | QUERY_ATTRIBUTES | SESSION_TRACK);
  const extended = (one.extendedFlags ^ other.extendedFlags) & intAt(payload, 28, 4);
  return one.isMariadb === other.isMariadb && differing === 0 && extended === 0;
}

/** A COM_CHANGE_USER proves its password with the nonce of the client's first server, so the present one must ask again. */
export function withoutProof(request: Buffer): Buffer {
  const userEnd = endOfText(request, 1);
  // The proof, the database and the collation.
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

/** Whether a client has proved this password. */
export function proves({ plugin, nonce, bytes }: Proof, password: Buffer): boolean {
  if (plugin !== NATIVE && plugin !== CACHING_SHA2) return false;
  // Oracle's clients send a zero byte for no password.
  if (password.length === 0) return bytes.length === 0 || bytes.equals(Buffer.of(0));
  const expected = proofOf(plugin, { password }, nonce);
  return bytes.length === expected.length && timingSafeEqual(bytes, expected);
}

/** Repeats `mask` as often as needed. */
export function xor(bytes: Buffer, mask: Buffer): Buffer {
  return Buffer.from(bytes.map((byte, at) => byte ^ (mask[at % mask.length] ?? 0)));
}
