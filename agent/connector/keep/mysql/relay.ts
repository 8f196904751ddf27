/**
 * Relays a client's authentication to a MariaDB or MySQL server, which decides whether to accept it.
 * caching_sha2_password and sha256_password exchange different packets with and without TLS, so the connector
 * translates if only one side is encrypted.
 */
import { NOTHING } from "../../bytes.ts";
import { ERROR_PACKET } from "../../protocol/mysql-packets.ts";
import type { Asking, Told, Way } from "./asking.ts";
import {
  ASK_AGAIN,
  CACHING_SHA2,
  type Greeting,
  type Hello,
  helloWith,
  NATIVE,
  type Proof,
  proofOf,
  proves,
  SHA256,
} from "./handshake.ts";
import {
  MAX_LOGIN_BYTES,
  type Method,
  methodIn,
  PROOF_ACCEPTED,
  sendHello,
  tellPassword,
  WANTS_PASSWORD,
} from "./login.ts";
import { EOF, OK, type Wire } from "./packets.ts";

/** The header of AuthNextFactor, with which MySQL starts the next step of multi-factor authentication. */
const NEXT_FACTOR = 0x02;

export interface RelayOptions {
  client: Wire;
  server: Wire;
  greeting: Greeting;
  hello: Hello;
  /**
   * The account's password in `password_file`. It is sent to the server only after the client has proved that it has
   * the same one.
   */
  filed: Buffer | null;
  /** Whether the connector may ask the client for its cleartext password even if the server does not. */
  mayAsk: boolean;
  asking: Asking;
}

/** Spec: TLS-3 */
export class Relay {
  /** The client's latest auth response. */
  proof: Proof;
  readonly #options: RelayOptions;
  /** The password that the client sent or proved, and that was submitted to the server. */
  #judged: Buffer | null = null;
  #hasSwitched = false;
  /** The client is still waiting for fast_auth_success in reply to its caching_sha2_password auth response. */
  #owesAcceptance = false;
  #hasFactors = false;

  constructor(options: RelayOptions) {
    const { hello, greeting } = options;
    this.#options = options;
    this.proof = { plugin: hello.plugin, nonce: greeting.nonce, bytes: hello.proof };
  }

  /** Whether the connector could repeat this login if it had the password. */
  get isRepeatable(): boolean {
    return !this.#hasFactors && [NATIVE, CACHING_SHA2, SHA256].includes(this.proof.plugin);
  }

