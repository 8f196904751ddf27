/**
 * Handles a client's login at MariaDB or MySQL, from the server's greeting to the final OK or ERR packet. It decides
 * which side is encrypted, and what the connector learns about the password.
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { ERROR_PACKET, errorPacket } from "../../protocol/mysql-packets.ts";
import { ASKS_TO_HIDE, fallbackRefusal, HIDE_PACKETS } from "../../protocol/mysql-read-only.ts";
import type { ReadOnlyFilter, SessionEnds } from "../../protocol/wire-protocol.ts";
import { HeldSecrets } from "../held-secrets.ts";
import { Asking } from "./asking.ts";
import { ChangeOfUser, type ChangeOfUserOptions } from "./change-of-user.ts";
import {
  CLIENT_SSL,
  dialectOf,
  type Greeting,
  hashOf,
  type Hello,
  helloIn,
  NATIVE,
  type Secret,
  shownGreeting,
} from "./handshake.ts";
import { type Credentials, FROM_FILE, type Learned, learnedCredentials } from "./learned.ts";
import { MAX_LOGIN_BYTES } from "./login.ts";
import { intAt, type Wire } from "./packets.ts";
import { Questions } from "./questions.ts";
import { Relay } from "./relay.ts";
import { publicKeyOf, StoredHashes, vouchers, withVoucher } from "./stored-hashes.ts";
import { LoginRefused } from "../errors.ts";

/** ER_SECURE_TRANSPORT_REQUIRED */
const TLS_REQUIRED = { code: 3_159, sqlState: "HY000" };
const ACCESS_DENIED = 1_045;
/** ER_ACCESS_DENIED_ERROR does not say whether the password was wrong or a client certificate was missing. */
const CERTIFICATE_HINT = Buffer.from(
  ". If the account requires a client certificate: TLS ends in the connector, which cannot pass one on",
);

export interface Arrival {
  client: Wire;
  server: Wire;
  greeting: Greeting;
  /** The connection id to put in the greeting that the client gets. */
  shownId: number;
}

export interface Admitted {
  hello: Hello;
  /** Why the session can never move, or null if it can. */
  passesFor: CutReason | null;
  credentials: Credentials;
  /** Wraps the session's filter in a `ChangeOfUser` if the packets of a COM_CHANGE_USER would need translation. */
  around: (inner: ReadOnlyFilter | null, ends: SessionEnds) => ReadOnlyFilter | null;
}

/** Each connector has one instance. */
export class Admission {
  readonly #asking = new Asking();
  readonly #hashes = new StoredHashes();
  readonly #learned = new HeldSecrets<Learned>();

