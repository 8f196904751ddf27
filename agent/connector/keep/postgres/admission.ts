/**
 * Handles a client's login at PostgreSQL. The server decides whether to accept it, by its own `pg_hba.conf`.
 *
 * Poolers instead check logins themselves, with verifiers from `pg_authid`. That needs an account that can read all of
 * them, and failed guesses would not reach the server's log.
 *
 * The client cannot always be asked for its password, because `channel_binding=require` and `require_auth` refuse that.
 * The connector then needs a line of the password file. It tests that line in a trial login before trusting it, because
 * an outdated line would lock the account out. It does not log in with the line ahead of every client, because anybody
 * could then open sessions. Spec: TLS-3
 */
import type { Socket } from "node:net";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { Channel } from "../channel.ts";
import { HeldSecrets } from "../held-secrets.ts";
import type { KeepingOptions } from "../keeper.ts";
import { type Credential, logIn, recordBackendInfo, authenticate, type BackendInfo } from "./login.ts";
import { parseErrorResponse, int32, message, type Message, readMessage } from "./messages.ts";
import { FilePasswordChecks, type AcceptedPassword } from "./passwords.ts";
import {
  AUTH_CODE,
  readAuthCode,
  MAX_LOGIN_BYTES,
  parseSaslMechanisms,
  readAuthResponse,
  refusal,
  ServerRefused,
} from "./auth-messages.ts";
import {
  beginScram,
  type ScramChallenge,
  challengeClient,
  looksLikeDowngrade,
  deriveKeys,
  offerScram,
  recoverKeys,
  SCRAM,
  type ScramKeys,
} from "./scram.ts";
import { type ConnectOptions, type Startup, StartupNegotiator } from "./startup.ts";
import { RestartLogin } from "../errors.ts";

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
export interface AdmittedPostgresClient {
  startup: Startup;
  backendInfo: BackendInfo;
  /** Whether `password_file` is the only source of the password for the next login. */
  needsPasswordFile: boolean;
  logInAgain: (server: Channel) => Promise<BackendInfo>;
  /** Releases the session's hold on the password in memory. */
  release: () => void;
}

/** What earlier server connections have shown during this client's login. */
interface LoginProgress extends ConnectOptions {
  trials: number;
  /** The client has been sent AuthenticationSASL, and its SASLInitialResponse is waiting unread in the channel. */
  hasAnswered?: true;
}

/** A login in which the server has responded to the StartupMessage, normally with an authentication request. */
interface AuthContext {
  client: Channel;
  server: Channel;
  startup: Startup;
  progress: LoginProgress;
  request: Message;
  /** Messages that the server sent before `request`, and that have not been forwarded to the client yet. */
  before: Buffer[];
}

/** Each connector has one instance. */
export class PostgresAdmission {
  readonly startups = new StartupNegotiator();
  readonly #options: Pick<KeepingOptions, "passwordFor" | "onOutdated">;
  readonly #progress = new WeakMap<Socket, LoginProgress>();
  readonly #clientPasswords = new HeldSecrets<AcceptedPassword>();
  readonly #filePasswordChecks = new FilePasswordChecks();
  /**
   * The passwords from `password_file` with which sessions have moved. The buffers are reused, because derived SCRAM
   * keys are cached by buffer identity.
   */
  readonly #filePasswords = new Map<string, Buffer>();

  constructor(options: Pick<KeepingOptions, "passwordFor" | "onOutdated">) {
    this.#options = options;
  }

  /**
   * Runs the login. If it resolves with a reason, the session can never move to another server, and all further bytes
   * pass uninspected.
   */
  async admit(client: Channel, server: Channel): Promise<AdmittedPostgresClient | CutReason> {
    const progress = this.#progress.get(client.link.raw) ?? { isPlain: false, isTrial: false, trials: 0 };
    const startup = await this.startups.forwardStartup({ client, server }, progress);
    if (!startup) return "client-tls";
    try {
      const auth = { client, server, startup, progress, ...(await readAuthRequest(server)) };
      if (mayTryPlain(auth)) this.#restartLogin(auth, { isPlain: true });
      if (progress.isTrial) await this.#testFilePassword(auth);
      return await this.#authenticate(auth);
    } catch (error) {
      if (!(error instanceof ServerRefused)) throw error;
      await client.write(addCertificateHint(error.body, client));
      return "not-supported";
    }
  }

