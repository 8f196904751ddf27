/** A cache of query results, so that one session queries its server for all sessions that move at the same time. */
export class SharedAnswers<T> {
  readonly #forMs: number;
  readonly #answers = new Map<string, Promise<T>>();

  /** A result is dropped `ttlMs` after it has arrived. */
  constructor(forMs: number) {
    this.#forMs = forMs;
  }

  /** Returns the result that another session has for this key, or is waiting for. If there is none, calls `query`. */
  get(key: string, ask: () => Promise<T>): Promise<T> {
    const known = this.#answers.get(key);
    // The session that ran the query may have ended. In that case the next session runs it.
    if (known) return known.catch(() => this.get(key, ask));
    const answer = ask();
    const forget = (): boolean => this.#answers.get(key) === answer && this.#answers.delete(key);
    this.#answers.set(key, answer);
    answer.then(() => setTimeout(forget, this.#forMs).unref(), forget);
    return answer;
  }

  clear(): void {
    this.#answers.clear();
  }
}
