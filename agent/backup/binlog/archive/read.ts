/** Reads the archive of the binary log. It needs no server and no coordinator, and only a child process touches the storage. */
import { type ArchivePlace, ArchiveProcess, type Answers, type Request } from "./process.ts";

export type { ArchivePlace };

/** Where a backup stands. */
export interface Start {
  /** `gtid_executed`, or MariaDB's `gtid_binlog_pos`. */
  gtids: string;
  /** Null if the backup does not say. Then the archive must be that of one dataservice. */
  systemId: string | null;
}

export interface ArchivedFile {
  name: string;
  /** As it is stored. */
  bytes: number;
  /** Every commit before this time is in this file, or before it. */
  completeToWallMs: number;
  systemId: string;
  /** The last position in it that has survived. */
  last: number;
}

export interface Replay {
  /** Whose archive it is; null if there is none. */
  systemId: string | null;
  /** The surviving history behind the backup, in order, up to the first gap. */
  files: ArchivedFile[];
  /** Every commit before this time is in the backup or in `files`; null if the archive does not continue the backup. */
  completeToWallMs: number | null;
  /** Why `files` end before the archive does. */
  gap: string | null;
  /** There is no archive, or it ends before the backup. `gap` says that too. */
  endsBefore: boolean;
}

export interface Fetching {
  /** What the server has so far. */
  gtids: string;
  into: string;
  /** The first transaction of this time or a later one ends the replay. */
  untilWallMs?: number | undefined;
}

export interface Fetched {
  /** What the server has afterwards. */
  gtids: string;
  count: number;
  last: { gtid: string; wallMs: number } | null;
  /** The transaction before which it has stopped. */
  next: Fetched["last"];
  /** Whether it has stopped at `untilWallMs`. */
  isReached: boolean;
}

export interface Pruned {
  files: number;
  bytes: number;
}

/** The methods reject with a sentence for people. */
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

  /** Checks a file, and writes a plain binary log with exactly those of its transactions that are to be replayed. */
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
