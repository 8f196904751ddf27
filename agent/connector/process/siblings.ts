/**
 * Links the connector processes of this host while an old one drains. A driver cancels a statement over a new
 * connection, which reaches the newest process, so each process must know the others' sessions.
 *
 * A cancel that could end a commit's wait is sent only after all processes have noted it, and not at all if one does
 * not respond. Spec: PROC-4
 */
import { withTimeout } from "../../os/deadline.ts";
import type { MessageSocket } from "../../process/message-socket.ts";
import type { CancelGuard, CancelTarget } from "../cancel-guard.ts";
import { type CancelDone, completeCancelLater } from "../keep/cancels.ts";
import type { SessionIds, SharedSessionIdEntry } from "../keep/session-ids.ts";

const RESPONSE_TIMEOUT_MS = 2_000;

/** A process of 0.7.0 needs `places`, and sends no `target`. */
type SiblingRequest = { kind: "drain"; timeoutMs: number } | { kind: "cancel"; places: []; target?: CancelTarget };
type SiblingMessage =
  | { kind: "sibling" }
  | { kind: "sessions"; seats: SharedSessionIdEntry[] }
  | (SiblingRequest & { id: number })
  | { kind: "done"; id: number }
  | { kind: "landed"; id: number; hasFailed: boolean | undefined };

export type SiblingSocket = MessageSocket<SiblingMessage, SiblingMessage>;

interface Sibling {
  messages: SiblingSocket;
  seats: SharedSessionIdEntry[];
  /** The requests of this process to which the sibling has not responded yet, by request id. */
  pending: Map<number, () => void>;
  /** The sibling's cancel requests that are still in progress here, by request id. */
  cancels: Map<number, CancelDone>;
}

export class Siblings {
  readonly #ids: SessionIds | undefined;
  readonly #guard: CancelGuard;
  readonly #onDrain: (timeoutMs: number) => void;
  readonly #all = new Set<Sibling>();
  #sharedVersion = -1;
  #lastId = 0;

  /** `ids` is undefined if this connector does not track its sessions. */
  constructor(ids: SessionIds | undefined, guard: CancelGuard, onDrain: (timeoutMs: number) => void) {
    this.#ids = ids;
    this.#onDrain = onDrain;
    this.#guard = guard;
    guard.siblings = this;
  }

  get isEmpty(): boolean {
    return this.#all.size === 0;
  }

  add(messages: SiblingSocket): void {
    const sibling: Sibling = { messages, seats: [], pending: new Map(), cancels: new Map() };
    this.#all.add(sibling);
    messages.onMessage = (message) => this.#receive(sibling, message);
    messages.socket.once("close", () => {
      this.#all.delete(sibling);
      for (const done of sibling.pending.values()) done();
      for (const markDone of sibling.cancels.values()) completeCancelLater(markDone);
      this.#updateForeignSessions();
    });
    this.#sharedVersion = -1;
    this.shareSessions();
  }

  /**
   * Resolves when all siblings have stopped listening, or on timeout. A hung sibling stops listening once it resumes.
   */
  async drain(timeoutMs: number): Promise<void> {
    await this.#requestAll({ kind: "drain", timeoutMs }, ++this.#lastId).catch(() => {});
  }

  /** Sends this process's sessions, if they have changed. */
  shareSessions(): void {
    if (!this.#ids || this.#all.size === 0 || this.#ids.version === this.#sharedVersion) return;
    this.#sharedVersion = this.#ids.version;
    this.#sendAll({ kind: "sessions", seats: this.#ids.shared() });
  }

  async hold(target: CancelTarget): Promise<CancelDone> {
    const id = ++this.#lastId;
    const markDone: CancelDone = (hasFailed) => this.#sendAll({ kind: "landed", id, hasFailed });
    await this.#requestAll({ kind: "cancel", places: [], target }, id).catch((error: unknown) => {
      markDone(true);
      throw error;
    });
    return markDone;
  }

  async #requestAll(request: SiblingRequest, id: number): Promise<void> {
    const responses = [...this.#all].map(({ pending }) => new Promise<void>((resolve) => pending.set(id, resolve)));
    this.#sendAll({ ...request, id });
    await withTimeout(Promise.all(responses), RESPONSE_TIMEOUT_MS, "the other connectors");
  }

  #sendAll(message: SiblingMessage): void {
    for (const { messages } of this.#all) messages.send(message);
  }

  #receive(sibling: Sibling, message: SiblingMessage): void {
    const { messages, pending, cancels } = sibling;
    switch (message.kind) {
      case "sessions":
        sibling.seats = message.seats;
        return this.#updateForeignSessions();
      case "drain":
        this.#onDrain(message.timeoutMs);
        this.shareSessions();
        return messages.send({ kind: "done", id: message.id });
      case "cancel": {
        const done = message.target && this.#guard.hold(message.target);
        if (done) cancels.set(message.id, done);
        return messages.send({ kind: "done", id: message.id });
      }
      case "landed":
        cancels.get(message.id)?.(message.hasFailed);
        return void cancels.delete(message.id);
      case "done":
        pending.get(message.id)?.();
        return void pending.delete(message.id);
      case "sibling":
    }
  }

  #updateForeignSessions(): void {
    this.#ids?.setForeign([...this.#all].flatMap(({ seats }) => seats));
  }
}
