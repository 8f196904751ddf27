/**
 * Keeps a starting server away from its WAL archive until it has replayed its local WAL. PostgreSQL runs
 * `restore_command` for each segment before it looks in `pg_wal`, so an archive that hangs or is down would keep every
 * server from starting. The agent therefore blocks access to the archive during startup, and unblocks it early if the
 * server cannot continue without it.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";
import { waitsAtTheEnd } from "../wal/end-of-log.ts";
import { recoveringProcesses } from "../host/recovery-progress.ts";
import { endLeftRestoring, isArchiveShut, markShut, openArchive } from "./restore-command.ts";
import { until } from "../../../os/wait.ts";

/** A startup process that stays on one segment for this long is waiting for WAL that is not on its disk. */
const STANDSTILL_MS = 3_000;
const POLL_EVERY_MS = 20;
/** After this time the archive is unblocked, even if the server has not replayed all of its local WAL yet. */
const OWN_LOG_TIMEOUT_MS = 1_000;

export class ArchiveAtStart {
  readonly #dataDirectory: string;
  #isOurs = false;
  #doing = "";
  #sinceMs = 0;
  #lookedMs = 0;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Blocks the archive, if the server has one. If a freeze or a promotion has already blocked it, it stays blocked
   * until the server is told to follow a primary.
   */
  shut(settings: string[]): void {
    if (!settings.some((setting) => setting.startsWith("restore_command="))) return;
    endLeftRestoring(this.#dataDirectory);
    if (isArchiveShut(this.#dataDirectory) || lacksFirstSegment(this.#dataDirectory)) return;
    markShut(this.#dataDirectory);
    this.#isOurs = true;
    this.#sinceMs = performance.now();
  }

  /**
   * Call this repeatedly until the server is ready. It unblocks the archive if the startup process makes no progress.
   */
  look(): void {
    if (!this.#isOurs || performance.now() - this.#lookedMs < POLL_EVERY_MS) return;
    this.#lookedMs = performance.now();
    // Only the startup process shows progress: a WAL receiver whose request is refused restarts again and again.
    const startup =
      recoveringProcesses(this.#dataDirectory).find(({ title }) => /\bstartup\b/.test(title))?.title ?? "";
    const doing = /\b[0-9A-F]{24}\b/.exec(startup)?.[0] ?? startup;
    if (doing !== this.#doing) [this.#doing, this.#sinceMs] = [doing, this.#lookedMs];
    if (this.#lookedMs - this.#sinceMs >= STANDSTILL_MS) this.open();
  }

  /**
   * Call this once the server is ready. It waits until the server has replayed its local WAL, then unblocks the
   * archive.
   */
  async untilRead(connection: ServerConnection, deadline: Deadline): Promise<void> {
    if (!this.#isOurs) return;
    const patience = new Deadline(Math.min(OWN_LOG_TIMEOUT_MS, deadline.remainingMs));
    const sql = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'";
    const isOver = async () =>
      patience.isOver ||
      waitsAtTheEnd(String((await connection.askWithin(sql, patience.remainingMs))[0]?.["wait_event"]));
    // If the server does not respond, the archive is unblocked without further waiting.
    await until({ everyMs: POLL_EVERY_MS }, isOver).catch(() => {});
    this.open();
  }

  /** Unblocks the archive, but only if this object blocked it. */
  open(): void {
    if (this.#isOurs) openArchive(this.#dataDirectory);
    this.#isOurs = false;
  }
}

/**
 * Whether the segment at which `backup_label` starts is missing from `pg_wal`. A restored backup may contain no WAL,
 * and then needs the archive from the start.
 */
function lacksFirstSegment(dataDirectory: string): boolean {
  const label = readIfExists(join(dataDirectory, "backup_label")) ?? "";
  const segment = /^START WAL LOCATION: .*\(file (\w+)\)/.exec(label)?.[1];
  return segment !== undefined && !existsSync(join(dataDirectory, "pg_wal", segment));
}
