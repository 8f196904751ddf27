/** What the connector has learned of accounts' passwords, in memory only. Spec: TLS-3 */
import type { Secret } from "./handshake.ts";

/** A session's means to log in again. */
export interface Credentials {
  /** Whether it has only the file. */
  needsLine: boolean;
  /** `line`: what the file has now. */
  secretBy: (line: string | undefined) => Secret | null;
  /** The session is over. */
  release: () => void;
}

export const FROM_FILE: Credentials = {
  needsLine: true,
  secretBy: (line) => (line === undefined ? null : { password: Buffer.from(line) }),
  release: () => {},
};

interface Learned {
  secret: Secret;
  /** What the file had at that time. */
  line: string | undefined;
}

/** One for each connector. A password is forgotten with the last session that needs it. */
export class LearnedSecrets {
  readonly #accounts = new Map<string, Learned & { sessions: number }>();

  /** The account's older sessions move with the latest secret too: a server ends no session when a password changes. */
  hold(account: string, latest: Learned): Credentials {
    const held = this.#accounts.get(account) ?? { ...latest, sessions: 0 };
    this.#accounts.set(account, Object.assign(held, latest, { sessions: held.sessions + 1 }));
    return {
      needsLine: false,
      // A line that was changed since then is newer.
      secretBy: (line) => (line === held.line ? null : FROM_FILE.secretBy(line)) ?? held.secret,
      release: () => {
        held.sessions -= 1;
        if (held.sessions === 0) this.#accounts.delete(account);
      },
    };
  }
}
