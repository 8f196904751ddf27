/** What the connector knows of accounts' passwords, in memory only. Spec: TLS-3 */
import { createHash } from "node:crypto";
import type { Channel } from "../channel.ts";
import type { Credential } from "./login.ts";
import { errorIn, message, readMessage } from "./messages.ts";
import { MAX_LOGIN_BYTES, ServerRefused } from "./requests.ts";
import { type Challenge, deriveKeys, type Salting, type ScramKeys } from "./scram.ts";

const INVALID_PASSWORD = "28P01";
/** A line with `*` for the user matches whatever strangers name. */
const MAX_VERDICTS = 4_096;

/** A password that clients have sent, and the server has accepted. */
export interface Typed {
  password: Credential;
  /** What the file had at that time. */
  line: string | undefined;
}

/**
 * Whether a line of the file has the password that the server has. A client's proof can only be checked against the line, so an outdated
 * one would lock the account out. A new password has a new salt: the line is tried once for each.
 */
export class LineVerdicts {
  readonly #verdicts = new Map<string, Promise<ScramKeys | null | undefined>>();

  /** The line's keys; null if it is outdated, and undefined if it has not been tried. Waits for a trial that has begun. */
  async of(salting: Salting, line: string): Promise<ScramKeys | null | undefined> {
    return this.#verdicts.get(keyOf(salting, line));
  }

  /** Answers `challenge` with the line, unless that has been tried. Resolves with whether it was refused. Throws `ServerRefused`. */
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

/** Rejects when the server has closed. Until then the session counts towards the account's limit. */
async function leave(server: Channel): Promise<void> {
  for (;;) if ((await readMessage(server, MAX_LOGIN_BYTES)).type === "Z") await server.write(message("X"));
}
