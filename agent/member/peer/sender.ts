/** Sends nudges. Nothing waits for them, and one that fails is not sent again. */
import type { Addressed } from "./asking.ts";
import type { Links } from "./links.ts";
import { NUDGE } from "./requests.ts";

const TIMEOUT_MS = 300;

/** Called when a nudge did not reach its peer. Meant for debug logging. */
type OnFailure = (peer: string, error: Error) => void;

export class PeerSender {
  readonly #links: Links;
  readonly #onFailure: OnFailure;
  /** The peers with a nudge in flight, each mapped to the follow-up nudge to send next, if any. */
  readonly #underWay = new Map<string, Addressed | null>();

  constructor(links: Links, onFailure: OnFailure) {
    this.#links = links;
    this.#onFailure = onFailure;
  }

  /**
   * Sends a nudge to each peer. Nudges that are requested while one is in flight are merged into a single follow-up.
   */
  nudge(peers: readonly Addressed[]): void {
    for (const addressed of peers) {
      const { to } = addressed;
      if (this.#underWay.has(to)) this.#underWay.set(to, addressed);
      else void this.#nudgeOne(addressed);
    }
  }

  close(): void {
    this.#underWay.clear();
  }

  async #nudgeOne(first: Addressed): Promise<void> {
    let next: Addressed | null = first;
    while (next) {
      this.#underWay.set(first.to, null);
      try {
        await this.#send(next);
      } catch (error) {
        this.#onFailure(first.to, error as Error);
      }
      next = this.#underWay.get(first.to) ?? null;
    }
    this.#underWay.delete(first.to);
  }

  async #send(peer: Addressed): Promise<void> {
    const { status } = await this.#links.ask(peer, NUDGE, { timeoutMs: TIMEOUT_MS });
    if (status !== 204) throw new Error(`HTTP ${status}`);
  }
}
