/**
 * A server that starts must first read its own log. It asks the archive for each segment before it looks on its own
 * disk, so an archive that hangs or is down would keep every server down. So the agent shuts the archive until the
 * server has read its own log, and opens it earlier if the server cannot continue without it.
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

/** A startup process that stays at one segment for this long waits for log that its disk does not have. */
const STANDSTILL_MS = 3_000;
const POLL_EVERY_MS = 20;
/** After this time the server reads the rest of its own log with the archive open. */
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
   * Shuts the archive, if the server has one. Where a freeze or a promotion has shut it before, it stays shut until the
   * server is told to follow.
   */
  shut(settings: string[]): void {
    if (!settings.some((setting) => setting.startsWith("restore_command="))) return;
    endLeftRestoring(this.#dataDirectory);
    if (isArchiveShut(this.#dataDirectory) || lacksFirstSegment(this.#dataDirectory)) return;
    markShut(this.#dataDirectory);
    this.#isOurs = true;
    this.#sinceMs = performance.now();
  }

  /** To be called while the server is not ready: opens the archive when the server cannot continue without it. */
  look(): void {
    if (!this.#isOurs || performance.now() - this.#lookedMs < POLL_EVERY_MS) return;
    this.#lookedMs = performance.now();
    // A receiver that is refused its WAL starts again and again, which is no progress.
    const startup =
      recoveringProcesses(this.#dataDirectory).find(({ title }) => /\bstartup\b/.test(title))?.title ?? "";
    const doing = /\b[0-9A-F]{24}\b/.exec(startup)?.[0] ?? startup;
    if (doing !== this.#doing) [this.#doing, this.#sinceMs] = [doing, this.#lookedMs];
    if (this.#lookedMs - this.#sinceMs >= STANDSTILL_MS) this.open();
  }

  /** To be called when the server is ready: waits until it has read its own log, then opens the archive. */
  async untilRead(connection: ServerConnection, deadline: Deadline): Promise<void> {
    if (!this.#isOurs) return;
    const patience = new Deadline(Math.min(OWN_LOG_TIMEOUT_MS, deadline.remainingMs));
    const sql = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'";
    const isOver = async () =>
      patience.isOver ||
      waitsAtTheEnd(String((await connection.askWithin(sql, patience.remainingMs))[0]?.["wait_event"]));
    // If the server does not answer, the archive opens without the wait.
    await until({ everyMs: POLL_EVERY_MS }, isOver).catch(() => {});
    this.open();
  }

  /** Opens the archive if this object has shut it. */
  open(): void {
    if (this.#isOurs) openArchive(this.#dataDirectory);
    this.#isOurs = false;
  }
}

/** A restored backup may have no WAL of its own. */
function lacksFirstSegment(dataDirectory: string): boolean {
  const label = readIfExists(join(dataDirectory, "backup_label")) ?? "";
  const segment = /^START WAL LOCATION: .*\(file (\w+)\)/.exec(label)?.[1];
  return segment !== undefined && !existsSync(join(dataDirectory, "pg_wal", segment));
}
