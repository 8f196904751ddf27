/**
 * MariaDB shows an account the hash of its own password. With that, a proof of mysql_native_password yields what the next login needs,
 * so no client has to be asked. And the connector can vouch for its certificate as the server does.
 */
import type { X509Certificate } from "node:crypto";
import { NOTHING } from "../../bytes.ts";
import { hashOf, NATIVE, type Proof, xor } from "./handshake.ts";
import { lengthAt } from "./packets.ts";
import type { Questions } from "./questions.ts";

const MAX_ACCOUNTS = 1_000;
/** Begins the text of an OK packet that vouches for a certificate. */
const VOUCHER = 0x01;

/** One for each connector. Spec: TLS-3 */
export class StoredHashes {
  /** By user, so that only an account's first login costs a statement. A hash counts only for a proof that fits it. */
  readonly #hashes = new Map<string, Buffer>();

  /** The SHA-1 of the password of an accepted proof; null if it cannot be had. `questions`: of its session, if that can be asked. */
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

/** What the server stores of a password of ed25519 or PARSEC, as clients compute it; null for other methods. */
export async function publicKeyOf(plugin: string, questions: Questions): Promise<Buffer | null> {
  if (plugin !== "client_ed25519" && plugin !== "parsec") return null;
  const pattern = plugin === "parsec" ? /parsec USING 'P(\d):([\w+/]+):([\w+/]+)'/ : /ed25519 USING '()()([\w+/]+)'/;
  const [, rounds, salt = "", key] = pattern.exec(await ownAccount(questions)) ?? [];
  if (key === undefined) return null;
  const head = rounds ? Buffer.of("P".charCodeAt(0), Number(rounds)) : NOTHING;
  return Buffer.concat([head, Buffer.from(salt, "base64"), Buffer.from(key, "base64")]);
}

/** Empty if the server refuses, as it does when the password has expired. */
async function ownAccount(questions: Questions): Promise<string> {
  // The second statement leaves ROW_COUNT() as a login does.
  const [reply] = await questions.attempt(["SHOW CREATE USER", "DO 0"]);
  return reply?.rows[0]?.[0] ?? "";
}

/** From 11.4 on, a client accepts a certificate that it cannot verify if the login ends with this proof that its sender knows `stored`. */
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

/** The OK packet of a login with this voucher, or with none. The server's own is for a certificate that the client has not seen. */
export function withVoucher(ok: Buffer, voucher: Buffer = NOTHING): Buffer {
  // Behind the rows, the last id, the status and the warnings.
  const at = lengthAt(ok, lengthAt(ok, 1).end).end + 4;
  const text = lengthAt(ok, at);
  if (voucher.length === 0 && (text.value === 0 || ok[text.end] !== VOUCHER)) return ok;
  const rest = ok.subarray(text.end + text.value);
  const hasMore = voucher.length + rest.length > 0;
  return Buffer.concat([ok.subarray(0, at), ...(hasMore ? [Buffer.of(voucher.length), voucher, rest] : [])]);
}
