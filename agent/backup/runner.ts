/** Makes the backup that the coordinator orders, beside the engine's tasks, and reports it. */
import { statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { Logger } from "pino";
import type { Task } from "#shared/core/member/state.ts";
import { boundedReport } from "#shared/domain/archive.ts";
import { type BackupReport, type BackupRun, MAX_BACKUP_TEXT } from "#shared/domain/backup.ts";
import { withoutPasswords } from "#shared/domain/secret-text.ts";
import { withWarning } from "#shared/domain/warnings.ts";
import type { AgentConfig } from "../config.ts";
import type { ArchiveHost, ArchiveWatcher, Restore } from "../engine/backup-driver.ts";
import { Refusal } from "../engine/refusal.ts";
import { Backups } from "./backups.ts";
import { type Abilities, abilitiesOf, DUE_FILE } from "./config.ts";
import { readRun, storeRun } from "./record.ts";

/** A timer's request outlasts an outage of the coordinator, and not the day. */
const DUE_FOR_MS = 6 * 3_600_000;
/** How long a switch waits for the tool's sessions to end, which it would take for long transactions. */
const RELEASE_TIMEOUT_MS = 1_000;
/** Every other task ends a backup. */
const HARMLESS: ReadonlySet<Task["kind"]> = new Set(["adopt", "ask-upstream", "sync", "reopen", "start"]);

interface Parts {
  backups: Backups;
  abilities: Abilities;
  stateDirectory: string;
  log: Logger;
  /** Called when a backup has ended. */
  onEnd: () => void;
}

export class BackupRunner {
  readonly #parts: Parts;
  #run: BackupRun | undefined;
  #archive: ArchiveWatcher | undefined;
  /** Set until a backup has ended and is cleaned up. */
  #ending: AbortController | null = null;
  /** Set until the tool and its sessions are gone. */
  #released: Promise<unknown> | null = null;
  /** How many tasks are under way beside which no backup begins. */
  #tasks = 0;

  private constructor(parts: Parts) {
    this.#parts = parts;
    this.#run = readRun(parts.stateDirectory);
    const interrupted = new Refusal("interrupted", "the agent ended during the backup: make another");
    // The tool has died with the previous agent. Its sessions and files may be left.
    if (this.#run?.state === "running") void this.#carryOut(this.#run, () => Promise.reject(interrupted));
  }

  /** Null on a host that makes no backups. */
  static async open(config: AgentConfig, log: Logger, onEnd: () => void): Promise<BackupRunner | null> {
    const { server, host, state_directory: stateDirectory } = config;
    const abilities = server && abilitiesOf(server);
    if (!abilities) return null;
    return new BackupRunner({ backups: await Backups.open(server, host, log), abilities, stateDirectory, log, onEnd });
  }

  watchArchive(member: ArchiveHost["member"]): void {
    this.#archive = this.#parts.backups.watchArchive({ member, log: this.#parts.log });
  }

  get report(): BackupReport {
    const { abilities, stateDirectory } = this.#parts;
    const archive = this.#archive?.report;
    return { ...abilities, due: dueIn(stateDirectory), run: this.#run, archive: archive && boundedReport(archive) };
  }

  readonly restore: Restore = (place, task) => this.#parts.backups.restore(place, task);

  /** `id`: the backup that the newest reply orders. Each runs once, and only while it is ordered. Spec: BACKUP-1 */
  obey(id: string | undefined): void {
    if (id === this.#run?.id) return;
    this.#ending?.abort(new Refusal("cancelled", "the coordinator has withdrawn the order"));
    // A later reply repeats the order.
    if (id === undefined || this.#ending !== null || this.#tasks > 0) return;
    const run: BackupRun = { id, state: "running", bytes: null, totalBytes: null, label: "", code: "", detail: "" };
    this.#record(run);
    const { backups, log } = this.#parts;
    const note = (change: Partial<BackupRun>): void => void (this.#run = { ...(this.#run ?? run), ...change });
    const warn = (text: string): void => {
      log.warn(withoutPasswords(text));
      note({ warnings: withWarning(this.#run?.warnings ?? [], text) });
    };
    void this.#carryOut(run, (signal) => backups.make(signal, { onProgress: note, warn }));
  }

  /**
   * Kills the tool before `work` begins; its sessions are terminated meanwhile. Only `prepare` waits for that: any other task
   * must reach the engine at once, or a later fence could overtake it. `copy` is that of this server for another host.
   * Spec: BACKUP-2
   */
  async giveWayTo<T>(task: Task["kind"] | "copy", work: () => Promise<T>): Promise<T> {
    if (task !== "copy" && HARMLESS.has(task)) return work();
    this.#ending?.abort(new Refusal("gave-way", `the server was needed for '${task}': make another backup`));
    this.#tasks += 1;
    try {
      if (task === "prepare" && this.#released) await Promise.race([this.#released, pause(RELEASE_TIMEOUT_MS)]);
      return await work();
    } finally {
      this.#tasks -= 1;
    }
  }

  async close(): Promise<void> {
    this.#ending?.abort(new Refusal("interrupted", "the agent was stopped during the backup: make another"));
    await Promise.all([this.#released, this.#archive?.close()]);
  }

  async #carryOut(run: BackupRun, make: (signal: AbortSignal) => ReturnType<Backups["make"]>): Promise<void> {
    const { backups, log, onEnd } = this.#parts;
    this.#ending = new AbortController();
    const ended = make(this.#ending.signal).then(
      ({ label, bytes }): BackupRun => ({ ...run, state: "done", label, bytes, totalBytes: bytes }),
      async (error: Error): Promise<BackupRun> => {
        const wasKilled = error instanceof Refusal;
        // A server that is down has no sessions.
        if (wasKilled) await backups.endSessions().catch((why: unknown) => log.debug(String(why)));
        return { ...run, state: "failed", code: wasKilled ? error.code : "tool-failed", detail: error.message };
      },
    );
    this.#released = ended;
    const result = await ended;
    this.#released = null;
    if (result.state === "failed")
      await backups
        .discard()
        .catch((why: unknown) => log.warn({ why: String(why) }, "a partial backup was not deleted"));
    this.#record({ ...result, warnings: this.#run?.warnings });
    this.#ending = null;
    onEnd();
  }

  #record(run: BackupRun): void {
    const { stateDirectory, log } = this.#parts;
    // A poll with longer texts would be refused as a whole.
    const label = run.label.slice(-MAX_BACKUP_TEXT.label);
    this.#run = { ...run, label, detail: run.detail.slice(0, MAX_BACKUP_TEXT.detail) };
    log[run.state === "failed" ? "warn" : "info"](this.#run, `backup ${run.state}`);
    try {
      storeRun(stateDirectory, this.#run);
    } catch (error) {
      log.warn({ why: String(error) }, "the backup's state was not stored: a restart of the agent may repeat it");
    }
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
