/**
 * Reads and prunes the binary log archive. It needs no server and no coordinator. Only a child process touches the
 * storage, which may hang.
 */
import { type ArchiveLocation, ArchiveProcess, type ArchiveResults, type ArchiveRequest } from "./process.ts";
import type { ArchivedFile, FetchResult, FetchOptions, PruneResult, ReplayPlan, ReplayStart } from "./recovery.ts";

export type { ArchiveLocation };

/** The methods reject with messages that can be shown to an operator. */
export class Archive {
  readonly #location: ArchiveLocation;
  readonly #signal: AbortSignal;

  constructor(location: ArchiveLocation, signal: AbortSignal) {
    this.#location = location;
    this.#signal = signal;
  }

  plan(start: ReplayStart): Promise<ReplayPlan> {
    return this.#request({ kind: "plan", start });
  }

  /**
   * Verifies an archived file, and writes an uncompressed binary log with exactly those of its transactions that are to
   * be replayed.
   */
  fetch(file: ArchivedFile, options: FetchOptions): Promise<FetchResult> {
    return this.#request({ kind: "fetch", file, how: options });
  }

  /** Deletes the files that end before all of these backups. */
  prune(kept: ReplayStart[]): Promise<PruneResult> {
    return this.#request({ kind: "prune", kept });
  }

  async #request<R extends ArchiveRequest>(request: R): Promise<ArchiveResults[R["kind"]]> {
    this.#signal.throwIfAborted();
    const child = new ArchiveProcess(this.#location, this.#signal);
    try {
      return await child.request(request);
    } finally {
      await child.close();
    }
  }
}
