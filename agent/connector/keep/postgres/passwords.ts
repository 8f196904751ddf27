/** What the connector knows about the passwords of PostgreSQL accounts. It is kept in memory only. Spec: TLS-3 */
import { createHash } from "node:crypto";
import type { Channel } from "../channel.ts";
import type { Credential } from "./login.ts";
import { errorIn, message, readMessage } from "./messages.ts";
import { MAX_LOGIN_BYTES, ServerRefused } from "./requests.ts";
import { type Challenge, deriveKeys, type Salting, type ScramKeys } from "./scram.ts";

const INVALID_PASSWORD = "28P01";
/**
 * The cache needs a limit, because a line with `*` as the user matches any name that an unauthenticated client sends.
 */
const MAX_VERDICTS = 4_096;

/** A password that a client has sent and the server has accepted. */
export interface Typed {
  password: Credential;
  /** The account's password in `password_file` at that time. */
  line: string | undefined;
}

/**
 * Remembers whether a password in `password_file` is still the one that the server has. A client's SCRAM proof can only
 * be checked against the file, so an outdated line would lock the account out. A new password gets a new salt, so each
 * password is tested once per salt.
 */
export class LineVerdicts {
  readonly #verdicts = new Map<string, Promise<ScramKeys | null | undefined>>();

  /**
   * Returns the SCRAM keys of the file's password, null if it is outdated, or undefined if it has not been tested.
   * Waits for a test in progress.
   */
  async of(salting: Salting, line: string): Promise<ScramKeys | null | undefined> {
    return this.#verdicts.get(keyOf(salting, line));
  }

  /**
   * Answers `challenge` with the file's password, unless that has been tested already. Resolves with whether the server
   * refused the password. Throws `ServerRefused` for other errors.
   */
  async try(server: Channel, challenge: Challenge, line: string): Promise<boolean> {
    const key = keyOf(challenge, line);
    if (this.#verdicts.has(key)) return false;
    const [oldest = ""] = this.#verdicts.keys();
    if (this.#verdicts.size >= MAX_VERDICTS) this.#verdicts.delete(oldest);
    const trial = tryLine(server, challenge, line);
    this.#verdicts.set(
      key,
      trial.catch(() => void this.#verdicts.delete(key)),
    );
    return (await trial) === null;
  }
}

function keyOf({ iterations, salt }: Salting, line: string): string {
  return createHash("sha256").update(`${iterations},${salt},${line}`).digest("base64");
}

async function tryLine(server: Channel, challenge: Challenge, line: string): Promise<ScramKeys | null> {
  const keys = await deriveKeys(Buffer.from(line), challenge, server);
  try {
    await challenge.answer(keys);
  } catch (error) {
    if (error instanceof ServerRefused && errorIn(error.body).sqlState === INVALID_PASSWORD) return null;
    throw error;
  }
  await leave(server).catch(() => {});
  return keys;
}

/**
 * Sends Terminate, and rejects once the server has closed the connection. Until then the session counts towards the
 * account's connection limit.
 */
async function leave(server: Channel): Promise<void> {
  for (;;) if ((await readMessage(server, MAX_LOGIN_BYTES)).type === "Z") await server.write(message("X"));
}
