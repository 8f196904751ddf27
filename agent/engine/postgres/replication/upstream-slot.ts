/** The slot by which this server streams, on its upstream: created before it is needed, and dropped when it is not. */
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
 * Creates the member's slot. False if the upstream has no room for it: the stream then continues without one. A slow upstream
 * creates it after this has returned, and `StreamCheck` notices if it does not. Never rejects.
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
 * An operator's slots for this member, which Interrex's own slots replace. They would hold back the log of former
 * upstreams, and are dropped there once it is certain that this server does not use them.
 */
export class FormerSlots {
  readonly #connectTo: (upstream: Endpoint) => ServerConnection;
  readonly #isInUse: (slot: string) => boolean;
  readonly #timers = new Map<string, NodeJS.Timeout>();

  constructor(options: { connectTo: (upstream: Endpoint) => ServerConnection; isInUse: (slot: string) => boolean }) {
    this.#connectTo = options.connectTo;
    this.#isInUse = options.isInUse;
  }

  /** To be called when `slot` on `upstream` is out of use, or soon will be. */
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
