/** Creates this server's slot on its upstream before streaming starts, and drops slots there that it no longer uses. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { within } from "../../../os/deadline.ts";
import { codeOf, type ServerConnection } from "../connection/connection.ts";
import { isMemberSlot, slotOf } from "./slots.ts";

const MAKE_MS = 10_000;
const REFUSAL_MS = 1_000;
const DROP_MS = 2_000;
const DROP_AFTER_MS = 5_000;
const TRIES = 60;
/** All slots are in use, or `max_replication_slots` is 0. */
export const NO_ROOM = new Set(["53400", "55000"]);
const UNKNOWN = "42704";

/**
 * Creates the member's slot. Returns false if the upstream has no free slot, and the standby then streams without one.
 * A slow upstream may create it only after this returns, and `StreamCheck` notices if it does not. Never rejects.
 */
export async function makeSlot(connection: ServerConnection, member: string): Promise<boolean> {
  const made = connection.askOnce(`CREATE_REPLICATION_SLOT ${slotOf(member)} PHYSICAL RESERVE_WAL`, MAKE_MS);
  try {
    await within(made, REFUSAL_MS, "the slot");
    return true;
  } catch (error) {
    return !NO_ROOM.has(codeOf(error));
  }
}

interface Leftover {
  slot: string;
  upstream: Endpoint;
  triesLeft: number;
}

/**
 * Drops the slots that an operator created for this member, once the agent's own slots have replaced them. They would
 * retain WAL on former upstreams. A slot is dropped only when this server certainly no longer uses it.
 */
export class FormerSlots {
  readonly #connectTo: (upstream: Endpoint) => ServerConnection;
  readonly #isInUse: (slot: string) => boolean;
  readonly #timers = new Map<string, NodeJS.Timeout>();

  constructor(options: { connectTo: (upstream: Endpoint) => ServerConnection; isInUse: (slot: string) => boolean }) {
    this.#connectTo = options.connectTo;
    this.#isInUse = options.isInUse;
  }

  /** Schedules the drop of `slot` on `upstream`. Call this when the slot is no longer used, or soon will not be. */
  leave(slot: string, upstream: Endpoint): void {
    const key = `${slot}@${upstream.host}:${upstream.port}`;
    if (slot === "" || isMemberSlot(slot) || this.#timers.has(key)) return;
    this.#tryLater(key, { slot, upstream, triesLeft: TRIES });
  }

  close(): void {
    for (const timer of this.#timers.values()) clearTimeout(timer);
    this.#timers.clear();
  }

  #tryLater(key: string, left: Leftover): void {
    const timer = setTimeout(() => void this.#try(key, left), DROP_AFTER_MS);
    timer.unref();
    this.#timers.set(key, timer);
  }

  async #try(key: string, left: Leftover): Promise<void> {
    const isGone = !this.#isInUse(left.slot) && (await this.#drop(left));
    if (!this.#timers.has(key)) return;
    if (isGone || left.triesLeft === 0) this.#timers.delete(key);
    else this.#tryLater(key, { ...left, triesLeft: left.triesLeft - 1 });
  }

  async #drop({ slot, upstream }: Leftover): Promise<boolean> {
    try {
      await this.#connectTo(upstream).askOnce(`DROP_REPLICATION_SLOT "${slot}"`, DROP_MS);
      return true;
    } catch (error) {
      return codeOf(error) === UNKNOWN;
    }
  }
}
