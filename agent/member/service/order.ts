/**
 * How the server's service unit and the agent communicate: two small files in the state directory. The unit writes
 * `stop` or `start` into the `order` file. The agent copies that into the `answer` file once the server may stop, or
 * has started. An order is valid only until the next boot.
 */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { HostOrder } from "#shared/domain/messages.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { readBootId } from "../../os/clocks.ts";

export class OrderFiles {
  readonly directory: string;
  readonly #order: string;
  readonly #answer: string;
  readonly #bootId = readBootId();

  constructor(stateDirectory: string) {
    this.directory = join(stateDirectory, "service");
    this.#order = join(this.directory, "order");
    this.#answer = join(this.directory, "answer");
  }

  get order(): HostOrder | undefined {
    const text = readOrEmpty(this.#order);
    return (["stop", "start"] as const).find((order) => text === this.#format(order));
  }

  /** Whether the last order was `stop`, even if it was given in an earlier boot. */
  get wasStopped(): boolean {
    return readOrEmpty(this.#order).startsWith("stop ");
  }

  isAnswered(order: HostOrder): boolean {
    return readOrEmpty(this.#answer) === this.#format(order);
  }

  /**
   * Writes the order, and deletes the answer to the previous one. Throws the system error if a write fails, as `answer`
   * does.
   */
  give(order: HostOrder): void {
    if (this.order === order) return;
    mkdirSync(this.directory, { recursive: true, mode: 0o700 });
    rmSync(this.#answer, { force: true });
    writeFileSync(this.#order, this.#format(order));
  }

  answer(order: HostOrder): void {
    if (!this.isAnswered(order)) writeFileSync(this.#answer, this.#format(order));
  }

  withdraw(): void {
    for (const path of [this.#order, this.#answer]) rmSync(path, { force: true });
  }

  #format(order: HostOrder): string {
    return `${order} ${this.#bootId}\n`;
  }
}
