/**
 * Relays a client's authentication to a MariaDB or MySQL server, which decides whether to accept it.
 * caching_sha2_password and sha256_password exchange different packets with and without TLS, so the connector
 * translates if only one side is encrypted.
 */
import { NOTHING } from "../../bytes.ts";
import { ERROR_PACKET } from "../../protocol/mysql-packets.ts";
import type { PasswordPrompter, ClientPassword, PromptMethod } from "./password-prompter.ts";
import {
  UNKNOWN_PLUGIN,
  CACHING_SHA2,
  type Greeting,
  type HandshakeResponse,
  buildHandshakeResponse,
  NATIVE_PASSWORD,
  type AuthResponse,
  computeAuthResponse,
  matchesPassword,
  SHA256,
} from "./handshake.ts";
import {
  MAX_LOGIN_BYTES,
  type AuthMethod,
  parseAuthSwitch,
  FAST_AUTH_SUCCESS,
  sendHandshakeResponse,
  sendPassword,
  PERFORM_FULL_AUTH,
} from "./login.ts";
import { EOF, OK, type PacketStream } from "./packets.ts";

/** The header of AuthNextFactor, with which MySQL starts the next step of multi-factor authentication. */
const NEXT_FACTOR = 0x02;

export interface AuthRelayOptions {
  client: PacketStream;
  server: PacketStream;
  greeting: Greeting;
  hello: HandshakeResponse;
  /**
   * The account's password in `password_file`. It is sent to the server only after the client has proved that it has
   * the same one.
   */
  filePassword: Buffer | null;
  /** Whether the connector may ask the client for its cleartext password even if the server does not. */
  mayAsk: boolean;
  prompter: PasswordPrompter;
}

/** Relays one client's login. The client is let in only after the server has accepted its password. Spec: TLS-3 */
export class AuthRelay {
  /** The client's latest auth response. */
  proof: AuthResponse;
  readonly #options: AuthRelayOptions;
  /** The password that the client sent or proved, and that was submitted to the server. */
  #submittedPassword: Buffer | null = null;
  #hasSwitched = false;
  /** The client is still waiting for fast_auth_success in reply to its caching_sha2_password auth response. */
  #owesFastAuthSuccess = false;
  #hasFactors = false;

  constructor(options: AuthRelayOptions) {
    const { hello, greeting } = options;
    this.#options = options;
    this.proof = { plugin: hello.plugin, nonce: greeting.nonce, bytes: hello.proof };
  }

  /** Whether the connector could repeat this login if it had the password. */
  get isRepeatable(): boolean {
    return !this.#hasFactors && [NATIVE_PASSWORD, CACHING_SHA2, SHA256].includes(this.proof.plugin);
  }

