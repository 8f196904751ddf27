/**
 * Handles a client's login at PostgreSQL. The server decides whether to accept it, by its own `pg_hba.conf`.
 * Spec: TLS-3
 */
import type { Socket } from "node:net";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { Channel } from "../channel.ts";
import { HeldSecrets } from "../held-secrets.ts";
import type { KeepingOptions } from "../keeper.ts";
import { type Credential, logIn, note, prove, type Welcome } from "./login.ts";
import { errorIn, int32, message, type Message, readMessage } from "./messages.ts";
import { LineVerdicts, type Typed } from "./passwords.ts";
import { ASK, askIn, MAX_LOGIN_BYTES, mechanismsIn, readAnswer, refusal, ServerRefused } from "./requests.ts";
import {
  beginScram,
  type Challenge,
  challengeClient,
  deniesOffer,
  deriveKeys,
  offerScram,
  recoverKeys,
  SCRAM,
  type ScramKeys,
} from "./scram.ts";
import { type Manner, type Startup, Startups } from "./startup.ts";
import { BeginAgain } from "../errors.ts";

const INVALID_AUTHORIZATION = "28000";
/**
 * If the password in `password_file` is still unverified after this many trial logins, the client is asked for its
 * password.
 */
const MAX_TRIALS = 3;
/** PgBouncer sends this instead of the password if it has only the MD5 hash. */
const MD5_HASH = /^md5([\da-f]{32})$/;
const CERTIFICATE_HINT =
  'TLS ends in the connector, which cannot pass a client certificate on. Use a connector with client_tls = "passthrough".';

/** A session that has logged in, and whose login the connector can repeat. */
export interface Admitted {
  startup: Startup;
  welcome: Welcome;
  /** Whether `password_file` is the only source of the password for the next login. */
  needsLine: boolean;
  logInAgain: (server: Channel) => Promise<Welcome>;
  /** Releases the session's hold on the password in memory. */
  release: () => void;
}

/** What earlier server connections have shown during this client's login. */
interface Progress extends Manner {
  trials: number;
  /** The client has been sent AuthenticationSASL, and its SASLInitialResponse is waiting unread in the channel. */
  hasAnswered?: true;
}

/** A login in which the server has responded to the StartupMessage, normally with an authentication request. */
interface Asked {
  client: Channel;
  server: Channel;
  startup: Startup;
  progress: Progress;
  request: Message;
  /** Messages that the server sent before `request`, and that have not been forwarded to the client yet. */
  before: Buffer[];
}

/** Each connector has one instance. */
export class Admissions {
  readonly startups = new Startups();
  readonly #options: Pick<KeepingOptions, "passwordFor" | "onOutdated">;
  readonly #progress = new WeakMap<Socket, Progress>();
  readonly #typed = new HeldSecrets<Typed>();
  readonly #verdicts = new LineVerdicts();
  /**
   * The passwords from `password_file` with which sessions have moved. The buffers are reused, because derived SCRAM
   * keys are cached by buffer identity.
   */
  readonly #lines = new Map<string, Buffer>();

  constructor(options: Pick<KeepingOptions, "passwordFor" | "onOutdated">) {
    this.#options = options;
  }

  /**
   * Runs the login. If it resolves with a reason, the session cannot be kept and all further bytes pass uninspected.
   */
  async admit(client: Channel, server: Channel): Promise<Admitted | CutReason> {
    const progress = this.#progress.get(client.link.raw) ?? { isPlain: false, isTrial: false, trials: 0 };
    const startup = await this.startups.pass({ client, server }, progress);
    if (!startup) return "client-tls";
    try {
      const asked = { client, server, startup, progress, ...(await readRequest(server)) };
      if (mayTryPlain(asked)) this.#beginAgain(asked, { isPlain: true });
      if (progress.isTrial) await this.#tryLine(asked);
      return await this.#authenticate(asked);
    } catch (error) {
      if (!(error instanceof ServerRefused)) throw error;
      await client.write(explained(error.body, client));
      return "not-supported";
    }
  }

