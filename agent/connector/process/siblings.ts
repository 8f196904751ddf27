/**
 * Links the connector processes of this host while an old one drains. A driver cancels a statement over a new
 * connection, which reaches the newest process, so each process must know the others' sessions. Spec: PROC-4
 */
import { within } from "../../os/deadline.ts";
import type { MessageSocket } from "../../process/message-socket.ts";
import { type Landing, landLater } from "../keep/cancels.ts";
import type { Place, SessionIds, SharedSeat } from "../keep/session-ids.ts";

const ANSWER_TIMEOUT_MS = 2_000;

type Request = { kind: "drain"; timeoutMs: number } | { kind: "cancel"; places: Place[] };
type SiblingMessage =
  | { kind: "sibling" }
  | { kind: "sessions"; seats: SharedSeat[] }
  | (Request & { id: number })
  | { kind: "done"; id: number }
  | { kind: "landed"; id: number; hasFailed: boolean | undefined };

export type SiblingSocket = MessageSocket<SiblingMessage, SiblingMessage>;

interface Sibling {
  messages: SiblingSocket;
  seats: SharedSeat[];
  /**
   * Keyed by request id: `pending` holds this process's requests, and `cancels` holds the sibling's unfinished cancel
   * requests.
   */
  awaited: Map<number, () => void>;
  landings: Map<number, Landing>;
}

export class Siblings {
  readonly #ids: SessionIds | undefined;
  readonly #onDrain: (timeoutMs: number) => void;
  readonly #all = new Set<Sibling>();
  #sharedVersion = -1;
  #lastId = 0;

  /** `ids` is undefined if this connector does not track its sessions. */
  constructor(ids: SessionIds | undefined, onDrain: (timeoutMs: number) => void) {
    this.#ids = ids;
    this.#onDrain = onDrain;
    if (ids) ids.announceCancel = (places) => (this.#all.size > 0 ? this.#announce(places) : null);
  }

  add(messages: SiblingSocket): void {
    const sibling: Sibling = { messages, seats: [], awaited: new Map(), landings: new Map() };
    this.#all.add(sibling);
    messages.onMessage = (message) => this.#receive(sibling, message);
    messages.socket.once("close", () => {
      this.#all.delete(sibling);
      for (const done of sibling.awaited.values()) done();
      for (const land of sibling.landings.values()) landLater(land);
      this.#index();
    });
    this.#sharedVersion = -1;
    this.shareSessions();
  }

  /**
   * Resolves when all siblings have stopped listening, or on timeout. A hung sibling stops listening once it resumes.
   */
  async drain(timeoutMs: number): Promise<void> {
    await this.#askAll({ kind: "drain", timeoutMs }, ++this.#lastId).catch(() => {});
  }

  /** Sends this process's sessions, if they have changed. */
  shareSessions(): void {
    if (!this.#ids || this.#all.size === 0 || this.#ids.version === this.#sharedVersion) return;
    this.#sharedVersion = this.#ids.version;
    this.#sendAll({ kind: "sessions", seats: this.#ids.shared() });
  }

  async #announce(places: Place[]): Promise<Landing> {
    const id = ++this.#lastId;
    const land: Landing = (hasFailed) => this.#sendAll({ kind: "landed", id, hasFailed });
    await this.#askAll({ kind: "cancel", places }, id).catch((error: unknown) => {
      land(true);
      throw error;
    });
    return land;
  }

  async #askAll(request: Request, id: number): Promise<void> {
    const answers = [...this.#all].map(({ awaited }) => new Promise<void>((resolve) => awaited.set(id, resolve)));
    this.#sendAll({ ...request, id });
    await within(Promise.all(answers), ANSWER_TIMEOUT_MS, "the other connectors");
  }

  #sendAll(message: SiblingMessage): void {
    for (const { messages } of this.#all) messages.send(message);
  }

  #receive(sibling: Sibling, message: SiblingMessage): void {
    const { messages, awaited, landings } = sibling;
    switch (message.kind) {
      case "sessions":
        sibling.seats = message.seats;
        return this.#index();
      case "drain":
        this.#onDrain(message.timeoutMs);
        this.shareSessions();
        return messages.send({ kind: "done", id: message.id });
      case "cancel":
        if (this.#ids) landings.set(message.id, this.#ids.cancelAt(message.places));
        return messages.send({ kind: "done", id: message.id });
      case "landed":
        landings.get(message.id)?.(message.hasFailed);
        return void landings.delete(message.id);
      case "done":
        awaited.get(message.id)?.();
        return void awaited.delete(message.id);
      case "sibling":
    }
  }

  #index(): void {
    this.#ids?.setForeign([...this.#all].flatMap(({ seats }) => seats));
  }
}
