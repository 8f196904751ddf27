/** Prints the events that matter to operators to the log of a self-hosted coordinator, once they are on disk. */
import { isCheckDataservice } from "#shared/domain/coordinator-check.ts";
import { formatCoordinatorLogLine, type LogFormat, type LogLevel } from "#shared/domain/coordinator-log.ts";
import { toEventLine, type LoggedEvent, type StoredEvent } from "./events.ts";
import type { Store } from "./store.ts";

/** These events mean that clients cannot write, or that commits may be lost. */
const ERROR_KINDS: ReadonlySet<LoggedEvent["kind"]> = new Set([
  "failover-aborted",
  "possible-loss",
  "writes-lost",
  "commits-unprotected",
  "durability-broken",
  "unexpectedly-writable",
  "identity-forked",
  "log-lost",
  "recovery-failed",
] as const);

const WARNING_KINDS: ReadonlySet<LoggedEvent["kind"]> = new Set([
  "failover-started",
  "failover-completed",
  "failover-held-back",
  "members-awaited",
  "connectors-awaited",
  "read-quorum-awaited",
  "read-quorum-overridden",
  "promise-missing",
  "acted-alone",
  "primary-suspected",
  "lease-without-end",
  "electorate-empty",
  "tail-lost",
  "switch-rolled-back",
  "prior-primary-not-back",
  "sync-degraded",
  "durability-unobserved",
  "member-strayed",
  "login-refused",
  "founding-blocked",
  "change-undone",
  "watched-loss",
  "adoption-withdrawn",
  "coordinator-superseded",
  "coordinator-behind-members",
  "forbidden",
  "webhook-disabled",
] as const);

/** This is far more than one request or alarm produces. */
const MAX_BATCH = 1_000;

interface PrinterOptions {
  format: LogFormat;
  /** Returns the name of the dataservice, or undefined if it has been deleted. */
  name: () => string | undefined;
  store: Store;
  /** Resolves when everything that was written so far is on disk. */
  persisted: () => Promise<void>;
}

export class EventPrinter {
  readonly #options: PrinterOptions;
  /** The first event that is still to be printed; null if there is none. */
  #firstId: number | null = null;

  constructor(options: PrinterOptions) {
    this.#options = options;
  }

  /** Call this when an event was appended. Its transaction may still be rolled back, so printing is deferred. */
  announce(): void {
    if (this.#options.format === "off" || this.#firstId !== null) return;
    const firstId = (this.#firstId = this.#options.store.lastEvent());
    // If the events cannot be read or stored, the request that produced them reports the error.
    setTimeout(() => void this.#print(firstId).catch(() => {}), 0);
  }

  async #print(firstId: number): Promise<void> {
    this.#firstId = null;
    const { events } = this.#options.store.events(firstId - 1, MAX_BATCH);
    await this.#options.persisted();
    const lines = events.flatMap((event) => this.#formatLines(event));
    if (lines.length > 0) console.error(lines.join("\n"));
  }

  #formatLines(stored: StoredEvent): string[] {
    const { format, name } = this.#options;
    const { id, wallMs, kind, data, text, topic, isInternal } = toEventLine(stored);
    if (text === undefined || isInternal === true) return [];
    const dataservice = name() ?? "deleted";
    // The failovers that `rex coordinator check` causes must not alarm anybody.
    const level = isCheckDataservice(dataservice)
      ? "info"
      : (getLogLevel(stored.event) ?? (topic === "members" ? "info" : "notice"));
    return [formatCoordinatorLogLine(format, { level, wallMs, text, event: { dataservice, id, kind, data } })];
  }
}

function getLogLevel(event: LoggedEvent): LogLevel | null {
  if (event.kind === "possible-loss" && event.isUnacknowledged) return null;
  if (ERROR_KINDS.has(event.kind)) return "error";
  if (event.kind === "standby-changed" && event.to === "missing") return "warn";
  if (event.kind === "failover-started" && event.cause === "switch") return null;
  return WARNING_KINDS.has(event.kind) || (event.kind === "datasource-changed" && event.to === "failed")
    ? "warn"
    : null;
}
