/** What a host with a backup tool reports, and the jobs that it can do. */
import { statSync } from "node:fs";
import { join } from "node:path";
import type { Logger } from "pino";
import type { BackupReport } from "#shared/domain/backup.ts";
import type { ListedKind } from "#shared/domain/jobs.ts";
import type { AgentConfig, ServerConfig } from "../config/config.ts";
import type { ArchiveHost, ArchiveWatcher } from "./driver.ts";
import type { Rival, Work } from "../member/jobs/runner.ts";
import { Backups } from "./backups.ts";
import { type Abilities, abilitiesOf, DUE_FILE } from "../config/backup-keys.ts";
import { verifyWork } from "./verify-job.ts";
import { watchInReigns, watchTimer } from "./watches.ts";
import type { Restore } from "../engine/restore.ts";

/** A timer's request outlasts an outage of the coordinator, and not the day. */
const DUE_FOR_MS = 6 * 3_600_000;
/** Every other task ends a backup and a verification. */
const HARMLESS: ReadonlySet<Rival> = new Set(["adopt", "ask-upstream", "sync", "reopen", "start"]);

interface Parts {
  server: ServerConfig;
  backups: Backups;
  abilities: Abilities;
  stateDirectory: string;
  log: Logger;
}

export class BackupHost {
  readonly #parts: Parts;
  readonly #closing = new AbortController();
  #archive: ArchiveWatcher | undefined;
  #hasTimer: boolean | undefined;

  private constructor(parts: Parts) {
    this.#parts = parts;
    watchTimer(this.#closing.signal, (isOn) => (this.#hasTimer = isOn));
  }

  /** Null on a host that makes no backups. */
  static async open(config: AgentConfig, log: Logger): Promise<BackupHost | null> {
    const { server, host, state_directory: stateDirectory } = config;
    const abilities = server && abilitiesOf(server);
    if (!abilities) return null;
    return new BackupHost({ server, backups: await Backups.open(server, host, log), abilities, stateDirectory, log });
  }

  /** Spec: BACKUP-1, BACKUP-2 */
  get works(): Record<ListedKind, Work> {
    const { backups, server } = this.#parts;
    return {
      backup: {
        run: async (task) => {
          const { label, bytes } = await backups.make(task.signal, task);
          return { label, bytes, totalBytes: bytes };
        },
        yieldsTo: (rival) => !HARMLESS.has(rival),
        endSessions: () => backups.endSessions(),
        discard: () => backups.discard(),
      },
      // It leaves the member's server alone, and only competes with it for the host.
      verify: { ...verifyWork(server), yieldsTo: (rival) => rival !== "copy" && !HARMLESS.has(rival) },
    };
  }

  watchArchive(member: ArchiveHost["member"]): void {
    const { backups, log } = this.#parts;
    this.#archive = watchInReigns(member, (noted) => backups.watchArchive({ member: noted, log }));
  }

  get report(): BackupReport {
    const { abilities, stateDirectory } = this.#parts;
    return { ...abilities, due: dueIn(stateDirectory), archive: this.#archive?.report, hasTimer: this.#hasTimer };
  }

  readonly restore: Restore = (place, task) => this.#parts.backups.restore(place, task);

  /** Called before a rebuild gives up the server's log. */
  async handOverLog(): Promise<void> {
    await this.#archive?.handOver?.();
  }

  async close(): Promise<void> {
    this.#closing.abort();
    await this.#archive?.close();
  }
}

function dueIn(stateDirectory: string): string | undefined {
  try {
    const askedMs = statSync(join(stateDirectory, DUE_FILE), { throwIfNoEntry: false })?.mtimeMs ?? 0;
    return Math.abs(Date.now() - askedMs) < DUE_FOR_MS ? String(Math.floor(askedMs)) : undefined;
  } catch {
    return undefined;
  }
}
