/**
 * Handles a client's login at MariaDB or MySQL, from the server's greeting to the final OK or ERR packet. It decides
 * which side is encrypted, and what the connector learns about the password.
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { ERROR_PACKET, errorPacket } from "../../protocol/mysql-packets.ts";
import { WANTS_TLS_OR_COMPRESSION, fallbackRefusal, OPAQUE_CAPABILITIES } from "../../protocol/mysql-read-only.ts";
import type { SessionFilter, SessionEnds } from "../../protocol/wire-protocol.ts";
import { HeldSecrets } from "../held-secrets.ts";
import { PasswordPrompter } from "./password-prompter.ts";
import { ChangeOfUser, type ChangeOfUserOptions } from "./change-of-user.ts";
import {
  CLIENT_SSL,
  negotiateDialect,
  type Greeting,
  hashParts,
  type HandshakeResponse,
  parseHandshakeResponse,
  NATIVE_PASSWORD,
  type LoginSecret,
  buildClientGreeting,
} from "./handshake.ts";
import { type SessionCredentials, FILE_CREDENTIALS, type LearnedSecret, learnedCredentials } from "./credentials.ts";
import { MAX_LOGIN_BYTES } from "./login.ts";
import { readInt, type PacketStream } from "./packets.ts";
import { MysqlQueries } from "./queries.ts";
import { AuthRelay } from "./auth-relay.ts";
import { queryPublicKey, StoredHashes, createCertificateProver, withCertificateProof } from "./stored-hashes.ts";
import { LoginRefused } from "../errors.ts";

/** ER_SECURE_TRANSPORT_REQUIRED */
const TLS_REQUIRED = { code: 3_159, sqlState: "HY000" };
const ACCESS_DENIED = 1_045;
/** ER_ACCESS_DENIED_ERROR does not say whether the password was wrong or a client certificate was missing. */
const CERTIFICATE_HINT = Buffer.from(
  ". If the account requires a client certificate: TLS ends in the connector, which cannot pass one on",
);

export interface PendingLogin {
  client: PacketStream;
  server: PacketStream;
  greeting: Greeting;
  /** The connection id to put in the greeting that the client gets. */
  shownId: number;
}

export interface AdmittedMysqlClient {
  hello: HandshakeResponse;
  /** Why the session can never move, or null if it can. */
  passthroughReason: CutReason | null;
  credentials: SessionCredentials;
  /** Wraps the session's filter in a `ChangeOfUser` if the packets of a COM_CHANGE_USER would need translation. */
  wrapFilter: (inner: SessionFilter | null, ends: SessionEnds) => SessionFilter | null;
}

/** Each connector has one instance. */
export class MysqlAdmission {
  readonly #prompter = new PasswordPrompter();
  readonly #hashes = new StoredHashes();
  readonly #learned = new HeldSecrets<LearnedSecret>();

