/** The server's greeting, the client's answer to it, and the proofs of a password. */
import { createHash } from "node:crypto";
import { NOTHING } from "../../bytes.ts";
import { type Dialect, endOfText, intAt, lengthAt } from "./packets.ts";

export const NATIVE = "mysql_native_password";
export const CACHING_SHA2 = "caching_sha2_password";
export const CLIENT_SSL = 1 << 11;
export const NONCE_BYTES = 20;
/** The flags, the largest packet, the collation and a filler. By themselves they ask for TLS. */
export const HELLO_HEAD_BYTES = 32;

const PROTOCOL_VERSION = 10;
const CONNECT_WITH_DB = 1 << 3;
const LONG_PROOF = 1 << 21;
const DEPRECATE_EOF = 1 << 24;
const QUERY_ATTRIBUTES = 1 << 27;
const SESSION_TRACK = 1 << 23;
/** PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH. */
const NEEDED = (1 << 9) | (1 << 15) | (1 << 19);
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
  user: Buffer;
  proof: Buffer;
  database: string;
  plugin: string;
  /** The attributes of the connection. */
  rest: Buffer;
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

/** The greeting for the client. */
export function shownGreeting({ payload, extendedFlags }: Greeting, connectionId: number): Buffer {
  const [shown, at] = [Buffer.from(payload), endOfText(payload, 1)];
  shown.writeUInt32LE(connectionId, at);
  shown.writeInt32LE(extendedFlags & ~CACHE_METADATA, at + 27);
  return shown;
}

/** The client's answer to the greeting, or why its session cannot be followed. */
export function helloIn(payload: Buffer): Hello | "client-tls" | "not-supported" {
  const flags = intAt(payload, 0, 4);
  if ((flags & CLIENT_SSL) !== 0) return "client-tls";
  const isReadable = (flags & UNREADABLE) === 0 && (intAt(payload, 28, 4) & CACHE_METADATA) === 0;
  if (!isReadable || (flags & NEEDED) !== NEEDED) return "not-supported";
  const userEnd = endOfText(payload, HELLO_HEAD_BYTES);
  const proof =
    flags & LONG_PROOF ? lengthAt(payload, userEnd) : { value: intAt(payload, userEnd, 1), end: userEnd + 1 };
  const proofEnd = proof.end + proof.value;
  if (proofEnd >= payload.length) return "not-supported";
  const databaseEnd = flags & CONNECT_WITH_DB ? endOfText(payload, proofEnd) : proofEnd;
  const pluginEnd = endOfText(payload, databaseEnd);
  return {
    payload,
    flags,
    user: payload.subarray(HELLO_HEAD_BYTES, userEnd - 1),
    proof: payload.subarray(proof.end, proofEnd),
    database: payload.toString("utf8", proofEnd, databaseEnd - 1),
    plugin: payload.toString("latin1", databaseEnd, pluginEnd - 1),
    rest: payload.subarray(pluginEnd),
  };
}

/** The same client's answer to another greeting. It names no database: the session may have left its first one. */
export function helloAgain({ payload, flags, user, rest }: Hello, plugin: string, proof: Buffer): Buffer {
  const head = Buffer.from(payload.subarray(0, HELLO_HEAD_BYTES));
  head.writeInt32LE(flags & ~CONNECT_WITH_DB, 0);
  return Buffer.concat([head, user, Buffer.of(0, proof.length), proof, Buffer.from(`${plugin}\0`), rest]);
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

/**
 * A COM_CHANGE_USER proves its password with the nonce of the client's first server. Under the name of a method that no account has, it
 * makes the server ask again, with its own.
 */
export function withoutProof(request: Buffer): Buffer {
  const userEnd = endOfText(request, 1);
  // The proof, the database and the collation.
  const pluginAt = endOfText(request, userEnd + 1 + intAt(request, userEnd, 1)) + 2;
  if (pluginAt >= request.length) return request;
  const rest = request.subarray(endOfText(request, pluginAt));
  return Buffer.concat([request.subarray(0, pluginAt), Buffer.from("ask_again\0"), rest]);
}

export function proofOf(plugin: string, password: string, nonce: Buffer): Buffer {
  if (plugin !== NATIVE && plugin !== CACHING_SHA2)
    throw new Error("the server asks for another authentication method");
  if (password === "") return NOTHING;
  const hash = (...parts: Buffer[]): Buffer =>
    createHash(plugin === NATIVE ? "sha1" : "sha256")
      .update(Buffer.concat(parts))
      .digest();
  const once = hash(Buffer.from(password));
  return xor(once, plugin === NATIVE ? hash(nonce, hash(once)) : hash(hash(once), nonce));
}

/** Repeats `mask` as often as needed. */
export function xor(bytes: Buffer, mask: Buffer): Buffer {
  return Buffer.from(bytes.map((byte, at) => byte ^ (mask[at % mask.length] ?? 0)));
}
