/**
 * Uses the password hash that MariaDB shows to its own account in SHOW CREATE USER. Together with a
 * mysql_native_password auth response, the hash yields the SHA-1 that the next login needs, so the client does not have
 * to be asked. It also lets the connector prove its TLS certificate to the client, as the server does.
 */
import type { X509Certificate } from "node:crypto";
import { NOTHING } from "../../bytes.ts";
import { hashOf, NATIVE, type Proof, xor } from "./handshake.ts";
import { lengthAt } from "./packets.ts";
import type { Questions } from "./questions.ts";

const MAX_ACCOUNTS = 1_000;
/** The first byte of the info field in an OK packet that carries a certificate proof. */
const VOUCHER = 0x01;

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
  async sha1Of(user: Buffer, proof: Proof, questions: Questions | null): Promise<Buffer | null> {
    if (proof.plugin !== NATIVE) return null;
    const name = user.toString("latin1", 0, 512);
    const sha1By = (hash: Buffer): Buffer => xor(proof.bytes, hashOf("sha1", proof.nonce, hash));
    const fits = (hash: Buffer): boolean => hashOf("sha1", sha1By(hash)).equals(hash);
    const known = this.#hashes.get(name);
    if (known && fits(known)) return sha1By(known);
    const found = questions ? (await ownAccount(questions)).matchAll(/'\*([\dA-F]{40})'/gi) : [];
    const hash = [...found].map(([, digits = ""]) => Buffer.from(digits, "hex")).find(fits);
    if (!hash) return null;
    if (this.#hashes.size >= MAX_ACCOUNTS) this.#hashes.clear();
    this.#hashes.set(name, hash);
    return sha1By(hash);
  }
}

/**
 * Returns what the server stores for an ed25519 or PARSEC password, in the form in which clients compute it. Returns
 * null for other plugins.
 */
export async function publicKeyOf(plugin: string, questions: Questions): Promise<Buffer | null> {
  if (plugin !== "client_ed25519" && plugin !== "parsec") return null;
  const pattern = plugin === "parsec" ? /parsec USING 'P(\d):([\w+/]+):([\w+/]+)'/ : /ed25519 USING '()()([\w+/]+)'/;
  const [, rounds, salt = "", key] = pattern.exec(await ownAccount(questions)) ?? [];
  if (key === undefined) return null;
  const head = rounds ? Buffer.of("P".charCodeAt(0), Number(rounds)) : NOTHING;
  return Buffer.concat([head, Buffer.from(salt, "base64"), Buffer.from(key, "base64")]);
}

/** Returns an empty string if the server refuses the statement, as it does when the password has expired. */
async function ownAccount(questions: Questions): Promise<string> {
  // `DO 0` resets ROW_COUNT() to the value that it has after a login.
  const [reply] = await questions.attempt(["SHOW CREATE USER", "DO 0"]);
  return reply?.rows[0]?.[0] ?? "";
}

/**
 * Returns a function that computes the certificate proof: a SHA-256 of `stored`, the nonce and the certificate's
 * fingerprint. Since MariaDB 11.4, a client accepts a certificate that it cannot verify if the login's OK packet has
 * this proof.
 */
export function vouchers(login: {
  user: Buffer;
  nonce: Buffer;
  stored: Buffer | null;
  certificate: X509Certificate | undefined;
}): (user: Buffer, newNonce: Buffer | null) => Buffer | undefined {
  const { stored, certificate } = login;
  return (user, newNonce) => {
    if (!stored || !certificate || !user.equals(login.user)) return undefined;
    const digest = hashOf("sha256", stored, newNonce ?? login.nonce, hashOf("sha256", certificate.raw));
    return Buffer.concat([Buffer.of(VOUCHER), Buffer.from(digest.toString("hex").toUpperCase())]);
  };
}

/**
 * Replaces the certificate proof in a login's OK packet, or removes it. The server's own proof is for a certificate
 * that the client has not seen.
 */
export function withVoucher(ok: Buffer, voucher: Buffer = NOTHING): Buffer {
  // The info field follows affected_rows, last_insert_id, the status flags and the warning count.
  const at = lengthAt(ok, lengthAt(ok, 1).end).end + 4;
  const text = lengthAt(ok, at);
  if (voucher.length === 0 && (text.value === 0 || ok[text.end] !== VOUCHER)) return ok;
  const rest = ok.subarray(text.end + text.value);
  const hasMore = voucher.length + rest.length > 0;
  return Buffer.concat([ok.subarray(0, at), ...(hasMore ? [Buffer.of(voucher.length), voucher, rest] : [])]);
}
