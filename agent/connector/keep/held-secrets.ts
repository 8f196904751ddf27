/**
 * Holds the passwords and password hashes that the connector has learned from logins. They are kept in memory only.
 * Spec: TLS-3
 */

/**
 * The account's most recent secret. Sessions that logged in with an earlier password stay connected when it changes, so
 * they also use this secret to log in at their next server.
 */
export type Held<Secret> = Secret & {
  /** Call this when the session ends. */
  release: () => void;
};

/** A secret is forgotten with the last session that needs it. */
export class HeldSecrets<Secret extends object> {
  readonly #accounts = new Map<string, Held<Secret> & { sessions: number }>();

  hold(account: string, latest: Secret): Held<Secret> {
    const release = (): void => {
      held.sessions -= 1;
      if (held.sessions === 0) this.#accounts.delete(account);
    };
    const held = this.#accounts.get(account) ?? { ...latest, sessions: 0, release };
    this.#accounts.set(account, Object.assign(held, latest, { sessions: held.sessions + 1 }));
    return held;
  }
}
