/**
 * Reads and prunes the binary log archive. It needs no server and no coordinator. Only a child process touches the
 * storage, which may hang.
 */
import { type ArchivePlace, ArchiveProcess, type Answers, type Request } from "./process.ts";
import type { ArchivedFile, Fetched, Fetching, Pruned, Replay, Start } from "./recovery.ts";

export type { ArchivePlace };

/** The methods reject with messages that can be shown to an operator. */
export class Archive {
  readonly #place: ArchivePlace;
  readonly #signal: AbortSignal;

  constructor(place: ArchivePlace, signal: AbortSignal) {
    this.#place = place;
    this.#signal = signal;
  }

  plan(start: Start): Promise<Replay> {
    return this.#ask({ kind: "plan", start });
  }

  /**
   * Verifies an archived file, and writes an uncompressed binary log with exactly those of its transactions that are to
   * be replayed.
   */
  fetch(file: ArchivedFile, how: Fetching): Promise<Fetched> {
    return this.#ask({ kind: "fetch", file, how });
  }

  /** Deletes the files that end before all of these backups. */
  prune(kept: Start[]): Promise<Pruned> {
    return this.#ask({ kind: "prune", kept });
  }

  async #ask<R extends Request>(request: R): Promise<Answers[R["kind"]]> {
    this.#signal.throwIfAborted();
    const child = new ArchiveProcess(this.#place, this.#signal);
    try {
      return await child.ask(request);
    } finally {
      await child.close();
    }
  }
}
