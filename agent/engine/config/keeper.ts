/**
 * Stores the `rex config` document in the state directory, and keeps the server's files in line with it. The files are
 * derived from the document, so whatever a crash, a copy or a rewind does to them is corrected before the next start,
 * or within seconds on a running server. Spec: APPLY-1
 */
import { join } from "node:path";
import {
  type ConfigContent,
  type ConfigDocument,
  type ConfigOutcome,
  isSameVersion,
  NO_CONFIG,
} from "#shared/domain/server-config.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { Deadline } from "../../os/deadline.ts";
import { writeDurably } from "../../os/files.ts";
import { serverProcesses } from "../../os/processes.ts";
import { until } from "../../os/wait.ts";
import type { OrdersNow } from "../conditions.ts";
import type { ConfigDriver } from "../config-driver.ts";
import type { Supervision } from "../driver.ts";
import { assertNotCancelled, Refusal } from "../refusal.ts";
import { changedNames, type ConfigTask, type Configurer, type Effect } from "./configurer.ts";
import { assertAllowed } from "./refusals.ts";

const FILE = "server-config.json";
const WATCH_EVERY_MS = 10_000;
const REST_TIMEOUT_MS = 30_000;
const POLL_EVERY_MS = 50;

interface Stored {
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

const NOTHING: Stored = {
  document: NO_CONFIG,
  former: NO_CONFIG,
  hasStarted: true,
  unsettled: [],
  isUnfinished: false,
};

export class ConfigKeeper implements ConfigDriver {
  readonly #configurer: Configurer;
  readonly #supervisor: Pick<Supervision, "isAtRest" | "nextFence">;
  /**
   * This is the `EMPTY_STATE` object itself until a document is applied. Until then the files are left alone, because a
   * copy may have brought them.
   */
  #stored: Stored;
  /** The document with which the server did not start. It is refused until it passes a trial. */
  #failed: { document: ConfigDocument; detail: string } | null = null;
  #cancel = new AbortController();
  #last: Promise<unknown> = Promise.resolve();
  #nextWatch: Deadline | null = new Deadline(0);
  #overridden: string[] = [];
  #isMaintenance = false;

  constructor(configurer: Configurer, supervisor: Pick<Supervision, "isAtRest" | "nextFence">) {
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

  try(document: ConfigDocument, ordered: AbortSignal): Promise<ConfigOutcome> {
    return this.#inTurn(ordered, async (signal) => {
      const task = await this.#judged(document, signal);
      if (!this.#isRunning()) throw new Refusal("server-down", "its server is down, so nothing can be tried");
      const effect = await this.#configurer.try(task);
      this.#failed = null;
      return effect;
    });
  }

