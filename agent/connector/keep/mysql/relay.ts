/**
 * Relays a client's login to a server of MariaDB or MySQL, which judges it. The methods of SHA-256 take another course inside TLS than
 * outside, so the connector translates where only one side has it.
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

/** MySQL asks for a second password. */
const NEXT_FACTOR = 0x02;

export interface RelayOptions {
  client: Wire;
  server: Wire;
  greeting: Greeting;
  hello: Hello;
  /** From the file. It goes to the server only if the client has proved that it has the same. */
  filed: Buffer | null;
  /** Whether the client may be asked for its password although the server does not want it. */
  mayAsk: boolean;
  asking: Asking;
}

/** Spec: TLS-3 */
export class Relay {
  /** The client's latest. */
  proof: Proof;
  readonly #options: RelayOptions;
  /** What the client has told, or proved, and the server was given to judge. */
  #judged: Buffer | null = null;
  #hasSwitched = false;
  /** The client waits for the answer to its proof of caching_sha2_password, which is good. */
  #owesAcceptance = false;
  #hasFactors = false;

  constructor(options: RelayOptions) {
    const { hello, greeting } = options;
    this.#options = options;
    this.proof = { plugin: hello.plugin, nonce: greeting.nonce, bytes: hello.proof };
  }

  /** Whether the connector could log in like this, given the password. */
  get isRepeatable(): boolean {
    return !this.#hasFactors && [NATIVE, CACHING_SHA2, SHA256].includes(this.proof.plugin);
  }

  /** The client's, if it is known. */
  get password(): Buffer | null {
    const guesses = [this.#options.filed ?? NOTHING, NOTHING];
    return this.#judged ?? guesses.find((guess) => proves(this.proof, guess)) ?? null;
  }

  /** Resolves with the server's verdict, OK or an error. The client is told nothing of it yet. */
  async untilVerdict(): Promise<Buffer> {
    const { client, server, greeting, hello } = this.#options;
    // That proof is the password, or a request for a key. Whether the account has this method at all is for the server to say.
    await sendHello(server, greeting, hello.plugin === SHA256 ? helloWith(hello, ASK_AGAIN, NOTHING) : hello.payload);
    // Where neither side has TLS, they can agree on the server's own key.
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

  /** Asks a client that the server has accepted, if it allows that. Resolves with the password of its proof, or null. */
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
    // Most drivers switch only once, so this is the last chance to ask. MariaDB's accounts need no asking.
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

  /** The account is not in the server's cache, or the proof is wrong: the server wants the password itself. */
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

  /** The connector's own methods take turns. In others, such as GSSAPI, either side may send several packets in a row. */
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
