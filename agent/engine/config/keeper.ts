/**
 * Stores the current version of the `rex config` settings (the document) in the state directory, and derives the
 * server's configuration files from it. If a crash, a copy or a rewind changes those files, they are corrected before
 * the next start, or within seconds on a running server.
 *
 * A change is recorded as unfinished before its first write, so that the previous document is put back after a crash. A
 * fence, a freeze, a promotion or a start cancels a trial or a change, and never waits for it. Spec: APPLY-1
 */
import { join } from "node:path";
import { isSameVersion, NO_CONFIG } from "#shared/domain/server-config.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { Deadline } from "../../os/deadline.ts";
import { writeDurably } from "../../os/files.ts";
import { serverProcesses } from "../../os/processes.ts";
import { until } from "../../os/wait.ts";
import type { GetDesiredState } from "../conditions.ts";
import type { ConfigDriver } from "../config-driver.ts";
import type { Supervision } from "../driver.ts";
import { assertNotCancelled, Refusal } from "../refusal.ts";
import { changedNames, type ConfigTask, type Configurer, type ConfigEffect } from "./configurer.ts";
import { assertAllowed } from "./refusals.ts";
import type { ConfigContent, ConfigDocument, ConfigOutcome } from "#shared/domain/messages.ts";

const FILE = "server-config.json";
const WATCH_EVERY_MS = 10_000;
const IDLE_TIMEOUT_MS = 30_000;
const POLL_EVERY_MS = 50;

interface StoredConfig {
  document: ConfigDocument;
  /** The newest earlier document that the server is known to run with. It is the fallback if a start fails. */
  former: ConfigDocument;
  /** Whether the server has started with `document`. */
  hasStarted: boolean;
  /** The settings that need a restart, or that an unfinished change may have set on the server. */
  unsettled: string[];
  /** Whether the running server may still use all or part of another document. */
  isUnfinished: boolean;
}

const EMPTY_STATE: StoredConfig = {
  document: NO_CONFIG,
  former: NO_CONFIG,
  hasStarted: true,
  unsettled: [],
  isUnfinished: false,
};

export class ConfigKeeper implements ConfigDriver {
  readonly #configurer: Configurer;
  readonly #supervisor: Pick<Supervision, "isIdle" | "nextFence">;
  /**
   * This is the `EMPTY_STATE` object itself until a document is applied. Until then the configuration files are left
   * alone, because they may have been copied from another member along with its data.
   */
  #stored: StoredConfig;
  /** The document with which the server did not start. `apply` refuses it until a call of `try` has succeeded. */
  #failed: { document: ConfigDocument; detail: string } | null = null;
  #cancel = new AbortController();
  #last: Promise<unknown> = Promise.resolve();
  #nextWatch: Deadline | null = new Deadline(0);
  #overridden: string[] = [];
  #isMaintenance = false;

  constructor(configurer: Configurer, supervisor: Pick<Supervision, "isIdle" | "nextFence">) {
    this.#configurer = configurer;
    this.#supervisor = supervisor;
    this.#stored = this.#load();
  }

  get document(): ConfigDocument {
    return this.#stored.document;
  }

  /** The document's settings that the last check found overridden. Empty in MAINTENANCE, when no checks run. */
  get overridden(): string[] {
    return this.#isMaintenance ? [] : this.#overridden.filter((name) => name in this.document.settings);
  }

