/** Asks a client of MariaDB or MySQL for its password itself. */
import { KeyObject, webcrypto } from "node:crypto";
import { CACHING_SHA2, driverIn, type Hello, type Proof, xor } from "./handshake.ts";
import { keyRequestOf, MAX_LOGIN_BYTES, type Method, MORE_DATA } from "./login.ts";
import { EOF, type Stream, type Wire } from "./packets.ts";

/** Switches to the method `dialog`, with its last question, which is for a password. */
const DIALOG = Buffer.concat([Buffer.of(EOF), Buffer.from("dialog\0\x05Password: ")]);
const RSA = { name: "RSA-OAEP", hash: "SHA-1", modulusLength: 2_048, publicExponent: Uint8Array.of(1, 0, 1) };
const RSA_BYTES = RSA.modulusLength / 8;
const MAX_REFUSALS = 1_000;

/**
 * `exchange`: caching_sha2_password's full exchange. `dialog`: a switch to that method. `late-dialog`: the same, for a driver that
 * first wants its present method to end.
 */
export type Way = "exchange" | "dialog" | "late-dialog";

/**
 * What drivers allow without TLS and without a setting. Their later versions refuse it, or are not known. MariaDB's C library is
 * missing because its methods are files that may not be installed.
 */
const DRIVERS: [RegExp, Way][] = [
  [/^(?:mysqlnd|Go-MySQL-Driver) /, "exchange"],
  [/^Node-MySQL-2 3\.(?:1?\d|2[0-5])\./, "exchange"],
  [/^pymysql 1\.[0-2]\./, "dialog"],
  [/^MariaDB Connector\/J (?:2\.7\.(?:\d|1[0-2])|3\.[0-2]\.\d+|3\.3\.[0-3]|3\.4\.[01]|3\.5\.[0-7])$/, "late-dialog"],
];

/** `sealed`: under a key that the client has by itself, which is the server's. */
export type Told = { password: Buffer } | { sealed: Buffer };

/** One for each connector. Spec: TLS-3 */
export class Asking {
  /** Accounts and drivers whose client has hung up when it was asked: a setting of its own forbids what its driver allows. */
  readonly #refusals = new Set<string>();
  #keys: Promise<webcrypto.CryptoKeyPair> | undefined;
  /** Strangers get one of the threads that the agent also needs for its files. */
  #decryption: Promise<unknown> = Promise.resolve();

  /** How a client that has sent `proof` can be asked; null if it might refuse. `hasSwitched`: it has changed its method before. */
  wayOf(
    { channel }: Wire,
    { hello, proof, hasSwitched }: { hello: Hello; proof: Proof; hasSwitched: boolean },
  ): Way | null {
    const isCaching = proof.plugin === CACHING_SHA2;
    if (isCaching && channel.isEncrypted) return "exchange";
    const driver = driverIn(hello);
    const way = DRIVERS.find(([known]) => known.test(driver))?.[1] ?? null;
    if (way === "exchange") return isCaching ? way : null;
    if (!channel.isEncrypted && !channel.isLocal) return null;
    return this.#refusals.has(refusalOf(hello)) || (way === "dialog" && hasSwitched) ? null : way;
  }

  async byDialog(client: Wire, hello: Hello): Promise<Told> {
    await client.write(DIALOG);
    try {
      const reply = await client.read(MAX_LOGIN_BYTES);
      // Some drivers say goodbye first.
      if (reply.at(-1) !== 0) throw new Error("the client refuses to send its password");
      return { password: reply.subarray(0, -1) };
    } catch (error) {
      if (this.#refusals.size < MAX_REFUSALS) this.#refusals.add(refusalOf(hello));
      throw error;
    }
  }

  /** Reads the password from a client that was asked for it by a method of SHA-256: inside TLS, or else under the connector's RSA key. */
  async readPassword(client: Wire<Stream>, { plugin, nonce }: Method): Promise<Told> {
    let reply = await client.read(MAX_LOGIN_BYTES);
    if (reply.equals(keyRequestOf(plugin))) {
      const key = KeyObject.from((await this.#ownKeys()).publicKey).export({ type: "spki", format: "pem" });
      await client.write(Buffer.concat([Buffer.of(MORE_DATA), Buffer.from(key)]));
      reply = await client.read(MAX_LOGIN_BYTES);
    } else if (client.channel.isEncrypted || reply.length < RSA_BYTES) return { password: withoutEnd(reply) };
    // Also where it has not asked: a driver may remember the key.
    const text = reply.length === RSA_BYTES && (await this.#decrypt(reply));
    return text ? { password: withoutEnd(xor(text, nonce)) } : { sealed: reply };
  }

  #ownKeys(): Promise<webcrypto.CryptoKeyPair> {
    return (this.#keys ??= webcrypto.subtle.generateKey(RSA, true, ["encrypt", "decrypt"]));
  }

  #decrypt(sealed: Buffer): Promise<Buffer | null> {
    const decrypted = this.#decryption
      .then(async () => webcrypto.subtle.decrypt(RSA, (await this.#ownKeys()).privateKey, Uint8Array.from(sealed)))
      .then(
        (text) => Buffer.from(text),
        () => null,
      );
    this.#decryption = decrypted.then(() => null);
    return decrypted;
  }
}

function refusalOf(hello: Hello): string {
  return `${hello.user.toString("latin1", 0, 256)}\0${driverIn(hello)}`;
}

function withoutEnd(text: Buffer): Buffer {
  return text.at(-1) === 0 ? text.subarray(0, -1) : text;
}