  #restartLogin({ client, startup, progress }: AuthContext, changes: Partial<LoginProgress>): never {
    this.#progress.set(client.link.raw, { ...progress, ...changes });
    client.unread(startup.packet);
    throw new RestartLogin();
  }

  /**
   * Uses this server connection only to test the password in `password_file`, and then restarts the login. No client
   * ever gets this connection.
   */
  async #testFilePassword(auth: AuthContext): Promise<never> {
    const { server, startup, request } = auth;
    if (request.type === "E") throw new ServerRefused(request.body);
    const [filePassword, mechanisms] = [this.#readFilePassword(startup, server), parseSaslMechanisms(request)];
    if (filePassword !== undefined && mechanisms.includes(SCRAM)) {
      const isOutdated = await this.#filePasswordChecks.test(
        server,
        await beginScram(server, mechanisms),
        filePassword,
      );
      if (isOutdated) this.#options.onOutdated?.(startup);
    }
    return this.#restartLogin(auth, { isTrial: false });
  }

  async #authenticate(auth: AuthContext): Promise<AdmittedPostgresClient | CutReason> {
    const { client, server, startup, request } = auth;
    const [method, isScram] = [readAuthCode(request), parseSaslMechanisms(request).includes(SCRAM)];
    const wantsPassword = isScram || method === AUTH_CODE.md5 || method === AUTH_CODE.cleartext;
    const filePassword = wantsPassword ? this.#readFilePassword(startup, server) : undefined;
    const canMove = !startup.isReplication && !server.isFallback;
    const mayAsk = client.endsTls && (client.isEncrypted || client.isLocal);
    // SCRAM cannot be relayed between two TLS connections: channel binding would make the server treat it as an attack.
    const mustComplete = isScram && client.isEncrypted;
    const isRelayed = !wantsPassword || !mayAsk || (!canMove && !mustComplete);
    let password: Credential | null = null;
    if (auth.progress.hasAnswered && !isScram && request.type !== "E") throw cannotRelay();
    if (isRelayed && isScram) await this.#relayScram(auth, filePassword);
    else if (isRelayed || (filePassword !== undefined && method === AUTH_CODE.md5)) server.unread(reencode(request));
    else if (isScram) password = await this.#completeScram(auth, filePassword);
    else {
      const text = await requestCleartextPassword(auth);
      const md5 = method === AUTH_CODE.md5 ? MD5_HASH.exec(text.toString("latin1"))?.[1] : undefined;
      password = md5 === undefined ? text : { md5 };
      await authenticate(server, request, { user: startup.user, password });
    }
    await forwardEarlyMessages(auth);
    const backendInfo = await relayRestOfLogin(client, server);
    if (!backendInfo || !canMove) return "not-supported";
    if (wantsPassword && filePassword === undefined && !password) return "no-password";
    // A hash from a pooler is stored under another key than a real password. It must not replace the password that
    // other sessions use, because only a password stays valid when the salt or method changes. Spec: TLS-3
    const account = `${startup.user}\0${startup.database}\0${Buffer.isBuffer(password) ? "password" : "hash"}`;
    const clientPassword = password && this.#clientPasswords.hold(account, { password, filePassword });
    // The client may have insisted on SCRAM so that a rogue server cannot learn the password. Later logins must then
    // use SCRAM too.
    const session = {
      startup,
      clientPassword,
      isPlain: auth.progress.isPlain,
      isScramOnly: isScram && !clientPassword,
    };
    const logInAgain = (next: Channel): Promise<BackendInfo> => this.#logInAgain(next, session);
    return {
      startup,
      backendInfo,
      needsPasswordFile: wantsPassword && !clientPassword,
      logInAgain,
      release: () => clientPassword?.release(),
    };
  }

  /**
   * Forwards the SASLInitialResponse of a client without TLS. An encrypted server would reject some, such as Npgsql's,
   * because of their channel binding flag. The connector then uses `password_file`, or connects again without TLS.
   */
  async #relayScram(auth: AuthContext, filePassword: string | undefined): Promise<void> {
    const { client, server, request, progress } = auth;
    await forwardEarlyMessages(auth);
    if (!progress.hasAnswered) await offerScram(client);
    const [response, mechanisms] = [await readMessage(client, MAX_LOGIN_BYTES), parseSaslMechanisms(request)];
    if (!server.isEncrypted || !looksLikeDowngrade(response.body, mechanisms)) return server.write(reencode(response));
    client.unread(reencode(response));
    progress.hasAnswered = true;
    if (filePassword !== undefined) {
      const challenge = await beginScram(server, mechanisms);
      const keys = await this.#findFileKeys(auth, challenge, filePassword);
      if (keys) return useKeys(client, challenge, keys);
    }
    if (!server.prefersTls) throw cannotRelay();
    return this.#restartLogin(auth, { isPlain: true });
  }

  /**
   * Completes SCRAM on both sides with the password from `password_file`, and resolves with null. If the file has none
   * or it is outdated, asks the client for its password and resolves with that.
   */
  async #completeScram(auth: AuthContext, filePassword: string | undefined): Promise<Credential | null> {
    const { client, server, request } = auth;
    const begin = () => beginScram(server, parseSaslMechanisms(request));
    let challenge: ScramChallenge | undefined;
    if (filePassword !== undefined) {
      challenge = await begin();
      const keys = await this.#findFileKeys(auth, challenge, filePassword);
      if (keys) {
        await forwardEarlyMessages(auth);
        await offerScram(client);
        await useKeys(client, challenge, keys);
        return null;
      }
    }
    const password = await requestCleartextPassword(auth);
    const recovered = await recoverKeys(client, password);
    challenge ??= await begin();
    await challenge.respond(recovered?.keys ?? (await deriveKeys(password, challenge, server)));
    if (!recovered) return password;
    await client.write(recovered.finalMessage);
    return { scram: recovered.keys };
  }

  /**
   * Returns the SCRAM keys for the file's password, or null if it is outdated. If that is not known yet, restarts the
   * login with a trial connection.
   */
  async #findFileKeys(auth: AuthContext, challenge: ScramChallenge, filePassword: string): Promise<ScramKeys | null> {
    const { trials } = auth.progress;
    const keys = await this.#filePasswordChecks.getKeys(challenge, filePassword);
    if (keys === undefined && trials < MAX_TRIALS) this.#restartLogin(auth, { isTrial: true, trials: trials + 1 });
    return keys ?? null;
  }

  async #logInAgain(
    server: Channel,
    session: { startup: Startup; clientPassword: AcceptedPassword | null; isPlain: boolean; isScramOnly: boolean },
  ): Promise<BackendInfo> {
    const { startup, clientPassword, isPlain, isScramOnly } = session;
    const filePassword = this.#readFilePassword(startup, server);
    const isFileNewer = filePassword !== undefined && filePassword !== clientPassword?.filePassword;
    if (isFileNewer && !this.#filePasswords.has(filePassword))
      this.#filePasswords.set(filePassword, Buffer.from(filePassword));
    if (!isPlain) await this.startups.negotiateTls(server);
    return logIn(server, startup, {
      password: isFileNewer ? this.#filePasswords.get(filePassword) : clientPassword?.password,
      isScramOnly,
    });
  }

  #readFilePassword({ user, database }: Startup, server: Channel): string | undefined {
    return this.#options.passwordFor({ user, database }, server);
  }
}

