/**
 * Adds to a diverged member's observations its errant transactions, or the fact that it has none. The search runs in
 * the background, so no observation waits for it.
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { Observation } from "../../engine.ts";
import type { ErrantFinding } from "./find.ts";

/** The pause between two searches is this, plus twice the duration of the last search. */
const PAUSE_MS = 2_000;

type Search = (primary: Endpoint, isRunning: boolean) => Promise<ErrantFinding>;

export class ErrantWatch {
  readonly #search: Search;
  /** The last result. `stamp` identifies the primary and the local log position for which it is valid. */
  #cached: { stamp: string; finding: ErrantFinding } | null = null;
  #pause = new Deadline(0);

  constructor(search: Search) {
    this.#search = search;
  }

  /**
   * Adds the last search result to the observation, and starts a new search if one is due. `isUnbroken` returns whether
   * the binary log contains everything that the server has written.
   */
  annotate(observation: Observation, primary: Endpoint | undefined, isUnbroken: () => boolean): Observation {
    const { position, report, health } = observation;
    if (primary === undefined || position === null) {
      this.#cached = null;
      return observation;
    }
    // The result stays valid while `position.own`, which identifies the replica's last local write, is unchanged. The
    // log position is only the fallback, because a MySQL replica with errant transactions keeps replicating.
    const stamp = JSON.stringify([primary, position.own ?? [position.timeline, position.lsn]]);
    const isRunning = report.state === "running";
    const isCurrent = this.#cached?.stamp === stamp;
    const finding = this.#cached?.finding ?? "unknown";
    if (this.#pause.isExpired && (!isCurrent || (finding === "unknown" && isRunning)))
      void this.#refresh(stamp, primary, isRunning);
    if (finding === "none" && isCurrent && isUnbroken()) return { ...observation, hasNoOwnWrite: true };
    // Newer transactions may have changed data. Without a report, the coordinator waits for the next search.
    if (typeof finding === "string" || (finding.isHarmless && !isCurrent)) return observation;
    return { ...observation, health: { ...health, errant: finding } };
  }

  async #refresh(stamp: string, primary: Endpoint, isRunning: boolean): Promise<void> {
    const beganMs = performance.now();
    this.#pause = new Deadline(Infinity);
    try {
      this.#cached = { stamp, finding: await this.#search(primary, isRunning) };
    } catch {
      // The search is repeated after the pause.
    }
    this.#pause = new Deadline(PAUSE_MS + 2 * (performance.now() - beganMs));
  }
}
