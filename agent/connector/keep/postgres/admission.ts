/** A client's login at PostgreSQL. The server judges it, by its own rules. Spec: TLS-3 */
import type { Socket } from "node:net";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { Channel } from "../channel.ts";
import { HeldSecrets } from "../held-secrets.ts";
import { BeginAgain, type KeepingOptions } from "../keeper.ts";
import { logIn, note, prove, type Welcome } from "./login.ts";
import { errorIn, int32, message, type Message, readMessage } from "./messages.ts";
import { LineVerdicts, type Typed } from "./passwords.ts";
import { ASK, askIn, MAX_LOGIN_BYTES, mechanismsIn, readAnswer, refusal, ServerRefused } from "./requests.ts";
import { beginScram, challengeClient, deriveKeys, SCRAM } from "./scram.ts";
import { type Manner, type Startup, Startups } from "./startup.ts";

const INVALID_AUTHORIZATION = "28000";
/** A client whose line is still in doubt after so many is asked for its password. */
const MAX_TRIALS = 3;
const CERTIFICATE_HINT =
  'TLS ends in the connector, which cannot pass a client certificate on. Use a connector with client_tls = "passthrough".';

/** A session that has logged in, and whose login the connector can repeat. */
export interface Admitted {
  startup: Startup;
  welcome: Welcome;
  /** Whether only `password_file` has the password for its next login. */
  needsLine: boolean;
  logInAgain: (server: Channel) => Promise<Welcome>;
  /** Forgets its password. */
  release: () => void;
}

/** What a client's earlier connections to a server have shown. */
interface Progress extends Manner {
  trials: number;
}

/** A login in which the server has said how the client must prove itself. */
interface Asked {
  client: Channel;
  server: Channel;
  startup: Startup;
  progress: Progress;
  request: Message;
  /** What the server has said before that, and the client has not been told yet. */
  before: Buffer[];
}

/** One for each connector. */
export class Admissions {
  readonly startups = new Startups();
  readonly #options: Pick<KeepingOptions, "passwordFor" | "onOutdated">;
  readonly #progress = new WeakMap<Socket, Progress>();
  readonly #typed = new HeldSecrets<Typed>();
  readonly #verdicts = new LineVerdicts();
  /** The file's passwords with which sessions have moved. The keys of SCRAM are kept with these bytes. */
  readonly #lines = new Map<string, Buffer>();

  constructor(options: Pick<KeepingOptions, "passwordFor" | "onOutdated">) {
    this.#options = options;
  }

  /** With a reason the session cannot be kept, and all further bytes pass unread. */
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

  /** No client gets this connection. */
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
    // SCRAM cannot be relayed from one TLS connection to another: the server would take it for an attack.
    const mustComplete = isScram && client.isEncrypted;
    const isRelayed = !wantsPassword || !mayAsk || (!canMove && !mustComplete);
    let password: Buffer | null = null;
    if (isRelayed || (line !== undefined && method === ASK.md5)) server.unread(whole(request));
    else if (line !== undefined && isScram) password = await this.#useLine(asked, line);
    else {
      password = await askPassword(asked);
      await prove(server, request, { user: startup.user, password });
    }
    await tellBefore(asked);
    const welcome = await relay(client, server);
    if (!welcome || !canMove) return "not-supported";
    if (wantsPassword && line === undefined && !password) return "no-password";
    const typed = password && this.#typed.hold(`${startup.user}\0${startup.database}`, { password, line });
    // Its client may have insisted on SCRAM, so that no false server learns the password.
    const session = { startup, typed, isPlain: asked.progress.isPlain, isScramOnly: isScram && !typed };
    const logInAgain = (next: Channel): Promise<Welcome> => this.#logInAgain(next, session);
    return { startup, welcome, needsLine: wantsPassword && !typed, logInAgain, release: () => typed?.release() };
  }

  /** Completes SCRAM on both sides. If the line is outdated, asks the client for its password instead, and resolves with that. */
  async #useLine(asked: Asked, line: string): Promise<Buffer | null> {
    const { client, server, request, progress } = asked;
    const challenge = await beginScram(server, mechanismsIn(request));
    const keys = await this.#verdicts.of(challenge, line);
    if (keys === undefined && progress.trials < MAX_TRIALS)
      this.#beginAgain(asked, { isTrial: true, trials: progress.trials + 1 });
    if (!keys) {
      const password = await askPassword(asked);
      await challenge.answer(await deriveKeys(password, challenge, server));
      return password;
    }
    await tellBefore(asked);
    const last = await challengeClient(client, challenge, keys);
    // A wrong password is refused by the server, and is in its log.
    await challenge.answer(last && keys);
    if (last) await client.write(last);
    return null;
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

/** As libpq's `prefer` does: `pg_hba.conf` may have other rules for connections without TLS. */
function mayTryPlain({ client, server, request }: Asked): boolean {
  const isRejected = request.type === "E" && errorIn(request.body).sqlState === INVALID_AUTHORIZATION;
  return isRejected && server.prefersTls && server.isEncrypted && !client.isEncrypted;
}

/** Before its request a server may name the version of the protocol that it speaks. */
async function readRequest(server: Channel): Promise<Pick<Asked, "request" | "before">> {
  for (const before: Buffer[] = []; ;) {
    const said = await readMessage(server, MAX_LOGIN_BYTES);
    if (said.type !== "v" && said.type !== "N") return { request: said, before };
    before.push(whole(said));
  }
}

async function tellBefore({ client, before }: Asked): Promise<void> {
  if (before.length > 0) await client.write(Buffer.concat(before.splice(0)));
}

async function askPassword(asked: Asked): Promise<Buffer> {
  await tellBefore(asked);
  await asked.client.write(message("R", int32(ASK.cleartext)));
  const body = await readAnswer(asked.client);
  if (body.length === 0 || body.indexOf(0) !== body.length - 1) throw refusal("invalid password packet size", "08P01");
  return Buffer.from(body.subarray(0, -1));
}

/** Relays the rest of a login. Resolves with null as soon as it is clear that the connector could not repeat it. */
async function relay(client: Channel, server: Channel): Promise<Welcome | null> {
  const welcome: Welcome = { key: null, parameters: [] };
  for (;;) {
    const said = await readMessage(server, MAX_LOGIN_BYTES);
    if (said.type === "E") throw new ServerRefused(said.body);
    const [method, isScram] = [askIn(said), mechanismsIn(said).includes(SCRAM)];
    // libpq refuses a server that offers channel binding on a connection without TLS.
    await client.write(isScram ? message("R", int32(ASK.sasl), `${SCRAM}\0\0`) : whole(said));
    if (said.type === "Z") return welcome;
    note(welcome, said);
    if (method === null || method === ASK.ok || method === ASK.saslFinal) continue;
    if (!isScram && method !== ASK.cleartext && method !== ASK.md5 && method !== ASK.saslContinue) return null;
    await server.write(whole(await readMessage(client, MAX_LOGIN_BYTES)));
  }
}

/** The server's error, with a hint if it misses a certificate that the client may well have. */
function explained(body: Buffer, client: Channel): Buffer {
  const { sqlState, text } = errorIn(body);
  const needsHint = client.isEncrypted && sqlState === INVALID_AUTHORIZATION && /[cz]ertifi/i.test(text);
  return needsHint ? message("E", body.subarray(0, -1), `H${CERTIFICATE_HINT}\0\0`) : message("E", body);
}

function whole({ type, body }: Message): Buffer {
  return message(type, body);
}
