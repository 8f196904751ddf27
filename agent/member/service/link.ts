/**
 * The agent's side of `systemctl stop` and `start` for the server. It passes that request (the "order") to the
 * coordinator, and tells the waiting unit when the server may stop, or has started.
 */
import { mkdirSync, watch, type FSWatcher } from "node:fs";
import type { Logger } from "pino";
import type { HostOrder, Poll } from "#shared/domain/messages.ts";
import { OrderFiles } from "./order.ts";
import type { PollOutcome } from "../coordinator/failures.ts";

/** After this many consecutive polls without a reply, no switch can be expected, and the server may stop. */
const MAX_UNANSWERED_POLLS = 3;

export class ServiceLink {
  readonly #files: OrderFiles;
  readonly #log: Logger;
  #watcher: FSWatcher | null = null;
  #unanswered = 0;

  /**
   * `onOrder` is called when there may be a new order. If the directory cannot be watched, the next poll finds the
   * order.
   */
  constructor(stateDirectory: string, log: Logger, onOrder: () => void) {
    this.#files = new OrderFiles(stateDirectory);
    this.#log = log;
    try {
      mkdirSync(this.#files.directory, { recursive: true, mode: 0o700 });
      this.#watcher = watch(this.#files.directory, (_event, name) => name === "order" && onOrder());
      this.#watcher.on("error", () => this.close()).unref();
    } catch (error) {
      log.debug({ error: String(error) }, "orders of the server's service are not watched");
    }
  }

  get order(): HostOrder | undefined {
    return this.#files.order;
  }

  /**
   * Tells the unit when its stop may proceed, or its start is done. `isStarting` means that the agent is starting the
   * server. A stop then waits, because the unit might not find the new process yet. Spec: SERVICE-1
   */
  handlePollOutcome({ hostOrder: order, server }: Poll, outcome: PollOutcome, isStarting: boolean): void {
    this.#unanswered = order === undefined || outcome.kind === "reply" ? 0 : this.#unanswered + 1;
    if (order === undefined) return;
    const state = server?.report.state;
    const mayStop =
      outcome.kind === "reply" ? outcome.reply.mayStop === true : this.#unanswered >= MAX_UNANSWERED_POLLS;
    const isDone = order === "start" ? state === "running" : mayStop && !(isStarting && state === "stopped");
    try {
      if (isDone) this.#files.answer(order);
    } catch (error) {
      this.#log.warn({ error: String(error) }, "the server's service cannot be answered, and waits until its timeout");
    }
  }

  close(): void {
    this.#watcher?.close();
  }
}
