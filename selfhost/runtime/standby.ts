/**
 * Keeps a coordinator and its standby in sync, for all their dataservices. This code runs only on the one that was set
 * up with `--standby`, and copies from whichever is active. So the other needs no configuration. Running it on both
 * would not help, because nothing can be copied while either is down.
 */
import { mirrorPair, type StandbyPair } from "#shared/domain/standby.ts";
import type { Side } from "#shared/protocol/copies.ts";
import { pinnedSettings, CopyClient } from "../../cli/copies/client.ts";
import { type PerCoordinator, exchange, fetchSides } from "../../cli/copies/exchange.ts";
import { pause, poll } from "../../cli/poll.ts";
import type { Log } from "./log.ts";

/** A change is copied at once. Without changes, the two coordinators compare their states at this interval. */
const WAIT_MS = 3_000;
/** The minimum pause between two copies, so that the many changes of a failover are copied in a few batches. */
const SPACING_MS = 100;
const RETRY_MS = 1_000;
const DIRECTIONS = [
  ["own", "other"],
  ["other", "own"],
] as const;

export interface LinkOptions {
  pair: StandbyPair;
  /** Where this host's workerd listens. */
  innerUrl: string;
  adminToken: string;
  log: Log;
  signal: AbortSignal;
}

export class StandbyLink {
  readonly #options: LinkOptions;
  readonly #running = new Set<string>();
  /**
   * The last error of each dataservice. The key "" holds that of listing the dataservices. Each error is logged once.
   */
  readonly #failures = new Map<string, string>();

  constructor(options: LinkOptions) {
    this.#options = options;
  }

  /** Runs until the signal aborts. Never rejects. */
  async run(): Promise<void> {
    const { signal } = this.#options;
    const syncAll = async ({ own, other }: PerCoordinator<CopyClient>): Promise<boolean> => {
      const lists = await Promise.all([own.list(), other.list()]);
      for (const { name } of lists.flatMap(({ dataservices }) => dataservices)) void this.#syncDataservice(name);
      return true;
    };
    await poll(() => this.#attempt("", syncAll), {
      until: () => signal.aborted,
      intervalMs: (isListed) => (isListed ? WAIT_MS : RETRY_MS),
      signal,
    });
  }

  async #syncDataservice(name: string): Promise<void> {
    if (this.#running.has(name)) return;
    this.#running.add(name);
    await poll(() => this.#attempt(name, (clients) => this.#exchangeOnce(clients, name)), {
      until: (shouldContinue) => !shouldContinue,
      intervalMs: SPACING_MS,
      signal: this.#options.signal,
    });
    this.#running.delete(name);
  }

  /** Runs one exchange for a dataservice. Returns whether the next one should follow at once. */
  async #exchangeOnce(clients: PerCoordinator<CopyClient>, name: string): Promise<boolean> {
    const sides = await fetchSides(clients, name);
    for (const [here, there] of DIRECTIONS) {
      if (sides[here]?.role !== "superseded" || sides[there] !== null) continue;
      // The standby's copy is deleted only if the other coordinator has recorded that the dataservice was deleted. A
      // coordinator that has merely lost its storage has no such record.
      if (!(await clients[there].list()).deleted.some((each) => each.name === name)) continue;
      await clients[here].remove(name);
      return false;
    }
    const pair = pairInForce(this.#options.pair, sides);
    if (await exchange(clients, { name, pair, sides, waitMs: WAIT_MS })) return true;
    if (pair.isEnded) throw new Error("this standby was removed or replaced, or the dataservice has moved");
    if (sides.own && sides.other && sides.own.creation !== sides.other.creation)
      throw new Error("each coordinator has another dataservice of this name: delete the one that no agent polls");
    // A takeover is in progress, and the new standby will need its copy soon afterwards.
    await pause(RETRY_MS, this.#options.signal);
    return sides.own !== null && sides.other !== null;
  }

  async #attempt(name: string, work: (clients: PerCoordinator<CopyClient>) => Promise<boolean>): Promise<boolean> {
    const { pair, innerUrl, adminToken, log, signal } = this.#options;
    // Each attempt has its own signal, because the long-lived signal of the process would keep a reference to every
    // request.
    const attempt = new AbortController();
    const end = (): void => attempt.abort();
    signal.addEventListener("abort", end);
    const subject = `${name === "" ? "The state" : name} is`;
    try {
      signal.throwIfAborted();
      const result = await work({
        own: new CopyClient(pinnedSettings({ url: innerUrl, ca: null }, adminToken), attempt.signal),
        other: new CopyClient(pinnedSettings(pair.other, adminToken), attempt.signal),
      });
      if (this.#failures.delete(name)) log("notice", `${subject} exchanged with ${pair.other.url} again.`);
      return result;
    } catch (error) {
      const { message } = error as Error;
      if (!signal.aborted && this.#failures.get(name) !== message)
        log("warn", `${subject} not exchanged with ${pair.other.url}: ${message}.`);
      this.#failures.set(name, message);
      return false;
    } finally {
      signal.removeEventListener("abort", end);
    }
  }
}

/**
 * Returns the pairing of coordinator and standby that applies now: the configured one, unless either coordinator has
 * stored a newer one. While either is paired with a third coordinator, the configured pairing counts as ended. It
 * resumes afterwards, unless the dataservice has moved to that third coordinator.
 */
export function pairInForce(configured: StandbyPair, sides: PerCoordinator<Side | null>): StandbyPair {
  let inForce = configured;
  for (const [here, there] of DIRECTIONS) {
    const side = sides[here];
    if (!side?.pair || side.pair.id < inForce.id) continue;
    const { id, isEnded, other } = side.pair;
    if (other.url === configured[there].url) inForce = here === "own" ? side.pair : mirrorPair(side.pair);
    else if (isEnded && side.role === "deciding") inForce = { ...configured, id: id + 1 };
    else inForce = { ...configured, id, isEnded: true };
  }
  return inForce;
}
