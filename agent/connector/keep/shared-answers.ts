/** Lets one session ask its server for all that move with it. */
export class SharedAnswers<T> {
  readonly #forMs: number;
  readonly #answers = new Map<string, Promise<T>>();

  /** An answer is forgotten `forMs` after it has come. */
  constructor(forMs: number) {
    this.#forMs = forMs;
  }

  /** The answer that another session has got for this key, or is waiting for; else that of `ask`. */
  get(key: string, ask: () => Promise<T>): Promise<T> {
    const known = this.#answers.get(key);
    // The session that was asked may have ended: then the next one asks.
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