  /** The client's password, if it is known. */
  get password(): Buffer | null {
    const guesses = [this.#options.filePassword ?? NOTHING, NOTHING];
    return this.#submittedPassword ?? guesses.find((guess) => matchesPassword(this.proof, guess)) ?? null;
  }

  /**
   * Relays the exchange and resolves with the server's final OK or ERR packet, which has not been sent to the client
   * yet.
   */
  async relayUntilResult(): Promise<Buffer> {
    const { client, server, greeting, hello } = this.#options;
    // With sha256_password, the auth response is the password or a request for the RSA key. Force an AuthSwitchRequest
    // instead, because only the server knows whether the account uses that plugin.
    await sendHandshakeResponse(
      server,
      greeting,
      hello.plugin === SHA256 ? buildHandshakeResponse(hello, UNKNOWN_PLUGIN, NOTHING) : hello.payload,
    );
    // If the connector handles TLS on neither side, client and server can use the server's own RSA key without
    // translation.
    const translates = client.channel.endsTls || server.channel.isEncrypted;
    for (;;) {
      const packet = await server.read(MAX_LOGIN_BYTES);
      const isCaching = this.proof.plugin === CACHING_SHA2 && !this.#hasFactors;
      if (packet[0] === OK || packet[0] === ERROR_PACKET) return packet;
      if (packet[0] === EOF) await this.#handleAuthSwitch(packet, translates);
      else if (isCaching && packet.equals(FAST_AUTH_SUCCESS)) this.#owesFastAuthSuccess = true;
      else if (isCaching && packet.equals(PERFORM_FULL_AUTH) && translates) await this.#runFullAuth();
      else {
        this.#hasFactors ||= packet[0] === NEXT_FACTOR;
        await this.sendToClient(packet);
        await this.#forwardClientPackets();
      }
    }
  }

  /**
   * Asks a client for its password after the server has accepted it, if the driver allows that. Resolves with null
   * unless the password matches the client's auth response.
   */
  async promptAfterLogin(): Promise<Buffer | null> {
    const promptMethod = this.#choosePromptMethod();
    if (promptMethod === null || (promptMethod === "exchange" && !this.#owesFastAuthSuccess)) return null;
    const received = await this.#prompt(promptMethod);
    return "password" in received && matchesPassword(this.proof, received.password) ? received.password : null;
  }

  async sendToClient(packet: Buffer): Promise<void> {
    await this.#flushFastAuthSuccess();
    await this.#options.client.write(packet);
  }

  async #flushFastAuthSuccess(): Promise<void> {
    if (this.#owesFastAuthSuccess) await this.#options.client.write(FAST_AUTH_SUCCESS);
    this.#owesFastAuthSuccess = false;
  }

  #choosePromptMethod(): PromptMethod | null {
    const { client, hello, mayAsk, prompter } = this.#options;
    return mayAsk ? prompter.chooseMethod(client, { hello, proof: this.proof, hasSwitched: this.#hasSwitched }) : null;
  }

  async #prompt(promptMethod: PromptMethod): Promise<ClientPassword> {
    const { client, hello, prompter } = this.#options;
    if (promptMethod === "late-dialog") await this.#flushFastAuthSuccess();
    this.#owesFastAuthSuccess = false;
    if (promptMethod !== "exchange") return prompter.promptByDialog(client, hello);
    await client.write(PERFORM_FULL_AUTH);
    return prompter.readPassword(client, this.proof);
  }

  async #handleAuthSwitch(request: Buffer, translates: boolean): Promise<void> {
    const { client, server, greeting, prompter } = this.#options;
    const method = parseAuthSwitch(request);
    // Most drivers accept only one AuthSwitchRequest, so this is the last chance to ask the client for its password. On
    // MariaDB there is no need to ask, because the stored password hash gives the connector what it needs.
    const promptMethod =
      method.plugin === NATIVE_PASSWORD && !greeting.isMariadb && this.password === null
        ? this.#choosePromptMethod()
        : null;
    if (promptMethod === "exchange" || promptMethod === "dialog") {
      const received = await this.#prompt(promptMethod);
      if ("password" in received) {
        this.#submittedPassword = received.password;
        return server.write(computeAuthResponse(NATIVE_PASSWORD, received, method.nonce));
      }
    }
    await this.sendToClient(request);
    [this.#hasSwitched, this.#submittedPassword, this.proof] = [true, null, { ...method, bytes: NOTHING }];
    if (method.plugin === SHA256 && translates)
      return this.#submit(method, await prompter.readPassword(client, method));
    this.proof.bytes = await client.read(MAX_LOGIN_BYTES);
    await server.write(this.proof.bytes);
    if (!this.isRepeatable) await this.#forwardClientPackets();
  }

  /**
   * Handles perform_full_authentication. The server wants the password itself, because the account is not in its cache
   * or the auth response was wrong.
   */
  async #runFullAuth(): Promise<void> {
    const { password } = this;
    this.#owesFastAuthSuccess = true;
    await this.#submit(
      this.proof,
      password ? { password } : await this.#prompt(this.#choosePromptMethod() ?? "exchange"),
    );
  }

  async #submit(method: AuthMethod, received: ClientPassword): Promise<void> {
    const { server } = this.#options;
    if ("password" in received) {
      this.#submittedPassword = received.password;
      return sendPassword(server, method, received.password);
    }
    if (!server.channel.isEncrypted) return server.write(received.sealed);
    throw new Error(
      "the client has encrypted its password with the server's RSA key, which the server does not accept inside TLS: " +
        "let the client use TLS or ask for the key, or add a line to password_file",
    );
  }

  /**
   * Forwards the client's packets. In the plugins that the connector knows, client and server alternate. In others,
   * such as GSSAPI, either side may send several packets in a row.
   */
  async #forwardClientPackets(): Promise<void> {
    const { client, server } = this.#options;
    if (this.isRepeatable) return server.write(await client.read(MAX_LOGIN_BYTES));
    for (;;) {
      const isClientNext = client.hasNextInSequence();
      if (!(await Promise.race([isClientNext, server.hasNextInSequence().then((hasNext) => !hasNext && isClientNext)])))
        return;
      await server.write(await client.read(MAX_LOGIN_BYTES));
    }
  }
}