  try(document: ConfigDocument, callerSignal: AbortSignal): Promise<ConfigOutcome> {
    return this.#enqueue(callerSignal, async (signal) => {
      const task = await this.#buildValidatedTask(document, signal);
      if (!this.#isRunning()) throw new Refusal("server-down", "its server is down, so nothing can be tried");
      const effect = await this.#configurer.try(task);
      this.#failed = null;
      return effect;
    });
  }

  apply(document: ConfigDocument, callerSignal: AbortSignal): Promise<ConfigOutcome> {
    return this.#enqueue(callerSignal, async (signal) => {
      if (this.#failed && isSameVersion(this.#failed.document, document))
        throw new Refusal("did-not-start", this.#failed.detail);
      await this.#waitUntilIdle(signal);
      if (this.#stored.isUnfinished) await this.#restore(this.document);
      const task = await this.#buildValidatedTask(document, signal);
      const before = this.#stored;
      this.#store({ ...before, unsettled: task.names, isUnfinished: true });
      try {
        const effect = await this.#putInEffect(task);
        this.#store(withDocument(before, document, effect.awaitsRestart));
        return effect;
      } catch (error) {
        const isRollback = isSameVersion(document, before.former) && changedNames(task).length > 0;
        if (isRollback && !(error instanceof Refusal) && !signal.aborted) {
          // A rollback has failed because the server accepts no logins. The settings that are being rolled back may be
          // the cause, so the earlier document is stored and written anyway. If a reload does not help, a restart may.
          this.#store({ ...withDocument(before, document, task.names), isUnfinished: true });
          await this.#restore(document);
          return { awaitsRestart: this.#stored.unsettled, overridden: [] };
        }
        await this.#restore(before === EMPTY_STATE ? task.previous : before.document);
        throw error;
      }
    });
  }

  /** Cancels the running operation, without waiting for it to end. */
  cancel(): void {
    this.#cancel.abort();
    this.#cancel = new AbortController();
  }

  /**
   * Called for each observation of a running server, and restores files that were edited. In MAINTENANCE the operator
   * may edit them.
   */
  watch(getDesired: GetDesiredState | undefined): void {
    if (this.#stored === EMPTY_STATE || this.#nextWatch?.isExpired !== true || !this.#supervisor.isIdle) return;
    const isMaintenance = getDesired?.()?.isMaintenance;
    this.#isMaintenance = isMaintenance ?? this.#isMaintenance;
    if (isMaintenance !== false) return;
    this.#nextWatch = null;
    const check = async (): Promise<ConfigEffect> => {
      const { isUnfinished, document } = this.#stored;
      const isEdited = this.#configurer.changes(document).length > 0;
      const overridden = isEdited ? this.overridden : this.#configurer.findOverridden(document);
      // After an override is removed, the running server keeps its value until the document is applied again.
      if (isUnfinished || isEdited || this.overridden.some((name) => !overridden.includes(name))) {
        this.#configurer.host.log.warn({ number: document.number }, "the configuration of `rex config` is put back");
        await this.#restore(document);
      }
      this.#overridden = overridden;
      return { awaitsRestart: [], overridden: [] };
    };
    void this.#enqueue(this.#cancel.signal, check).then(() => (this.#nextWatch = new Deadline(WATCH_EVERY_MS)));
  }

  /**
   * Wraps a start of the server. If the server exits during its first start with a new document, `retry` starts it with
   * the previous one.
   */
  async wrapStart(kind: "start" | "restart", start: () => Promise<void>, retry: () => Promise<void>): Promise<void> {
    const stored = this.#stored;
    if (stored === EMPTY_STATE) return start();
    this.cancel();
    // A start also succeeds if the server is already running, and then it has not loaded the files.
    const isNewProcess = kind === "restart" || !this.#isRunning();
    this.#tryWrite(() => this.#write(stored.document));
    try {
      await start();
    } catch (error) {
      if (stored.hasStarted || !(error instanceof Refusal && error.code === "exited")) throw error;
      return this.#fallBack(stored, error, retry);
    }
    if (isNewProcess && (!stored.hasStarted || stored.unsettled.length > 0))
      this.#tryWrite(() => this.#store({ ...stored, hasStarted: true, unsettled: [], isUnfinished: false }));
  }

  async #fallBack({ document, former }: StoredConfig, cause: Refusal, retry: () => Promise<void>): Promise<void> {
    try {
      this.#write(former);
      await retry();
    } catch {
      // The server does not start with the previous document either, so the new one is not the cause.
      this.#tryWrite(() => this.#write(document));
      throw cause;
    }
    const detail = `the server does not start with version ${document.number}, and runs with version ${former.number} again: ${cause.message}`;
    this.#configurer.host.log.warn(detail);
    this.#failed = { document, detail };
    this.#tryWrite(() => this.#store({ ...EMPTY_STATE, document: former, former }));
  }

  /** Puts `content` back in effect. If this fails or the agent is busy, `watch` or the next start does it later. */
  async #restore(content: ConfigContent): Promise<void> {
    if (!this.#supervisor.isIdle) return;
    try {
      const task = this.#buildTask(content, AbortSignal.any([this.#supervisor.nextFence, this.#cancel.signal]));
      this.#store({ ...this.#stored, unsettled: task.names, isUnfinished: true });
      this.#write(content);
      const { awaitsRestart } = await this.#putInEffect(task);
      if (content === this.#stored.document)
        this.#store({ ...this.#stored, unsettled: awaitsRestart, isUnfinished: false });
      else this.#store(EMPTY_STATE);
    } catch (error) {
      this.#configurer.host.log.warn({ why: (error as Error).message }, "the former configuration is not in force yet");
    }
  }

  async #putInEffect(task: ConfigTask): Promise<ConfigEffect> {
    const write = (content = task.content): void => {
      assertNotCancelled(task);
      if (!this.#supervisor.isIdle) throw new Refusal("busy", BUSY);
      this.#write(content);
    };
    if (this.#isRunning()) return this.#configurer.enforce(task, write);
    write();
    return { awaitsRestart: [], overridden: [] };
  }

  async #buildValidatedTask(document: ConfigDocument, signal: AbortSignal): Promise<ConfigTask> {
    const { engine, host } = this.#configurer;
    const task = this.#buildTask(document, signal);
    assertAllowed(engine, task, host.configAllow ?? []);
    await this.#configurer.validate(task);
    return task;
  }

  #buildTask(content: ConfigContent, signal: AbortSignal): ConfigTask {
    const previous = this.#configurer.read(Object.keys({ ...content.settings, ...this.document.settings }));
    const names = new Set([...Object.keys({ ...content.settings, ...previous.settings }), ...this.#stored.unsettled]);
    return { content, previous, names: [...names], signal };
  }

  #write(content: ConfigContent): void {
    try {
      for (const change of this.#configurer.changes(content)) void change.apply();
    } catch (error) {
      throw new Refusal("not-written", (error as Error).message);
    }
  }

  /** Waits until no task is running, because a copy or a rewind may be changing the files. */
  async #waitUntilIdle(signal: AbortSignal): Promise<void> {
    const pollOptions = { everyMs: POLL_EVERY_MS, deadline: new Deadline(IDLE_TIMEOUT_MS), signal };
    if (!(await until(pollOptions, () => this.#supervisor.isIdle))) throw new Refusal("busy", BUSY);
  }

  #isRunning(): boolean {
    return serverProcesses(this.#configurer.host.dataDirectory).length > 0;
  }

  #enqueue(callerSignal: AbortSignal, work: (signal: AbortSignal) => Promise<ConfigEffect>): Promise<ConfigOutcome> {
    const signal = AbortSignal.any([callerSignal, this.#supervisor.nextFence, this.#cancel.signal]);
    const outcome = this.#last.then(async (): Promise<ConfigOutcome> => {
      try {
        assertNotCancelled({ signal });
        return { ok: true, ...(await work(signal)) };
      } catch (error) {
        if (signal.aborted)
          return { ok: false, code: "called-off", detail: "it was cancelled, or gave way to other work" };
        const code = error instanceof Refusal ? error.code : "unreachable";
        return { ok: false, code, detail: (error as Error).message };
      }
    });
    this.#last = outcome;
    return outcome;
  }

  /** Logs a failed write and continues, because these files must never make a start fail. */
  #tryWrite(write: () => void): void {
    try {
      write();
    } catch (error) {
      this.#configurer.host.log.warn({ why: (error as Error).message }, "the files of `rex config` were not written");
    }
  }

  #store(stored: StoredConfig): void {
    const { stateDirectory } = this.#configurer.host;
    try {
      if (stateDirectory === undefined) throw new Error("the agent has no state directory");
      writeDurably(join(stateDirectory, FILE), stored === EMPTY_STATE ? "null" : JSON.stringify(stored));
    } catch (error) {
      throw new Refusal("not-written", (error as Error).message);
    }
    this.#stored = stored;
  }

  /** An unreadable file counts as empty: the coordinator resends a document that was lost. */
  #load(): StoredConfig {
    const { stateDirectory } = this.#configurer.host;
    try {
      const text = stateDirectory === undefined ? null : readIfExists(join(stateDirectory, FILE));
      const stored = JSON.parse(text ?? "null") as StoredConfig | null;
      return stored?.document.settings && stored.former.settings ? stored : EMPTY_STATE;
    } catch {
      return EMPTY_STATE;
    }
  }
}

const BUSY = "the agent is busy with its server: try again";

function withDocument(before: StoredConfig, document: ConfigDocument, unsettled: string[]): StoredConfig {
  if (isSameVersion(before.document, document)) return { ...before, unsettled, isUnfinished: false };
  const isKnownGood = before.hasStarted || before.unsettled.length === 0;
  const former = isKnownGood ? before.document : before.former;
  return { document, former, hasStarted: false, unsettled, isUnfinished: false };
}
