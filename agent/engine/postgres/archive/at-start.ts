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
import { isWaitingForWal } from "../wal/end-of-log.ts";
import { listRecoveryProcesses } from "../host/recovery-progress.ts";
import {
  killOrphanedRestoreCommands,
  isArchiveBlocked,
  markArchiveBlocked,
  unblockArchive,
} from "./restore-command.ts";
import { until } from "../../../os/wait.ts";

/** A startup process that stays on one segment for this long is waiting for WAL that is not on its disk. */
const STALL_TIMEOUT_MS = 3_000;
const POLL_EVERY_MS = 20;
/** After this time the archive is unblocked, even if the server has not replayed all of its local WAL yet. */
const LOCAL_WAL_TIMEOUT_MS = 1_000;

export class ArchiveAtStart {
  readonly #dataDirectory: string;
  #hasBlocked = false;
  #activity = "";
  #sinceMs = 0;
  #checkedAtMs = 0;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Blocks the archive for this start, if the server has a `restore_command` and can start without it. A block that a
   * freeze or a promotion has set is left alone: it stays until the server is told to follow a primary.
   */
  block(settings: string[]): void {
    if (!settings.some((setting) => setting.startsWith("restore_command="))) return;
    killOrphanedRestoreCommands(this.#dataDirectory);
    if (isArchiveBlocked(this.#dataDirectory) || isFirstSegmentMissing(this.#dataDirectory)) return;
    markArchiveBlocked(this.#dataDirectory);
    this.#hasBlocked = true;
    this.#sinceMs = performance.now();
  }

  /**
   * Call this repeatedly until the server is ready. It unblocks the archive if the startup process makes no progress.
   */
  checkProgress(): void {
    if (!this.#hasBlocked || performance.now() - this.#checkedAtMs < POLL_EVERY_MS) return;
    this.#checkedAtMs = performance.now();
    // Only the startup process shows progress: a WAL receiver whose request is refused restarts again and again.
    const startup =
      listRecoveryProcesses(this.#dataDirectory).find(({ title }) => /\bstartup\b/.test(title))?.title ?? "";
    const activity = /\b[0-9A-F]{24}\b/.exec(startup)?.[0] ?? startup;
    if (activity !== this.#activity) [this.#activity, this.#sinceMs] = [activity, this.#checkedAtMs];
    if (this.#checkedAtMs - this.#sinceMs >= STALL_TIMEOUT_MS) this.unblock();
  }

  /**
   * Call this once the server is ready. It waits until the server has replayed its local WAL, then unblocks the
   * archive.
   */
  async unblockAfterLocalReplay(connection: ServerConnection, deadline: Deadline): Promise<void> {
    if (!this.#hasBlocked) return;
    const timeout = new Deadline(Math.min(LOCAL_WAL_TIMEOUT_MS, deadline.remainingMs));
    const sql = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'";
    const isOver = async () =>
      timeout.isExpired ||
      isWaitingForWal(String((await connection.queryWithin(sql, timeout.remainingMs))[0]?.["wait_event"]));
    // If the server does not respond, the archive is unblocked without further waiting.
    await until({ everyMs: POLL_EVERY_MS }, isOver).catch(() => {});
    this.unblock();
  }

  /** Unblocks the archive, but only if this object blocked it. */
  unblock(): void {
    if (this.#hasBlocked) unblockArchive(this.#dataDirectory);
    this.#hasBlocked = false;
  }
}

/**
 * Whether the segment at which `backup_label` starts is missing from `pg_wal`. A restored backup may contain no WAL,
 * and then needs the archive from the start.
 */
function isFirstSegmentMissing(dataDirectory: string): boolean {
  const label = readIfExists(join(dataDirectory, "backup_label")) ?? "";
  const segment = /^START WAL LOCATION: .*\(file (\w+)\)/.exec(label)?.[1];
  return segment !== undefined && !existsSync(join(dataDirectory, "pg_wal", segment));
}
