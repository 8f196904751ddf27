/** What the connector has learned of accounts' passwords, in memory only. Spec: TLS-3 */

/** The account's latest. Its older sessions move with it too: a server ends no session when a password changes. */
export type Held<Secret> = Secret & {
  /** The session is over. */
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