  #beginAgain({ client, startup, progress }: Asked, changes: Partial<Progress>): never {
    this.#progress.set(client.link.raw, { ...progress, ...changes });
    client.unread(startup.packet);
    throw new BeginAgain();
  }

  /**
   * Uses this server connection only to test the password in `password_file`, and then restarts the login. No client
   * ever gets this connection.
   */
  async #tryLine(asked: Asked): Promise<never> {
    const { server, startup, request } = asked;
    if (request.type === "E") throw new ServerRefused(request.body);
    const [line, mechanisms] = [this.#lineFor(startup, server), mechanismsIn(request)];
    if (line !== undefined && mechanisms.includes(SCRAM)) {
      const isOutdated = await this.#verdicts.try(server, await beginScram(server, mechanisms), line);
      if (isOutdated) this.#options.onOutdated?.(startup);
    }
    return this.#beginAgain(asked, { isTrial: false });
  }

  async #authenticate(asked: Asked): Promise<Admitted | CutReason> {
    const { client, server, startup, request } = asked;
    const [method, isScram] = [askIn(request), mechanismsIn(request).includes(SCRAM)];
    const wantsPassword = isScram || method === ASK.md5 || method === ASK.cleartext;
    const line = wantsPassword ? this.#lineFor(startup, server) : undefined;
    const canMove = !startup.isReplication && !server.isFallback;
    const mayAsk = client.endsTls && (client.isEncrypted || client.isLocal);
    // SCRAM cannot be relayed between two TLS connections: channel binding would make the server treat it as an attack.
    const mustComplete = isScram && client.isEncrypted;
    const isRelayed = !wantsPassword || !mayAsk || (!canMove && !mustComplete);
    let password: Credential | null = null;
    if (asked.progress.hasAnswered && !isScram && request.type !== "E") throw cannotRelay();
    if (isRelayed && isScram) await this.#relayScram(asked, line);
    else if (isRelayed || (line !== undefined && method === ASK.md5)) server.unread(whole(request));
    else if (isScram) password = await this.#completeScram(asked, line);
    else {
      const text = await askPassword(asked);
      const md5 = method === ASK.md5 ? MD5_HASH.exec(text.toString("latin1"))?.[1] : undefined;
      password = md5 === undefined ? text : { md5 };
      await prove(server, request, { user: startup.user, password });
    }
    await tellBefore(asked);
    const welcome = await relay(client, server);
    if (!welcome || !canMove) return "not-supported";
    if (wantsPassword && line === undefined && !password) return "no-password";
    // A pooler's hash is stored under its own key. It must not replace the password of other sessions, which stays
    // valid when the salt or method changes.
    const account = `${startup.user}\0${startup.database}\0${Buffer.isBuffer(password) ? "password" : "hash"}`;
    const typed = password && this.#typed.hold(account, { password, line });
    // The client may have insisted on SCRAM so that a rogue server cannot learn the password. Later logins must then
    // use SCRAM too.
    const session = { startup, typed, isPlain: asked.progress.isPlain, isScramOnly: isScram && !typed };
    const logInAgain = (next: Channel): Promise<Welcome> => this.#logInAgain(next, session);
    return { startup, welcome, needsLine: wantsPassword && !typed, logInAgain, release: () => typed?.release() };
  }

  /**
   * Forwards the SASLInitialResponse of a client without TLS. An encrypted server would reject some, such as Npgsql's,
   * because of their channel binding flag. The connector then uses `password_file`, or connects again without TLS.
   */
  async #relayScram(asked: Asked, line: string | undefined): Promise<void> {
    const { client, server, request, progress } = asked;
    await tellBefore(asked);
    if (!progress.hasAnswered) await offerScram(client);
    const [answer, mechanisms] = [await readMessage(client, MAX_LOGIN_BYTES), mechanismsIn(request)];
    if (!server.isEncrypted || !deniesOffer(answer.body, mechanisms)) return server.write(whole(answer));
    client.unread(whole(answer));
    progress.hasAnswered = true;
    if (line !== undefined) {
      const challenge = await beginScram(server, mechanisms);
      const keys = await this.#keysOf(asked, challenge, line);
      if (keys) return useKeys(client, challenge, keys);
    }
    if (!server.prefersTls) throw cannotRelay();
    return this.#beginAgain(asked, { isPlain: true });
  }

  /**
   * Completes SCRAM on both sides with the password from `password_file`, and resolves with null. If the file has none
   * or it is outdated, asks the client for its password and resolves with that.
   */
  async #completeScram(asked: Asked, line: string | undefined): Promise<Credential | null> {
    const { client, server, request } = asked;
    const begin = () => beginScram(server, mechanismsIn(request));
    let challenge: Challenge | undefined;
    if (line !== undefined) {
      challenge = await begin();
      const keys = await this.#keysOf(asked, challenge, line);
      if (keys) {
        await tellBefore(asked);
        await offerScram(client);
        await useKeys(client, challenge, keys);
        return null;
      }
    }
    const password = await askPassword(asked);
    const recovered = await recoverKeys(client, password);
    challenge ??= await begin();
    await challenge.answer(recovered?.keys ?? (await deriveKeys(password, challenge, server)));
    if (!recovered) return password;
    await client.write(recovered.last);
    return { scram: recovered.keys };
  }

  /**
   * Returns the SCRAM keys for the file's password, or null if it is outdated. If that is not known yet, restarts the
   * login with a trial connection.
   */
  async #keysOf(asked: Asked, challenge: Challenge, line: string): Promise<ScramKeys | null> {
    const { trials } = asked.progress;
    const keys = await this.#verdicts.of(challenge, line);
    if (keys === undefined && trials < MAX_TRIALS) this.#beginAgain(asked, { isTrial: true, trials: trials + 1 });
    return keys ?? null;
  }

  async #logInAgain(
    server: Channel,
    session: { startup: Startup; typed: Typed | null; isPlain: boolean; isScramOnly: boolean },
  ): Promise<Welcome> {
    const { startup, typed, isPlain, isScramOnly } = session;
    const line = this.#lineFor(startup, server);
    const isLineNewer = line !== undefined && line !== typed?.line;
    if (isLineNewer && !this.#lines.has(line)) this.#lines.set(line, Buffer.from(line));
    if (!isPlain) await this.startups.negotiateTls(server);
    return logIn(server, startup, { password: isLineNewer ? this.#lines.get(line) : typed?.password, isScramOnly });
  }

  #lineFor({ user, database }: Startup, server: Channel): string | undefined {
    return this.#options.passwordFor({ user, database }, server);
  }
}

/** Completes SCRAM on both sides. The client must already have been sent AuthenticationSASL. */
async function useKeys(client: Channel, challenge: Challenge, keys: ScramKeys): Promise<void> {
  const last = await challengeClient(client, challenge, keys);
  // If the client's proof is wrong, a wrong proof is sent on, so that the server refuses the login and logs it.
  await challenge.answer(last && keys);
  if (last) await client.write(last);
}

function cannotRelay(): Error {
  return refusal(
    "the connector cannot relay this client's SCRAM login over TLS",
    INVALID_AUTHORIZATION,
    "Turn TLS on in the client. With keep_sessions, a line in the connector's password_file works too.",
  );
}

/**
 * Whether to retry without TLS, as libpq does with `sslmode=prefer`: `pg_hba.conf` may have other rules for unencrypted
 * connections.
 */
function mayTryPlain({ client, server, request }: Asked): boolean {
  const isRejected = request.type === "E" && errorIn(request.body).sqlState === INVALID_AUTHORIZATION;
  return isRejected && server.prefersTls && server.isEncrypted && !client.isEncrypted;
}

/** Reads the authentication request, which NegotiateProtocolVersion and NoticeResponse messages may precede. */
async function readRequest(server: Channel): Promise<Pick<Asked, "request" | "before">> {
  for (const before: Buffer[] = []; ;) {
    const said = await readMessage(server, MAX_LOGIN_BYTES);
    if (said.type !== "v" && said.type !== "N") return { request: said, before };
    before.push(whole(said));
  }
}

async function tellBefore({ client, before, progress }: Asked): Promise<void> {
  if (before.length > 0 && !progress.hasAnswered) await client.write(Buffer.concat(before.splice(0)));
}

async function askPassword(asked: Asked): Promise<Buffer> {
  await tellBefore(asked);
  await asked.client.write(message("R", int32(ASK.cleartext)));
  const body = await readAnswer(asked.client);
  if (body.length === 0 || body.indexOf(0) !== body.length - 1) throw refusal("invalid password packet size", "08P01");
  return Buffer.from(body.subarray(0, -1));
}

/**
 * Relays the rest of a login up to ReadyForQuery. Resolves with null as soon as the server uses a method that the
 * connector could not repeat.
 */
async function relay(client: Channel, server: Channel): Promise<Welcome | null> {
  const welcome: Welcome = { key: null, parameters: [] };
  for (;;) {
    const said = await readMessage(server, MAX_LOGIN_BYTES);
    if (said.type === "E") throw new ServerRefused(said.body);
    const method = askIn(said);
    await client.write(whole(said));
    if (said.type === "Z") return welcome;
    note(welcome, said);
    if (method === null || method === ASK.ok || method === ASK.saslFinal) continue;
    if (method !== ASK.cleartext && method !== ASK.md5 && method !== ASK.saslContinue) return null;
    await server.write(whole(await readMessage(client, MAX_LOGIN_BYTES)));
  }
}

/**
 * Rebuilds the server's ErrorResponse. It adds a hint if the server demands a client certificate, which the client may
 * well have sent to the connector.
 */
function explained(body: Buffer, client: Channel): Buffer {
  const { sqlState, text } = errorIn(body);
  const needsHint = client.isEncrypted && sqlState === INVALID_AUTHORIZATION && /[cz]ertifi/i.test(text);
  return needsHint ? message("E", body.subarray(0, -1), `H${CERTIFICATE_HINT}\0\0`) : message("E", body);
}

function whole({ type, body }: Message): Buffer {
  return message(type, body);
}
