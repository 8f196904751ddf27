/** The backup report and the backup jobs of a host that has a backup tool. The backup process does the actual work. */
import { statSync } from "node:fs";
import { join } from "node:path";
import type { Logger } from "pino";
import { clampArchiveReport } from "#shared/domain/archive.ts";
import type { ListedJobKind } from "#shared/domain/jobs.ts";
import { type BackupCapabilities, getBackupCapabilities, DUE_FILE } from "../../config/backup-keys.ts";
import type { AgentConfig, ServerConfig } from "../../config/config.ts";
import { registerGapCloser } from "../../engine/postgres/archive/gap-closer.ts";
import { separateSettings } from "../../engine/postgres/files/configuration.ts";
import type { Restore } from "../../engine/restore.ts";
import { bootNowMs } from "../../os/clocks.ts";
import { pollWhilePending } from "../../os/wait.ts";
import type { ConflictingTask, JobDefinition } from "../jobs/runner.ts";
import { BackupLink } from "./link.ts";
import type { BackupReport } from "#shared/domain/messages.ts";

/**
 * How long a request from the backup timer stays valid: long enough to survive a coordinator outage, but well under a
 * day.
 */
const DUE_FOR_MS = 6 * 3_600_000;
const CHECK_DEADLINE_EVERY_MS = 1_000;
/** The engine tasks that may run alongside a backup or a verification. Any other task cancels those jobs. */
const COMPATIBLE_TASKS: ReadonlySet<ConflictingTask> = new Set(["adopt", "ask-upstream", "sync", "reopen", "start"]);

interface BackupHostDeps {
  server: ServerConfig;
  abilities: BackupCapabilities;
  stateDirectory: string;
  log: Logger;
}

export class BackupHost {
  readonly link: BackupLink;
  readonly #deps: BackupHostDeps;

  private constructor(deps: BackupHostDeps, link: BackupLink) {
    this.#deps = deps;
    this.link = link;
    if (deps.abilities.tool !== "pgbackrest") return;
    registerGapCloser(deps.server.data_directory, async (fork, { signal, onStored }) => {
      await link.call({ name: "close-gaps", fork }, { signal, onProgress: onStored });
    });
  }

  /** Returns null on a host that makes no backups. */
  static open({ server, host, state_directory: stateDirectory }: AgentConfig, log: Logger): BackupHost | null {
    const abilities = server && getBackupCapabilities(server);
    if (!abilities) return null;
    return new BackupHost({ server, abilities, stateDirectory, log }, new BackupLink({ server, host }, log));
  }

  /** The definitions of the backup and verification jobs, for the job runner. Spec: BACKUP-1, BACKUP-2 */
  get works(): Record<ListedJobKind, JobDefinition> {
    return {
      backup: {
        ...this.#work("backup"),
        yieldsTo: (rival) => !COMPATIBLE_TASKS.has(rival),
        endSessions: async () => void (await this.link.call({ name: "end-sessions" })),
      },
      // A verification keeps running while the server is copied to another host. It does not touch the member's server,
      // and only competes with it for the host's resources.
      verify: { ...this.#work("verify"), yieldsTo: (rival) => rival !== "copy" && !COMPATIBLE_TASKS.has(rival) },
    };
  }

  get report(): BackupReport {
    const { abilities, stateDirectory } = this.#deps;
    const { archive, hasTimer, atBootMs = 0 } = this.link.status ?? {};
    const aged = archive && {
      ...archive,
      ...clampArchiveReport({ ...archive, ageMs: archive.ageMs + bootNowMs() - atBootMs }),
    };
    return { ...abilities, due: readDueRequest(stateDirectory), archive: aged, hasTimer };
  }

  /**
   * Has the backup process restore a backup. The restore is aborted if it reports no progress within the task's
   * deadline. Spec: BACKUP-3
   */
  readonly restore: Restore = async ({ tablespaces, ...place }, task) => {
    const timeout = new AbortController();
    const restoring = this.link.call(
      { name: "restore", place, tablespaces: tablespaces && [...tablespaces] },
      {
        signal: AbortSignal.any([task.signal, timeout.signal]),
        onProgress: ({ copy, warning }) => {
          if (warning === undefined) task.deadline.restart();
          else task.warn?.(warning);
          if (copy) task.onProgress(copy);
        },
      },
    );
    const { label = "" } = await pollWhilePending(restoring, CHECK_DEADLINE_EVERY_MS, () => {
      if (task.deadline.isExpired) timeout.abort(new Error("the restore has stopped: check the backups' storage"));
    }).catch((error: Error) => {
      // Rethrow without the error's code. The engine then assigns its own code, which means that the data directory is
      // unchanged.
      throw new Error(error.message);
    });
    return label;
  };

  /**
   * Archives the end of the binary log before a rebuild discards it. The old data directory is kept, so a failure is
   * only logged.
   */
  async handOverLog(): Promise<void> {
    if (this.#deps.server.engine === "postgres") return;
    await this.link
      .call({ name: "hand-over" })
      .catch(({ message }: Error) => this.#deps.log.warn(`the end of the binary log may not be archived: ${message}`));
  }

  #work(job: ListedJobKind): Pick<JobDefinition, "run" | "discard"> {
    const { engine, data_directory: dataDirectory } = this.#deps.server;
    return {
      run: async ({ signal, onProgress, warn }) => {
        // Move the member's own settings out of `postgresql.auto.conf` before the backup. This is not left to the
        // backup process, because only the agent writes the server's settings.
        if (job === "backup" && engine === "postgres") separateSettings(dataDirectory, 0);
        return this.link.call(
          { name: "run", job },
          {
            signal,
            onProgress: ({ findings = {}, warning }) => (warning === undefined ? onProgress(findings) : warn(warning)),
          },
        );
      },
      discard: async () => void (await this.link.call({ name: "discard", job })),
    };
  }
}

function readDueRequest(stateDirectory: string): string | undefined {
  try {
    const requestedMs = statSync(join(stateDirectory, DUE_FILE), { throwIfNoEntry: false })?.mtimeMs ?? 0;
    return Math.abs(Date.now() - requestedMs) < DUE_FOR_MS ? String(Math.floor(requestedMs)) : undefined;
  } catch {
    return undefined;
  }
}
