/** Creates this server's slot on its upstream before streaming starts, and drops slots there that it no longer uses. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { withTimeout } from "../../../os/deadline.ts";
import { getErrorCode, type ServerConnection } from "../connection/connection.ts";
import { isMemberSlot, memberSlotName } from "./slots.ts";

const CREATE_TIMEOUT_MS = 10_000;
const REJECTION_WAIT_MS = 1_000;
const DROP_TIMEOUT_MS = 2_000;
const DROP_AFTER_MS = 5_000;
const TRIES = 60;
/** All slots are in use, or `max_replication_slots` is 0. */
export const NO_FREE_SLOT = new Set(["53400", "55000"]);
const UNDEFINED_OBJECT = "42704";

/**
 * Creates the member's slot on the upstream. Returns false if the upstream has no free slot, and the standby then
 * streams without one. This does not wait for a slow upstream, but returns true. If the slot is then never created,
 * `StreamCheck` notices. Never rejects.
 */
export async function createUpstreamSlot(connection: ServerConnection, member: string): Promise<boolean> {
  const created = connection.queryOnce(
    `CREATE_REPLICATION_SLOT ${memberSlotName(member)} PHYSICAL RESERVE_WAL`,
    CREATE_TIMEOUT_MS,
  );
  try {
    await withTimeout(created, REJECTION_WAIT_MS, "the slot");
    return true;
  } catch (error) {
    return !NO_FREE_SLOT.has(getErrorCode(error));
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
  scheduleDrop(slot: string, upstream: Endpoint): void {
    const key = `${slot}@${upstream.host}:${upstream.port}`;
    if (slot === "" || isMemberSlot(slot) || this.#timers.has(key)) return;
    this.#tryLater(key, { slot, upstream, triesLeft: TRIES });
  }

  close(): void {
    for (const timer of this.#timers.values()) clearTimeout(timer);
    this.#timers.clear();
  }

  #tryLater(key: string, leftover: Leftover): void {
    const timer = setTimeout(() => void this.#try(key, leftover), DROP_AFTER_MS);
    timer.unref();
    this.#timers.set(key, timer);
  }

  async #try(key: string, leftover: Leftover): Promise<void> {
    const isGone = !this.#isInUse(leftover.slot) && (await this.#drop(leftover));
    if (!this.#timers.has(key)) return;
    if (isGone || leftover.triesLeft === 0) this.#timers.delete(key);
    else this.#tryLater(key, { ...leftover, triesLeft: leftover.triesLeft - 1 });
  }

  async #drop({ slot, upstream }: Leftover): Promise<boolean> {
    try {
      await this.#connectTo(upstream).queryOnce(`DROP_REPLICATION_SLOT "${slot}"`, DROP_TIMEOUT_MS);
      return true;
    } catch (error) {
      return getErrorCode(error) === UNDEFINED_OBJECT;
    }
  }
}
