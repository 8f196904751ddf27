/**
 * Asks a MariaDB or MySQL client for its cleartext password, which the connector needs to log in at the next server.
 */
import { KeyObject, webcrypto } from "node:crypto";
import { CACHING_SHA2, readDriverName, type HandshakeResponse, type AuthResponse, xor } from "./handshake.ts";
import { buildPublicKeyRequest, MAX_LOGIN_BYTES, type AuthMethod, AUTH_MORE_DATA } from "./login.ts";
import { EOF, type ByteStream, type PacketStream } from "./packets.ts";

/**
 * An AuthSwitchRequest to the `dialog` plugin. The byte 0x05 marks the prompt as a password and as the last question.
 */
const DIALOG_SWITCH_REQUEST = Buffer.concat([Buffer.of(EOF), Buffer.from("dialog\0\x05Password: ")]);
const RSA = { name: "RSA-OAEP", hash: "SHA-1", modulusLength: 2_048, publicExponent: Uint8Array.of(1, 0, 1) };
const RSA_BYTES = RSA.modulusLength / 8;
const MAX_REFUSALS = 1_000;

/**
 * How to ask. `exchange` is the full authentication of caching_sha2_password. `dialog` is an AuthSwitchRequest to that
 * plugin. `late-dialog` is the same, for drivers that need the current plugin's exchange to finish first.
 */
export type PromptMethod = "exchange" | "dialog" | "late-dialog";

/**
 * For each known driver, the way of asking that it accepts without TLS and with default settings. Later versions of
 * these drivers refuse it, or their behavior is unknown. MariaDB Connector/C is not listed, because its plugins are
 * separate files that may not be installed.
 */
const DRIVERS: [RegExp, PromptMethod][] = [
  [/^(?:mysqlnd|Go-MySQL-Driver) /, "exchange"],
  [/^Node-MySQL-2 3\.(?:1?\d|2[0-5])\./, "exchange"],
  [/^pymysql 1\.[0-2]\./, "dialog"],
  [/^MariaDB Connector\/J (?:2\.7\.(?:\d|1[0-2])|3\.[0-2]\.\d+|3\.3\.[0-3]|3\.4\.[01]|3\.5\.[0-7])$/, "late-dialog"],
];

/**
 * The client's password. It is `sealed` if the client encrypted it with its own copy of the server's RSA key, so that
 * the connector cannot read it.
 */
export type ClientPassword = { password: Buffer } | { sealed: Buffer };

/** Each connector has one instance. Spec: TLS-3 */
export class PasswordPrompter {
  /**
   * The pairs of user and driver whose client disconnected when it was asked. Such a client is configured to forbid
   * what its driver normally allows.
   */
  readonly #refusals = new Set<string>();
  #keys: Promise<webcrypto.CryptoKeyPair> | undefined;
  /**
   * Decryptions run one at a time, so that unauthenticated clients occupy only one thread of the pool that the agent
   * also needs for file I/O.
   */
  #decryption: Promise<unknown> = Promise.resolve();

  /**
   * Chooses how to ask a client that has sent `proof`. Returns null if the client might refuse. `hasSwitched` means
   * that it has already received an AuthSwitchRequest.
   */
  chooseMethod(
    { channel }: PacketStream,
    { hello, proof, hasSwitched }: { hello: HandshakeResponse; proof: AuthResponse; hasSwitched: boolean },
  ): PromptMethod | null {
    const isCaching = proof.plugin === CACHING_SHA2;
    if (isCaching && channel.isEncrypted) return "exchange";
    const driver = readDriverName(hello);
    const method = DRIVERS.find(([known]) => known.test(driver))?.[1] ?? null;
    if (method === "exchange") return isCaching ? method : null;
    if (!channel.isEncrypted && !channel.isLocal) return null;
    return this.#refusals.has(buildRefusalKey(hello)) || (method === "dialog" && hasSwitched) ? null : method;
  }

  async promptByDialog(client: PacketStream, hello: HandshakeResponse): Promise<ClientPassword> {
    await client.write(DIALOG_SWITCH_REQUEST);
    try {
      const reply = await client.read(MAX_LOGIN_BYTES);
      // A password ends with a zero byte. Some drivers that refuse send COM_QUIT instead before they disconnect.
      if (reply.at(-1) !== 0) throw new Error("the client refuses to send its password");
      return { password: reply.subarray(0, -1) };
    } catch (error) {
      if (this.#refusals.size < MAX_REFUSALS) this.#refusals.add(buildRefusalKey(hello));
      throw error;
    }
  }

  /**
   * Reads the password that caching_sha2_password or sha256_password has requested. It arrives in cleartext over TLS,
   * or else encrypted with the connector's RSA key.
   */
  async readPassword(client: PacketStream<ByteStream>, { plugin, nonce }: AuthMethod): Promise<ClientPassword> {
    let reply = await client.read(MAX_LOGIN_BYTES);
    if (reply.equals(buildPublicKeyRequest(plugin))) {
      const key = KeyObject.from((await this.#ownKeys()).publicKey).export({ type: "spki", format: "pem" });
      await client.write(Buffer.concat([Buffer.of(AUTH_MORE_DATA), Buffer.from(key)]));
      reply = await client.read(MAX_LOGIN_BYTES);
    } else if (client.channel.isEncrypted || reply.length < RSA_BYTES) return { password: stripTrailingZero(reply) };
    // Try to decrypt even if the client did not request the key, because a driver may have cached it.
    const text = reply.length === RSA_BYTES && (await this.#decrypt(reply));
    return text ? { password: stripTrailingZero(xor(text, nonce)) } : { sealed: reply };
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

function buildRefusalKey(hello: HandshakeResponse): string {
  return `${hello.user.toString("latin1", 0, 256)}\0${readDriverName(hello)}`;
}

function stripTrailingZero(text: Buffer): Buffer {
  return text.at(-1) === 0 ? text.subarray(0, -1) : text;
}