  /** The client's password, if it is known. */
  get password(): Buffer | null {
    const guesses = [this.#options.filed ?? NOTHING, NOTHING];
    return this.#judged ?? guesses.find((guess) => proves(this.proof, guess)) ?? null;
  }

  /**
   * Relays the exchange and resolves with the server's final OK or ERR packet, which has not been sent to the client
   * yet.
   */
  async untilVerdict(): Promise<Buffer> {
    const { client, server, greeting, hello } = this.#options;
    // With sha256_password, the auth response is the password or a request for the RSA key. Force an AuthSwitchRequest
    // instead, because only the server knows whether the account uses that plugin.
    await sendHello(server, greeting, hello.plugin === SHA256 ? helloWith(hello, ASK_AGAIN, NOTHING) : hello.payload);
    // If the connector handles TLS on neither side, client and server can use the server's own RSA key without
    // translation.
    const translates = client.channel.endsTls || server.channel.isEncrypted;
    for (;;) {
      const said = await server.read(MAX_LOGIN_BYTES);
      const isCaching = this.proof.plugin === CACHING_SHA2 && !this.#hasFactors;
      if (said[0] === OK || said[0] === ERROR_PACKET) return said;
      if (said[0] === EOF) await this.#switch(said, translates);
      else if (isCaching && said.equals(PROOF_ACCEPTED)) this.#owesAcceptance = true;
      else if (isCaching && said.equals(WANTS_PASSWORD) && translates) await this.#fillCache();
      else {
        this.#hasFactors ||= said[0] === NEXT_FACTOR;
        await this.tell(said);
        await this.#passAnswers();
      }
    }
  }

  /**
   * Asks a client for its password after the server has accepted it, if the driver allows that. Resolves with null
   * unless the password matches the client's auth response.
   */
  async askAfterwards(): Promise<Buffer | null> {
    const way = this.#way();
    if (way === null || (way === "exchange" && !this.#owesAcceptance)) return null;
    const told = await this.#ask(way);
    return "password" in told && proves(this.proof, told.password) ? told.password : null;
  }

  async tell(said: Buffer): Promise<void> {
    await this.#settle();
    await this.#options.client.write(said);
  }

  async #settle(): Promise<void> {
    if (this.#owesAcceptance) await this.#options.client.write(PROOF_ACCEPTED);
    this.#owesAcceptance = false;
  }

  #way(): Way | null {
    const { client, hello, mayAsk, asking } = this.#options;
    return mayAsk ? asking.wayOf(client, { hello, proof: this.proof, hasSwitched: this.#hasSwitched }) : null;
  }

  async #ask(way: Way): Promise<Told> {
    const { client, hello, asking } = this.#options;
    if (way === "late-dialog") await this.#settle();
    this.#owesAcceptance = false;
    if (way !== "exchange") return asking.byDialog(client, hello);
    await client.write(WANTS_PASSWORD);
    return asking.readPassword(client, this.proof);
  }

  async #switch(request: Buffer, translates: boolean): Promise<void> {
    const { client, server, greeting, asking } = this.#options;
    const method = methodIn(request);
    // Most drivers accept only one AuthSwitchRequest, so this is the last chance to ask. On MariaDB the stored hash
    // makes asking unnecessary.
    const way = method.plugin === NATIVE && !greeting.isMariadb && this.password === null ? this.#way() : null;
    if (way === "exchange" || way === "dialog") {
      const told = await this.#ask(way);
      if ("password" in told) {
        this.#judged = told.password;
        return server.write(proofOf(NATIVE, told, method.nonce));
      }
    }
    await this.tell(request);
    [this.#hasSwitched, this.#judged, this.proof] = [true, null, { ...method, bytes: NOTHING }];
    if (method.plugin === SHA256 && translates) return this.#submit(method, await asking.readPassword(client, method));
    this.proof.bytes = await client.read(MAX_LOGIN_BYTES);
    await server.write(this.proof.bytes);
    if (!this.isRepeatable) await this.#passAnswers();
  }

  /**
   * Handles perform_full_authentication. The server wants the password itself, because the account is not in its cache
   * or the auth response was wrong.
   */
  async #fillCache(): Promise<void> {
    const { password } = this;
    this.#owesAcceptance = true;
    await this.#submit(this.proof, password ? { password } : await this.#ask(this.#way() ?? "exchange"));
  }

  async #submit(method: Method, told: Told): Promise<void> {
    const { server } = this.#options;
    if ("password" in told) {
      this.#judged = told.password;
      return tellPassword(server, method, told.password);
    }
    if (!server.channel.isEncrypted) return server.write(told.sealed);
    throw new Error(
      "the client has encrypted its password with the server's RSA key, which the server does not accept inside TLS: " +
        "let the client use TLS or ask for the key, or add a line to password_file",
    );
  }

  /**
   * Forwards the client's packets. In the plugins that the connector knows, client and server alternate. In others,
   * such as GSSAPI, either side may send several packets in a row.
   */
  async #passAnswers(): Promise<void> {
    const { client, server } = this.#options;
    if (this.isRepeatable) return server.write(await client.read(MAX_LOGIN_BYTES));
    for (;;) {
      const isClientNext = client.continues();
      if (!(await Promise.race([isClientNext, server.continues().then((does) => !does && isClientNext)]))) return;
      await server.write(await client.read(MAX_LOGIN_BYTES));
    }
  }
}
