/** What the connector knows about the passwords of PostgreSQL accounts. It is kept in memory only. Spec: TLS-3 */
import { createHash } from "node:crypto";
import type { Channel } from "../channel.ts";
import type { Credential } from "./login.ts";
import { parseErrorResponse, message, readMessage } from "./messages.ts";
import { MAX_LOGIN_BYTES, ServerRefused } from "./auth-messages.ts";
import { type ScramChallenge, deriveKeys, type SaltParameters, type ScramKeys } from "./scram.ts";

const INVALID_PASSWORD = "28P01";
/**
 * The cache needs a limit, because a line with `*` as the user matches any name that an unauthenticated client sends.
 */
const MAX_RESULTS = 4_096;

/** A password that a client has sent and the server has accepted. */
export interface AcceptedPassword {
  password: Credential;
  /** The account's password in `password_file` at that time. */
  filePassword: string | undefined;
}

/**
 * Remembers whether a password in `password_file` is still the one that the server has. A client's SCRAM proof can only
 * be checked against the file, so an outdated line would lock the account out. A new password gets a new salt, so each
 * password is tested once per salt.
 */
export class FilePasswordChecks {
  readonly #results = new Map<string, Promise<ScramKeys | null | undefined>>();

  /**
   * Returns the SCRAM keys of the file's password, null if it is outdated, or undefined if it has not been tested.
   * Waits for a test in progress.
   */
  async getKeys(salting: SaltParameters, filePassword: string): Promise<ScramKeys | null | undefined> {
    return this.#results.get(buildCacheKey(salting, filePassword));
  }

  /**
   * Answers `challenge` with the file's password, unless that has been tested already. Resolves with whether the server
   * refused the password. Throws `ServerRefused` for other errors.
   */
  async test(server: Channel, challenge: ScramChallenge, filePassword: string): Promise<boolean> {
    const key = buildCacheKey(challenge, filePassword);
    if (this.#results.has(key)) return false;
    const [oldest = ""] = this.#results.keys();
    if (this.#results.size >= MAX_RESULTS) this.#results.delete(oldest);
    const trial = testPassword(server, challenge, filePassword);
    this.#results.set(
      key,
      trial.catch(() => void this.#results.delete(key)),
    );
    return (await trial) === null;
  }
}

function buildCacheKey({ iterations, salt }: SaltParameters, filePassword: string): string {
  return createHash("sha256").update(`${iterations},${salt},${filePassword}`).digest("base64");
}

async function testPassword(
  server: Channel,
  challenge: ScramChallenge,
  filePassword: string,
): Promise<ScramKeys | null> {
  const keys = await deriveKeys(Buffer.from(filePassword), challenge, server);
  try {
    await challenge.respond(keys);
  } catch (error) {
    if (error instanceof ServerRefused && parseErrorResponse(error.body).sqlState === INVALID_PASSWORD) return null;
    throw error;
  }
  await logOut(server).catch(() => {});
  return keys;
}

/**
 * Sends Terminate, and rejects once the server has closed the connection. Until then the session counts towards the
 * account's connection limit.
 */
async function logOut(server: Channel): Promise<void> {
  for (;;) if ((await readMessage(server, MAX_LOGIN_BYTES)).type === "Z") await server.write(message("X"));
}
