/** A cache of query results, so that one session queries its server for all sessions that move at the same time. */
export class SharedQueryCache<T> {
  readonly #ttlMs: number;
  readonly #results = new Map<string, Promise<T>>();

  /** A result is dropped `ttlMs` after it has arrived. */
  constructor(ttlMs: number) {
    this.#ttlMs = ttlMs;
  }

  /** Returns the result that another session has for this key, or is waiting for. If there is none, calls `query`. */
  get(key: string, query: () => Promise<T>): Promise<T> {
    const known = this.#results.get(key);
    // The session that ran the query may have ended. In that case the next session runs it.
    if (known) return known.catch(() => this.get(key, query));
    const result = query();
    const forget = (): boolean => this.#results.get(key) === result && this.#results.delete(key);
    this.#results.set(key, result);
    result.then(() => setTimeout(forget, this.#ttlMs).unref(), forget);
    return result;
  }

  clear(): void {
    this.#results.clear();
  }
}
