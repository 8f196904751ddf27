/** Adds a diverged member's errant transactions to its observations. No observation waits for the search. */
import type { Errant } from "#shared/domain/errant.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { Observation } from "../../engine.ts";

/** Between two searches, and twice as long as the last one took. */
const PAUSE_MS = 2_000;

type Search = (primary: Endpoint, isRunning: boolean) => Promise<Errant | null>;

export class ErrantWatch {
  readonly #search: Search;
  /** What was found, and for which primary and end of the own log. */
  #known: { stamp: string; errant: Errant | null } | null = null;
  #pause = new Deadline(0);

  constructor(search: Search) {
    this.#search = search;
  }

  after(observation: Observation, primary: Endpoint | undefined): Observation {
    const { position, report, health } = observation;
    if (primary === undefined || position === null) {
      this.#known = null;
      return observation;
    }
    // A MySQL replica with errant transactions keeps replicating.
    const stamp = JSON.stringify([primary, position.own ?? [position.timeline, position.lsn]]);
    if (this.#known?.stamp !== stamp) {
      if (this.#pause.isOver) void this.#renew(stamp, primary, report.state === "running");
      // What was harmless before may not be so now.
      const before = this.#known?.errant;
      return before ? { ...observation, health: { ...health, errant: { ...before, isHarmless: false } } } : observation;
    }
    const { errant } = this.#known;
    return errant ? { ...observation, health: { ...health, errant } } : observation;
  }

  async #renew(stamp: string, primary: Endpoint, isRunning: boolean): Promise<void> {
    const beganMs = performance.now();
    this.#pause = new Deadline(Infinity);
    try {
      this.#known = { stamp, errant: await this.#search(primary, isRunning) };
    } catch {
      // It is tried again.
    }
    this.#pause = new Deadline(PAUSE_MS + 2 * (performance.now() - beganMs));
  }
}
