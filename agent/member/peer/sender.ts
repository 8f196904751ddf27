/** Sends nudges. Nothing waits for them, and one that fails is not sent again. Spec: PEER-1 */
import type { PeerTarget } from "./signed-request.ts";
import type { PeerLinks } from "./links.ts";
import { NUDGE } from "./requests.ts";

const TIMEOUT_MS = 300;

/** Called when a nudge did not reach its peer. Meant for debug logging. */
type OnFailure = (peer: string, error: Error) => void;

export class PeerSender {
  readonly #links: PeerLinks;
  readonly #onFailure: OnFailure;
  /** The peers with a nudge in flight, each mapped to the follow-up nudge to send next, if any. */
  readonly #inFlight = new Map<string, PeerTarget | null>();

  constructor(links: PeerLinks, onFailure: OnFailure) {
    this.#links = links;
    this.#onFailure = onFailure;
  }

  /**
   * Sends a nudge to each peer. Nudges that are requested while one is in flight are merged into a single follow-up.
   */
  nudge(peers: readonly PeerTarget[]): void {
    for (const target of peers) {
      const { to } = target;
      if (this.#inFlight.has(to)) this.#inFlight.set(to, target);
      else void this.#nudgeOne(target);
    }
  }

  close(): void {
    this.#inFlight.clear();
  }

  async #nudgeOne(first: PeerTarget): Promise<void> {
    let next: PeerTarget | null = first;
    while (next) {
      this.#inFlight.set(first.to, null);
      try {
        await this.#send(next);
      } catch (error) {
        this.#onFailure(first.to, error as Error);
      }
      next = this.#inFlight.get(first.to) ?? null;
    }
    this.#inFlight.delete(first.to);
  }

  async #send(peer: PeerTarget): Promise<void> {
    const { status } = await this.#links.request(peer, NUDGE, { timeoutMs: TIMEOUT_MS });
    if (status !== 204) throw new Error(`HTTP ${status}`);
  }
}
