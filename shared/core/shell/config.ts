/**
 * Carries out the coordinator's orders to try or apply a server configuration, one at a time, and reports their
 * outcome. Spec: CONFIG-5
 */
import type { TaskCode } from "../../domain/task-codes.ts";
import { redactPasswords } from "../../domain/secret-text.ts";
import type { ConfigDocument, ConfigOrder, ConfigOutcome, ConfigReport } from "../../domain/messages.ts";
import { MAX_CONFIG } from "../../domain/wire/limits.ts";

export interface ConfigPort {
  /** The configuration that is in the host's files. */
  held: () => ConfigDocument;
  /** Calls `then` exactly once, even if the returned function is used to abort the work. */
  run: (action: "try" | "apply", document: ConfigDocument, then: (outcome: ConfigOutcome) => void) => () => void;
}

interface Ports {
  config?: ConfigPort | undefined;
  after: (ms: number, then: () => void) => unknown;
}

/**
 * These codes mean that the work gave way to another task of the engine, not that the configuration is bad. The work is
 * retried for as long as the coordinator asks for it.
 */
const RETRYABLE_CODES: ReadonlySet<string> = new Set<TaskCode>(["busy", "called-off"]);
const RETRY_MS = 250;

export class ConfigOrders {
  readonly #port: ConfigPort | undefined;
  readonly #after: Ports["after"];
  readonly #onEnd: () => void;
  #order: (ConfigOrder & { outcome?: ConfigOutcome }) | null = null;
  /**
   * Aborts the running work. It is set until `run` has called back, even if the coordinator no longer asks for that
   * work.
   */
  #abort: (() => void) | null = null;

  constructor({ config, after }: Ports, onEnd: () => void) {
    this.#port = config;
    this.#after = after;
    this.#onEnd = onEnd;
  }

  /**
   * The poll's `config` field. It is omitted on a host that has never had a managed configuration, and is not being
   * asked about one.
   */
  get report(): { config?: ConfigReport } {
    const [document, order] = [this.#port?.held(), this.#order];
    if (!document || (document.number === 0 && !order)) return {};
    const run = order && { run: { id: order.id, ...(order.outcome && { outcome: order.outcome }) } };
    const { number, wallMs } = document;
    return { config: { number, wallMs, ...run, ...(order?.action === "tell" && { document }) } };
  }

  /**
   * Takes what the newest reply asks for: to try, apply or report a configuration. A different request aborts the
   * running work, and starts when that has ended.
   */
  setOrder(order: ConfigOrder | undefined): void {
    if (order?.id === this.#order?.id) return;
    this.#order = order && (order.document || order.action === "tell") ? { ...order } : null;
    if (this.#abort) this.#abort();
    else this.#begin();
  }

  #begin(): void {
    const order = this.#order;
    if (!this.#port || !order?.document || order.action === "tell") return;
    this.#abort = this.#port.run(order.action, order.document, (outcome) => {
      this.#abort = null;
      if (order !== this.#order) this.#begin();
      else if (outcome.ok || !RETRYABLE_CODES.has(outcome.code)) order.outcome = truncateOutcome(outcome);
      else return void this.#after(RETRY_MS, () => order === this.#order && this.#begin());
      this.#onEnd();
    });
  }
}

/**
 * Truncates texts and lists to the protocol's limits, because the coordinator would otherwise refuse the whole poll.
 */
function truncateOutcome(outcome: ConfigOutcome): ConfigOutcome {
  const truncate = (name: string): string => name.slice(0, MAX_CONFIG.name);
  if (!outcome.ok) {
    const detail = redactPasswords(outcome.detail).slice(0, MAX_CONFIG.detail);
    return { ok: false, code: outcome.code.slice(0, MAX_CONFIG.code), detail };
  }
  return {
    ok: true,
    awaitsRestart: outcome.awaitsRestart.slice(0, 2 * MAX_CONFIG.settings).map(truncate),
    overridden: outcome.overridden
      .slice(0, MAX_CONFIG.named)
      .map(({ name, by }) => ({ name: truncate(name), by: by.slice(0, MAX_CONFIG.by) })),
  };
}