  /**
   * Runs the login. `readFilePassword` looks up the account in `password_file`. If the client's TLS passes through to
   * the server, this resolves with `client-tls` and leaves the SSLRequest unread.
   */
  async admit(arrival: Arrival, filedFor: (hello: Hello) => string | undefined): Promise<Admitted | "client-tls"> {
    const { client, server, greeting } = arrival;
    const hello = await greet(arrival);
    if (hello === "client-tls") return hello;
    const { endsTls, link } = client.channel;
    const isFollowed = hello.isReadable && !server.channel.isFallback;
    const line = filedFor(hello);
    const filed = line === undefined ? null : Buffer.from(line);
    const mayAsk = endsTls && isFollowed;
    const relay = new Relay({ client, server, greeting, hello, filed, mayAsk, asking: this.#asking });
    const verdict = await relay.untilVerdict();
    if (verdict[0] === ERROR_PACKET) {
      const needsHint = link.certificate && intAt(verdict, 1, 2) === ACCESS_DENIED;
      await relay.tell(needsHint ? Buffer.concat([verdict, CERTIFICATE_HINT]) : verdict);
      return { hello, passesFor: "not-supported", credentials: FROM_FILE, around: (inner) => inner };
    }
    const questions = hello.isReadable ? new Questions(server, dialectOf(greeting, hello)) : null;
    const vouches = greeting.isMariadb && client.channel.isEncrypted;
    const isWanted = mayAsk || vouches;
    const learned = isWanted && relay.isRepeatable ? await this.#learn(relay, { greeting, hello, questions }) : null;
    const stored = vouches ? await storedOf(relay.proof.plugin, learned, questions) : null;
    const voucherFor = vouchers({ user: hello.user, nonce: greeting.nonce, stored, certificate: link.certificate });
    await relay.tell(greeting.isMariadb ? withVoucher(verdict, voucherFor(hello.user, null)) : verdict);
    const lacks = learned === null && line === undefined ? "no-password" : null;
    const passesFor = isFollowed && relay.isRepeatable ? lacks : "not-supported";
    // With `send_proxy` the server sees the client's address, which then selects the account together with the user
    // name.
    const account = `${link.raw.remoteAddress} ${hello.user.toString("latin1")}`;
    return {
      hello,
      passesFor,
      credentials:
        learned && passesFor === null
          ? learnedCredentials(this.#learned.hold(account, { secret: learned, line }))
          : FROM_FILE,
      around: this.#around(arrival, greeting.isMariadb ? voucherFor : null),
    };
  }

  #around({ client, server }: Arrival, voucherFor: ChangeOfUserOptions["voucherFor"]): Admitted["around"] {
    const isEncrypted = { client: client.channel.isEncrypted, server: server.channel.isEncrypted };
    const isNeeded = isEncrypted.client !== isEncrypted.server || (isEncrypted.client && voucherFor !== null);
    const { stream } = client.channel.link;
    const given = { isEncrypted, voucherFor, asking: this.#asking, say: (bytes: Buffer) => void stream.write(bytes) };
    return (inner, ends) => (isNeeded ? new ChangeOfUser({ ...given, inner, ends }) : inner);
  }

  /** Learns the password, or its SHA-1, of a client that the server has accepted. Spec: TLS-3 */
  async #learn(
    relay: Relay,
    { greeting, hello, questions }: { greeting: Greeting; hello: Hello; questions: Questions | null },
  ): Promise<Secret | null> {
    if (relay.password === null && greeting.isMariadb && relay.proof.plugin === NATIVE) {
      const sha1 = await this.#hashes.sha1Of(hello.user, relay.proof, questions);
      return sha1 && { sha1 };
    }
    const password = relay.password ?? (await relay.askAfterwards());
    return password && { password };
  }
}

/**
 * Sends the greeting, terminates TLS if the client asks for it, and resolves with the client's HandshakeResponse.
 * Spec: TLS-1, TLS-2
 */
async function greet({ client, server, greeting, shownId }: Arrival): Promise<Hello | "client-tls"> {
  const { endsTls, requiresTls } = client.channel;
  const { isFallback, wantsTls } = server.channel;
  const serverHasTls = (greeting.flags & CLIENT_SSL) !== 0;
  // Do not offer TLS to a client that only prefers it if the server has none: the encrypted session would then be
  // refused.
  const offersTls = endsTls ? serverHasTls || !wantsTls || requiresTls : serverHasTls && !isFallback;
  const withheld = isFallback ? HIDE_PACKETS : CLIENT_SSL;
  await client.write(shownGreeting(greeting, shownId, (greeting.flags & ~withheld) | (offersTls ? CLIENT_SSL : 0)));
  let answer = await client.read(MAX_LOGIN_BYTES);
  const asksForTls = (intAt(answer, 0, 2) & CLIENT_SSL) !== 0;
  if (asksForTls && endsTls) {
    await client.channel.acceptTls();
    answer = await client.read(MAX_LOGIN_BYTES);
  } else if (asksForTls && offersTls) {
    client.unread(answer);
    return "client-tls";
  } else if (asksForTls && !isFallback) throw new Error("the client asks for TLS, which the server does not offer");
  else if (requiresTls) {
    const text = 'the connector accepts only connections with TLS (client_tls = "require")';
    throw new LoginRefused(text, errorPacket(client.sequence, { ...TLS_REQUIRED, text }));
  }
  if (isFallback && (intAt(answer, 0, 4) & HIDE_PACKETS & ~(endsTls ? CLIENT_SSL : 0)) !== 0)
    throw new LoginRefused(ASKS_TO_HIDE, fallbackRefusal(client.sequence, ASKS_TO_HIDE));
  return helloIn(answer);
}

/**
 * Returns the password hash or public key that MariaDB stores for the client. Returns null if it is unknown or the
 * password is empty.
 */
async function storedOf(plugin: string, learned: Secret | null, questions: Questions | null): Promise<Buffer | null> {
  if (plugin !== NATIVE) return questions && publicKeyOf(plugin, questions);
  if (learned === null || ("password" in learned && learned.password.length === 0)) return null;
  return hashOf("sha1", "sha1" in learned ? learned.sha1 : hashOf("sha1", learned.password));
}
