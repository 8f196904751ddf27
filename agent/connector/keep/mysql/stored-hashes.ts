/**
 * Uses the password hash that MariaDB shows an account for itself in SHOW CREATE USER. Together with a
 * mysql_native_password auth response, the hash yields the SHA-1 that the next login needs, so the client does not have
 * to be asked for its password. The hash also lets the connector prove its TLS certificate to the client, as the server
 * does. Spec: TLS-3
 */
import type { X509Certificate } from "node:crypto";
import { NOTHING } from "../../bytes.ts";
import { hashParts, NATIVE_PASSWORD, type AuthResponse, xor } from "./handshake.ts";
import { readLengthEncoded } from "./packets.ts";
import type { MysqlQueries } from "./queries.ts";

const MAX_ACCOUNTS = 1_000;
/** The first byte of the info field in an OK packet that carries a certificate proof. */
const CERTIFICATE_PROOF_MARKER = 0x01;

/** Each connector has one instance. Spec: TLS-3 */
export class StoredHashes {
  /**
   * The hashes by user name, so that only an account's first login costs a query. A hash is used only if it matches the
   * auth response.
   */
  readonly #hashes = new Map<string, Buffer>();

  /**
   * Recovers the SHA-1 of the password from an accepted auth response, or returns null if that is not possible.
   * `queries` is null if the session cannot be queried.
   */
  async recoverSha1(user: Buffer, proof: AuthResponse, queries: MysqlQueries | null): Promise<Buffer | null> {
    if (proof.plugin !== NATIVE_PASSWORD) return null;
    const name = user.toString("latin1", 0, 512);
    const deriveSha1 = (hash: Buffer): Buffer => xor(proof.bytes, hashParts("sha1", proof.nonce, hash));
    const fits = (hash: Buffer): boolean => hashParts("sha1", deriveSha1(hash)).equals(hash);
    const known = this.#hashes.get(name);
    if (known && fits(known)) return deriveSha1(known);
    const found = queries ? (await showCreateUser(queries)).matchAll(/'\*([\dA-F]{40})'/gi) : [];
    const hash = [...found].map(([, digits = ""]) => Buffer.from(digits, "hex")).find(fits);
    if (!hash) return null;
    if (this.#hashes.size >= MAX_ACCOUNTS) this.#hashes.clear();
    this.#hashes.set(name, hash);
    return deriveSha1(hash);
  }
}

/**
 * Returns what the server stores for an ed25519 or PARSEC password, in the form in which clients compute it. Returns
 * null for other plugins.
 */
export async function queryPublicKey(plugin: string, queries: MysqlQueries): Promise<Buffer | null> {
  if (plugin !== "client_ed25519" && plugin !== "parsec") return null;
  const pattern = plugin === "parsec" ? /parsec USING 'P(\d):([\w+/]+):([\w+/]+)'/ : /ed25519 USING '()()([\w+/]+)'/;
  const [, rounds, salt = "", key] = pattern.exec(await showCreateUser(queries)) ?? [];
  if (key === undefined) return null;
  const head = rounds ? Buffer.of("P".charCodeAt(0), Number(rounds)) : NOTHING;
  return Buffer.concat([head, Buffer.from(salt, "base64"), Buffer.from(key, "base64")]);
}

/** Returns an empty string if the server refuses the statement, as it does when the password has expired. */
async function showCreateUser(queries: MysqlQueries): Promise<string> {
  // `DO 0` resets ROW_COUNT() to the value that it has after a login.
  const [result] = await queries.tryQuery(["SHOW CREATE USER", "DO 0"]);
  return result?.rows[0]?.[0] ?? "";
}

/**
 * Returns a function that computes the certificate proof: a SHA-256 of `stored`, the nonce and the certificate's
 * fingerprint. Since MariaDB 11.4, a client accepts a certificate that it cannot verify if the login's OK packet has
 * this proof.
 */
export function createCertificateProver(login: {
  user: Buffer;
  nonce: Buffer;
  stored: Buffer | null;
  certificate: X509Certificate | undefined;
}): (user: Buffer, newNonce: Buffer | null) => Buffer | undefined {
  const { stored, certificate } = login;
  return (user, newNonce) => {
    if (!stored || !certificate || !user.equals(login.user)) return undefined;
    const digest = hashParts("sha256", stored, newNonce ?? login.nonce, hashParts("sha256", certificate.raw));
    return Buffer.concat([Buffer.of(CERTIFICATE_PROOF_MARKER), Buffer.from(digest.toString("hex").toUpperCase())]);
  };
}

/**
 * Replaces the certificate proof in a login's OK packet, or removes it. The server's own proof is for a certificate
 * that the client has not seen.
 */
export function withCertificateProof(ok: Buffer, certificateProof: Buffer = NOTHING): Buffer {
  // The info field follows affected_rows, last_insert_id, the status flags and the warning count.
  const at = readLengthEncoded(ok, readLengthEncoded(ok, 1).end).end + 4;
  const text = readLengthEncoded(ok, at);
  if (certificateProof.length === 0 && (text.value === 0 || ok[text.end] !== CERTIFICATE_PROOF_MARKER)) return ok;
  const rest = ok.subarray(text.end + text.value);
  const hasMore = certificateProof.length + rest.length > 0;
  return Buffer.concat([
    ok.subarray(0, at),
    ...(hasMore ? [Buffer.of(certificateProof.length), certificateProof, rest] : []),
  ]);
}