  apply(document: ConfigDocument, ordered: AbortSignal): Promise<ConfigOutcome> {
    return this.#inTurn(ordered, async (signal) => {
      if (this.#failed && isSameVersion(this.#failed.document, document))
        throw new Refusal("did-not-start", this.#failed.detail);
      await this.#untilAtRest(signal);
      if (this.#stored.isUnfinished) await this.#restore(this.document);
      const task = await this.#judged(document, signal);
      const before = this.#stored;
      this.#store({ ...before, unsettled: task.names, isUnfinished: true });
      try {
        const effect = await this.#bring(task);
        this.#store(withDocument(before, document, effect.awaitsRestart));
        return effect;
      } catch (error) {
        const isWayBack = isSameVersion(document, before.former) && changedNames(task).length > 0;
        if (isWayBack && !(error instanceof Refusal) && !signal.aborted) {
          // The server accepts no logins, perhaps because of the very settings that are being rolled back. If a reload
          // does not help, a restart may.
          this.#store({ ...withDocument(before, document, task.names), isUnfinished: true });
          await this.#restore(document);
          return { awaitsRestart: this.#stored.unsettled, overridden: [] };
        }
        await this.#restore(before === NOTHING ? task.held : before.document);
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
  watch(orders: OrdersNow | undefined): void {
    if (this.#stored === NOTHING || this.#nextWatch?.isOver !== true || !this.#supervisor.isAtRest) return;
    const isMaintenance = orders?.()?.isMaintenance;
    this.#isMaintenance = isMaintenance ?? this.#isMaintenance;
    if (isMaintenance !== false) return;
    this.#nextWatch = null;
    const check = async (): Promise<Effect> => {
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
    void this.#inTurn(this.#cancel.signal, check).then(() => (this.#nextWatch = new Deadline(WATCH_EVERY_MS)));
  }

  /**
   * Wraps a start of the server. If the server exits during its first start with a new document, `retry` starts it with
   * the previous one.
   */
  async during(kind: "start" | "restart", start: () => Promise<void>, again: () => Promise<void>): Promise<void> {
    const stored = this.#stored;
    if (stored === NOTHING) return start();
    this.cancel();
    // A start also succeeds if the server is already running, and then it has not loaded the files.
    const isNewLife = kind === "restart" || !this.#isRunning();
    this.#quietly(() => this.#write(stored.document));
    try {
      await start();
    } catch (error) {
      if (stored.hasStarted || !(error instanceof Refusal && error.code === "exited")) throw error;
      return this.#fallBack(stored, error, again);
    }
    if (isNewLife && (!stored.hasStarted || stored.unsettled.length > 0))
      this.#quietly(() => this.#store({ ...stored, hasStarted: true, unsettled: [], isUnfinished: false }));
  }

  async #fallBack({ document, former }: Stored, cause: Refusal, again: () => Promise<void>): Promise<void> {
    try {
      this.#write(former);
      await again();
    } catch {
      // The server does not start with the previous document either, so the new one is not the cause.
      this.#quietly(() => this.#write(document));
      throw cause;
    }
    const detail = `the server does not start with version ${document.number}, and runs with version ${former.number} again: ${cause.message}`;
    this.#configurer.host.log.warn(detail);
    this.#failed = { document, detail };
    this.#quietly(() => this.#store({ ...NOTHING, document: former, former }));
  }

  /** Puts `content` back in effect. If this fails or the agent is busy, `watch` or the next start does it later. */
  async #restore(content: ConfigContent): Promise<void> {
    if (!this.#supervisor.isAtRest) return;
    try {
      const task = this.#taskOf(content, AbortSignal.any([this.#supervisor.nextFence, this.#cancel.signal]));
      this.#store({ ...this.#stored, unsettled: task.names, isUnfinished: true });
      this.#write(content);
      const { awaitsRestart } = await this.#bring(task);
      if (content === this.#stored.document)
        this.#store({ ...this.#stored, unsettled: awaitsRestart, isUnfinished: false });
      else this.#store(NOTHING);
    } catch (error) {
      this.#configurer.host.log.warn({ why: (error as Error).message }, "the former configuration is not in force yet");
    }
  }

  async #bring(task: ConfigTask): Promise<Effect> {
    const write = (content = task.content): void => {
      assertNotCancelled(task);
      if (!this.#supervisor.isAtRest) throw new Refusal("busy", BUSY);
      this.#write(content);
    };
    if (this.#isRunning()) return this.#configurer.enforce(task, write);
    write();
    return { awaitsRestart: [], overridden: [] };
  }

  async #judged(document: ConfigDocument, signal: AbortSignal): Promise<ConfigTask> {
    const { engine, host } = this.#configurer;
    const task = this.#taskOf(document, signal);
    assertAllowed(engine, task, host.configAllow ?? []);
    await this.#configurer.judge(task);
    return task;
  }

  #taskOf(content: ConfigContent, signal: AbortSignal): ConfigTask {
    const held = this.#configurer.read(Object.keys({ ...content.settings, ...this.document.settings }));
    const names = new Set([...Object.keys({ ...content.settings, ...held.settings }), ...this.#stored.unsettled]);
    return { content, held, names: [...names], signal };
  }

  #write(content: ConfigContent): void {
    try {
      for (const change of this.#configurer.changes(content)) void change.apply();
    } catch (error) {
      throw new Refusal("not-written", (error as Error).message);
    }
  }

  /** Waits until no task is running, because a copy or a rewind may be changing the files. */
  async #untilAtRest(signal: AbortSignal): Promise<void> {
    const patience = { everyMs: POLL_EVERY_MS, deadline: new Deadline(REST_TIMEOUT_MS), signal };
    if (!(await until(patience, () => this.#supervisor.isAtRest))) throw new Refusal("busy", BUSY);
  }

  #isRunning(): boolean {
    return serverProcesses(this.#configurer.host.dataDirectory).length > 0;
  }

  #inTurn(ordered: AbortSignal, work: (signal: AbortSignal) => Promise<Effect>): Promise<ConfigOutcome> {
    const signal = AbortSignal.any([ordered, this.#supervisor.nextFence, this.#cancel.signal]);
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
  #quietly(write: () => void): void {
    try {
      write();
    } catch (error) {
      this.#configurer.host.log.warn({ why: (error as Error).message }, "the files of `rex config` were not written");
    }
  }

  #store(stored: Stored): void {
    const { stateDirectory } = this.#configurer.host;
    try {
      if (stateDirectory === undefined) throw new Error("the agent has no state directory");
      writeDurably(join(stateDirectory, FILE), stored === NOTHING ? "null" : JSON.stringify(stored));
    } catch (error) {
      throw new Refusal("not-written", (error as Error).message);
    }
    this.#stored = stored;
  }

  /** An unreadable file counts as empty: the coordinator resends a document that was lost. */
  #load(): Stored {
    const { stateDirectory } = this.#configurer.host;
    try {
      const text = stateDirectory === undefined ? null : readIfExists(join(stateDirectory, FILE));
      const stored = JSON.parse(text ?? "null") as Stored | null;
      return stored?.document.settings && stored.former.settings ? stored : NOTHING;
    } catch {
      return NOTHING;
    }
  }
}

const BUSY = "the agent is busy with its server: try again";

function withDocument(before: Stored, document: ConfigDocument, unsettled: string[]): Stored {
  if (isSameVersion(before.document, document)) return { ...before, unsettled, isUnfinished: false };
  const isProved = before.hasStarted || before.unsettled.length === 0;
  const former = isProved ? before.document : before.former;
  return { document, former, hasStarted: false, unsettled, isUnfinished: false };
}