  /**
   * Runs the login. `readFilePassword` looks up the account in `password_file`. If the client's TLS passes through to
   * the server, this resolves with `client-tls` and leaves the SSLRequest unread.
   */
  async admit(
    login: PendingLogin,
    readFilePassword: (hello: HandshakeResponse) => string | undefined,
  ): Promise<AdmittedMysqlClient | "client-tls"> {
    const { client, server, greeting } = login;
    const hello = await greet(login);
    if (hello === "client-tls") return hello;
    const { endsTls, link } = client.channel;
    const canTrack = hello.isReadable && !server.channel.isFallback;
    const fileEntry = readFilePassword(hello);
    const filePassword = fileEntry === undefined ? null : Buffer.from(fileEntry);
    const mayAsk = endsTls && canTrack;
    const relay = new AuthRelay({ client, server, greeting, hello, filePassword, mayAsk, prompter: this.#prompter });
    const result = await relay.relayUntilResult();
    if (result[0] === ERROR_PACKET) {
      const needsHint = link.certificate && readInt(result, 1, 2) === ACCESS_DENIED;
      await relay.sendToClient(needsHint ? Buffer.concat([result, CERTIFICATE_HINT]) : result);
      return { hello, passthroughReason: "not-supported", credentials: FILE_CREDENTIALS, wrapFilter: (inner) => inner };
    }
    const queries = hello.isReadable ? new MysqlQueries(server, negotiateDialect(greeting, hello)) : null;
    const provesCertificate = greeting.isMariadb && client.channel.isEncrypted;
    const needsSecret = mayAsk || provesCertificate;
    const learned =
      needsSecret && relay.isRepeatable
        ? await this.#learnSecret(relay, { greeting, hello, questions: queries })
        : null;
    const stored = provesCertificate ? await findStoredCredential(relay.proof.plugin, learned, queries) : null;
    const certificateProofFor = createCertificateProver({
      user: hello.user,
      nonce: greeting.nonce,
      stored,
      certificate: link.certificate,
    });
    await relay.sendToClient(
      greeting.isMariadb ? withCertificateProof(result, certificateProofFor(hello.user, null)) : result,
    );
    const missingPassword = learned === null && fileEntry === undefined ? "no-password" : null;
    const passthroughReason = canTrack && relay.isRepeatable ? missingPassword : "not-supported";
    // The key includes the client's address. With `send_proxy` the server sees that address, and chooses the account by
    // address and user name.
    const account = `${link.raw.remoteAddress} ${hello.user.toString("latin1")}`;
    return {
      hello,
      passthroughReason,
      credentials:
        learned && passthroughReason === null
          ? learnedCredentials(this.#learned.hold(account, { secret: learned, filePassword: fileEntry }))
          : FILE_CREDENTIALS,
      wrapFilter: this.#createFilterWrapper(login, greeting.isMariadb ? certificateProofFor : null),
    };
  }

  #createFilterWrapper(
    { client, server }: PendingLogin,
    certificateProofFor: ChangeOfUserOptions["certificateProofFor"],
  ): AdmittedMysqlClient["wrapFilter"] {
    const isEncrypted = { client: client.channel.isEncrypted, server: server.channel.isEncrypted };
    const isNeeded = isEncrypted.client !== isEncrypted.server || (isEncrypted.client && certificateProofFor !== null);
    const { stream } = client.channel.link;
    const options = {
      isEncrypted,
      certificateProofFor,
      prompter: this.#prompter,
      writeToClient: (bytes: Buffer) => void stream.write(bytes),
    };
    return (inner, ends) => (isNeeded ? new ChangeOfUser({ ...options, inner, ends }) : inner);
  }

  /** Learns the password, or its SHA-1, of a client that the server has accepted. Spec: TLS-3 */
  async #learnSecret(
    relay: AuthRelay,
    { greeting, hello, questions }: { greeting: Greeting; hello: HandshakeResponse; questions: MysqlQueries | null },
  ): Promise<LoginSecret | null> {
    if (relay.password === null && greeting.isMariadb && relay.proof.plugin === NATIVE_PASSWORD) {
      const sha1 = await this.#hashes.recoverSha1(hello.user, relay.proof, questions);
      return sha1 && { sha1 };
    }
    const password = relay.password ?? (await relay.promptAfterLogin());
    return password && { password };
  }
}

/**
 * Sends the greeting, terminates TLS if the client asks for it, and resolves with the client's HandshakeResponse.
 * Spec: TLS-1, TLS-2
 */
async function greet({ client, server, greeting, shownId }: PendingLogin): Promise<HandshakeResponse | "client-tls"> {
  const { endsTls, requiresTls } = client.channel;
  const { isFallback, wantsTls, passesTls } = server.channel;
  const serverHasTls = (greeting.flags & CLIENT_SSL) !== 0;
  // If the server has no TLS, the client is normally not offered it either. A client that only prefers TLS would accept
  // the offer, and its encrypted session would then be refused for lack of TLS to the server.
  const offersTls = endsTls ? serverHasTls || !wantsTls || requiresTls : serverHasTls && passesTls && !isFallback;
  const withheld = isFallback ? OPAQUE_CAPABILITIES : CLIENT_SSL;
  await client.write(
    buildClientGreeting(greeting, shownId, (greeting.flags & ~withheld) | (offersTls ? CLIENT_SSL : 0)),
  );
  let response = await client.read(MAX_LOGIN_BYTES);
  const asksForTls = (readInt(response, 0, 2) & CLIENT_SSL) !== 0;
  if (asksForTls && endsTls) {
    await client.channel.acceptTls();
    response = await client.read(MAX_LOGIN_BYTES);
  } else if (asksForTls && offersTls) {
    client.unread(response);
    return "client-tls";
  } else if (asksForTls && !isFallback) throw new Error("the client asks for TLS, which the server does not offer");
  else if (requiresTls) {
    const text = 'the connector accepts only connections with TLS (client_tls = "require")';
    throw new LoginRefused(text, errorPacket(client.sequence, { ...TLS_REQUIRED, text }));
  }
  if (isFallback && (readInt(response, 0, 4) & OPAQUE_CAPABILITIES & ~(endsTls ? CLIENT_SSL : 0)) !== 0)
    throw new LoginRefused(WANTS_TLS_OR_COMPRESSION, fallbackRefusal(client.sequence, WANTS_TLS_OR_COMPRESSION));
  return parseHandshakeResponse(response);
}

/**
 * Returns the password hash or public key that MariaDB stores for the client. Returns null if it is unknown or the
 * password is empty.
 */
async function findStoredCredential(
  plugin: string,
  learned: LoginSecret | null,
  queries: MysqlQueries | null,
): Promise<Buffer | null> {
  if (plugin !== NATIVE_PASSWORD) return queries && queryPublicKey(plugin, queries);
  if (learned === null || ("password" in learned && learned.password.length === 0)) return null;
  return hashParts("sha1", "sha1" in learned ? learned.sha1 : hashParts("sha1", learned.password));
}