/** Completes SCRAM on both sides. The client must already have been sent AuthenticationSASL. */
async function useKeys(client: Channel, challenge: ScramChallenge, keys: ScramKeys): Promise<void> {
  const last = await challengeClient(client, challenge, keys);
  // If the client's proof is wrong, a wrong proof is sent on, so that the server refuses the login and logs it.
  await challenge.respond(last && keys);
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
function mayTryPlain({ client, server, request }: AuthContext): boolean {
  const isRejected = request.type === "E" && parseErrorResponse(request.body).sqlState === INVALID_AUTHORIZATION;
  return isRejected && server.prefersTls && server.isEncrypted && !client.isEncrypted;
}

/** Reads the authentication request, which NegotiateProtocolVersion and NoticeResponse messages may precede. */
async function readAuthRequest(server: Channel): Promise<Pick<AuthContext, "request" | "before">> {
  for (const before: Buffer[] = []; ;) {
    const received = await readMessage(server, MAX_LOGIN_BYTES);
    if (received.type !== "v" && received.type !== "N") return { request: received, before };
    before.push(reencode(received));
  }
}

async function forwardEarlyMessages({ client, before, progress }: AuthContext): Promise<void> {
  if (before.length > 0 && !progress.hasAnswered) await client.write(Buffer.concat(before.splice(0)));
}

async function requestCleartextPassword(auth: AuthContext): Promise<Buffer> {
  await forwardEarlyMessages(auth);
  await auth.client.write(message("R", int32(AUTH_CODE.cleartext)));
  const body = await readAuthResponse(auth.client);
  if (body.length === 0 || body.indexOf(0) !== body.length - 1) throw refusal("invalid password packet size", "08P01");
  return Buffer.from(body.subarray(0, -1));
}

/**
 * Relays the rest of a login up to ReadyForQuery. Resolves with null as soon as the server uses a method that the
 * connector could not repeat.
 */
async function relayRestOfLogin(client: Channel, server: Channel): Promise<BackendInfo | null> {
  const backendInfo: BackendInfo = { key: null, parameters: [] };
  for (;;) {
    const received = await readMessage(server, MAX_LOGIN_BYTES);
    if (received.type === "E") throw new ServerRefused(received.body);
    const method = readAuthCode(received);
    await client.write(reencode(received));
    if (received.type === "Z") return backendInfo;
    recordBackendInfo(backendInfo, received);
    if (method === null || method === AUTH_CODE.ok || method === AUTH_CODE.saslFinal) continue;
    if (method !== AUTH_CODE.cleartext && method !== AUTH_CODE.md5 && method !== AUTH_CODE.saslContinue) return null;
    await server.write(reencode(await readMessage(client, MAX_LOGIN_BYTES)));
  }
}

/**
 * Rebuilds the server's ErrorResponse. It adds a hint if the server demands a client certificate, which the client may
 * well have sent to the connector.
 */
function addCertificateHint(body: Buffer, client: Channel): Buffer {
  const { sqlState, text } = parseErrorResponse(body);
  const needsHint = client.isEncrypted && sqlState === INVALID_AUTHORIZATION && /[cz]ertifi/i.test(text);
  return needsHint ? message("E", body.subarray(0, -1), `H${CERTIFICATE_HINT}\0\0`) : message("E", body);
}

function reencode({ type, body }: Message): Buffer {
  return message(type, body);
}
