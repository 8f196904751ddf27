/** What the connector knows of accounts' passwords, in memory only. Spec: TLS-3 */
import { createHash } from "node:crypto";
import type { Channel } from "../channel.ts";
import { errorIn, message, readMessage } from "./messages.ts";
import { MAX_LOGIN_BYTES, ServerRefused } from "./requests.ts";
import { type Challenge, deriveKeys, type ScramKeys } from "./scram.ts";
import type { Startup } from "./startup.ts";

const INVALID_PASSWORD = "28P01";
/** A line with `*` for the user matches whatever strangers name. */
const MAX_VERDICTS = 4_096;

/** A password that clients have sent, and the server has accepted. */
export interface Typed {
  /** The latest. The account's older sessions move with it too: a server ends no session when a password changes. */
  password: Buffer;
  /** What the file had at that time. */
  line: string | undefined;
  /** The session is over. */
  release: () => void;
}

/** Each is forgotten with the last session that needs it. */
export class TypedPasswords {
  readonly #accounts = new Map<string, Typed & { sessions: number }>();

  hold({ user, database }: Startup, latest: Pick<Typed, "password" | "line">): Typed {
    const key = `${user}\0${database}`;
    const release = (): void => {
      typed.sessions -= 1;
      if (typed.sessions === 0) this.#accounts.delete(key);
    };
    const typed = this.#accounts.get(key) ?? { ...latest, sessions: 0, release };
    this.#accounts.set(key, Object.assign(typed, latest, { sessions: typed.sessions + 1 }));
    return typed;
  }
}

/**
 * Whether a line of the file has the password that the server has. A client's proof can only be checked against the line, so an outdated
 * one would lock the account out. A new password has a new salt: the line is tried once for each.
 */
export class LineVerdicts {
  readonly #verdicts = new Map<string, Promise<ScramKeys | null>>();

  /** `keys` is null for an outdated line. `isSpent`: the line was tried on this connection, which is over. Throws `ServerRefused`. */
  async judge(
    server: Channel,
    { challenge, line }: { challenge: Challenge; line: string },
  ): Promise<{ keys: ScramKeys | null; isSpent: boolean }> {
    const key = createHash("sha256").update(`${challenge.iterations},${challenge.salt},${line}`).digest("base64");
    for (let known = this.#verdicts.get(key); known; known = this.#verdicts.get(key)) {
      const keys = await known.catch(() => "not known" as const);
      if (keys !== "not known") return { keys, isSpent: false };
    }
    const [oldest = ""] = this.#verdicts.keys();
    if (this.#verdicts.size >= MAX_VERDICTS) this.#verdicts.delete(oldest);
    const verdict = tryLine(server, challenge, line).catch((error: unknown) => {
      this.#verdicts.delete(key);
      throw error;
    });
    this.#verdicts.set(key, verdict);
    return { keys: await verdict, isSpent: true };
  }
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
