/** Sends nudges. Nothing waits for them, and one that fails is not sent again. */
import { Agent, request } from "node:http";
import type { LookupFunction } from "node:net";
import type { Endpoint, Peer } from "#shared/domain/messages.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import { giveUpAfter, settleAtTheEnd } from "./asking.ts";
import { NUDGE } from "./requests.ts";
import { sign, SIGNATURE_HEADER } from "./signature.ts";

const TIMEOUT_MS = 300;

export interface PeerSenderOptions {
  self: string;
  nowWallMs: () => number;
  /** A nudge did not reach its peer; for a log at its lowest level. */
  onFailure: (peer: string, error: Error) => void;
  /** Resolves a peer's name; the system's resolver by default. */
  lookup?: LookupFunction | undefined;
}

/** The receiver of a nudge, where it listens, and the key that both hold. */
interface Addressed {
  to: string;
  endpoint: Endpoint;
  key: string;
}

export class PeerSender {
  readonly #options: PeerSenderOptions;
  readonly #agent: Agent;
  /** The peers to which a nudge is under way, each with the one that must follow it. */
  readonly #underWay = new Map<string, Addressed | null>();

  constructor(options: PeerSenderOptions) {
    this.#options = options;
    this.#agent = new Agent({ keepAlive: true, maxSockets: 1, lookup: options.lookup });
  }

  /** Sends a nudge to each. All that are wanted while one is under way to a peer become a single one after it. */
  nudge(peers: readonly Peer[], key: string): void {
    for (const { host: to, endpoint } of peers) {
      const addressed = { to, endpoint, key };
      if (this.#underWay.has(to)) this.#underWay.set(to, addressed);
      else void this.#nudgeOne(addressed);
    }
  }

  close(): void {
    this.#underWay.clear();
    this.#agent.destroy();
  }

  async #nudgeOne(first: Addressed): Promise<void> {
    let next: Addressed | null = first;
    while (next) {
      this.#underWay.set(first.to, null);
      try {
        await this.#send(next);
      } catch (error) {
        this.#options.onFailure(first.to, error as Error);
      }
      next = this.#underWay.get(first.to) ?? null;
    }
    this.#underWay.delete(first.to);
  }

  #send({ to, endpoint, key }: Addressed): Promise<void> {
    const { self: from, nowWallMs } = this.#options;
    const signature = sign(key, { ...NUDGE, from, to, atWallMs: nowWallMs() });
    return new Promise((resolve, reject) => {
      const outgoing = request(
        {
          ...endpoint,
          ...NUDGE,
          agent: this.#agent,
          headers: {
            [SIGNATURE_HEADER]: signature,
            "user-agent": USER_AGENT.agent,
            "content-length": NUDGE.body.length,
          },
        },
        (response) => {
          response.resume();
          response.once("end", () =>
            response.statusCode === 204 ? resolve() : reject(new Error(`HTTP ${response.statusCode}`)),
          );
          response.once("error", reject);
        },
      );
      outgoing.once("error", reject);
      giveUpAfter(outgoing, TIMEOUT_MS, reject);
      settleAtTheEnd(outgoing, reject);
      outgoing.end(NUDGE.body);
    });
  }
}
