/** Sends nudges. Nothing waits for them, and one that fails is not sent again. */
import type { Addressed } from "./asking.ts";
import type { Links } from "./links.ts";
import { NUDGE } from "./requests.ts";

const TIMEOUT_MS = 300;

/** A nudge did not reach its peer; for a log at its lowest level. */
type OnFailure = (peer: string, error: Error) => void;

export class PeerSender {
  readonly #links: Links;
  readonly #onFailure: OnFailure;
  /** The peers to which a nudge is under way, each with the one that must follow it. */
  readonly #underWay = new Map<string, Addressed | null>();

  constructor(links: Links, onFailure: OnFailure) {
    this.#links = links;
    this.#onFailure = onFailure;
  }

  /** Sends a nudge to each. All that are wanted while one is under way to a peer become a single one after it. */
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
